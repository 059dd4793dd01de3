//! Requests to other processes. Nothing here decides or changes the product.
//!
//! | file             | talks to                                                     |
//! |------------------|--------------------------------------------------------------|
//! | `store.rs`       | the coordinator: the stored product, and the election        |
//! | `old_product.rs` | the coordinator of Codis 1.9, Codis 2.0 or RebornDB          |
//! | `servers.rs`     | Redis servers                                                |
//! | `sentinels.rs`   | Redis Sentinels                                              |
//! | `proxies.rs`     | proxies, with their leases; `observer.rs` has their answers  |
//! | `observers.rs`   | all dashboards and proxies, about silent servers; `detector.rs` |

pub(crate) mod detector;
pub(crate) mod observer;
pub(crate) mod observers;
pub(crate) mod old_product;
pub(crate) mod proxies;
pub(crate) mod sentinels;
pub(crate) mod servers;
pub(crate) mod store;
