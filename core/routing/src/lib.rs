//! Slots, backends, and the table that assigns backends to slots.
//!
//! * [`key_space`]: the number of slots and the hash function, of Codis or of Redis Cluster.
//! * [`placement`]: rules that say which bytes of a key are hashed.
//! * [`slot`]: the number of a slot.
//! * [`addr`]: the address of a backend.
//! * [`directions`]: the directions in which keys migrate, which must not form a cycle.
//! * [`slot_lock`]: the protocol of a slot lock that several proxies share.
//! * [`locked_slots`]: the records of such locks in the table.
//! * [`slot_move`]: the phases of a slot migration.
//! * [`table`]: the backends of each slot, with an epoch that only increases.
//!
//! This crate uses no I/O, no clock and no actors. Each router has its own [`table::SlotTable`],
//! which receives new [`table::SlotAssignment`]s for every slot update.

pub mod addr;
pub mod directions;
pub mod durability;
mod error;
pub mod key_space;
pub mod locked_slots;
pub mod placement;
pub mod slot;
pub mod slot_lock;
pub mod slot_move;
pub mod table;

pub use addr::{BackendAddr, TLS_SCHEME, host_and_port, machine_of, quotable};
pub use directions::{Direction, Directions};
pub use error::RoutingError;
pub use key_space::{KeySpace, SLOTS, slot_of};
pub use locked_slots::{LockChange, LockPlan, SlotLock};
pub use slot::SlotId;
pub use table::{SlotAssignment, SlotSource, SlotTable};
