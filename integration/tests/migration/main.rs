//! Black-box tests: slot updates and slot migration.
//!
//! One binary for all modules, which takes less time to build than one per file.

mod fill_slots;
mod key_space;
mod migration;
mod migration_codis;
mod migration_target;
mod opposite_moves;
mod other_clients;
mod own_connections;
mod power_failures;
mod slot_adoption;
mod slot_copies;
mod slot_copies_failures;
mod slot_copies_large_keys;
mod slot_copies_proof;
mod slot_copies_replicas;
mod slot_locks;
mod slot_moves;
mod slot_moves_checks;
mod slot_moves_codis;
mod slot_moves_failures;
mod slot_moves_memory;
mod slot_moves_one_way;
