//! A member and a product in memory, in simulated time that advances only while all tasks wait.
//!
//! The test acts as the dashboard: it writes nodes and reads answers and the slot table. There are no
//! workers, so a fill is finished immediately.

mod coordinator_loss;
mod execution;
mod interrupted;
mod lifecycle;
mod world;
