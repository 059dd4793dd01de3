//! Empty: the simulation is a test in `tests/simulation`. See `README.md`.
//!
//! A crate of its own, so that only its tests turn on the feature `sim` of the actors.
