//! A deterministic simulation of whole proxies: real actors, simulated servers, a simulated control
//! plane, and faults. The seed determines everything, so every failure can be reproduced.
//!
//! ```text
//!   clients ─► proxy A, proxy B: real sessions, routers, ... ─► simulated servers ◄─ bulk mover
//!      │               ▲ FillSlots                                  ▲                  ▲
//!      │               └──────────── control plane ─────────────────┼──────────────────┘
//!      ▼                                                            │
//!   history ─► checker                        faults: slow, frozen, cut, crashed, refused
//! ```
//!
//! `integration/sim/README.md` describes the model and the rules.

#[cfg(test)]
mod checker;
#[cfg(test)]
mod client;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod control;
#[cfg(test)]
mod dashboards;
#[cfg(test)]
mod disk;
#[cfg(test)]
mod driver;
#[cfg(test)]
mod fills;
#[cfg(test)]
mod ha;
#[cfg(test)]
mod history;
#[cfg(test)]
mod log;
#[cfg(test)]
mod movers;
#[cfg(test)]
mod products;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod random;
#[cfg(test)]
mod runs;
#[cfg(test)]
mod server;
#[cfg(test)]
mod store;
#[cfg(test)]
mod wire;
#[cfg(test)]
mod world;
