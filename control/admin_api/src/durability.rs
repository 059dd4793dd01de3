//! The body of a slot update in a product with durable writes or an import. Other products send the array of slots alone.
//!
//! The body is an object, while older proxies expect an array and refuse it. This is intended: such
//! a proxy would ignore the settings, so it must get no slots of such a product.

use routing::durability::DurabilityForm;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::SlotForm;

#[derive(Serialize, Deserialize)]
struct Body<S, D> {
    slots: S,
    durability: D,
}

/// Writes the body of a slot update.
///
/// # Errors
/// The body cannot be written as JSON.
pub fn join(slots: &[SlotForm], durability: &DurabilityForm) -> serde_json::Result<Vec<u8>> {
    if durability.is_optional() {
        serde_json::to_vec(slots)
    } else {
        serde_json::to_vec(&Body { slots, durability })
    }
}

/// Returns the slots of a body, and its settings for durable writes. Any other body is left to the parser of
/// slots.
#[must_use]
pub fn split(body: &[u8]) -> (&[u8], DurabilityForm) {
    match body.starts_with(b"{").then(|| serde_json::from_slice::<Body<&RawValue, _>>(body)) {
        Some(Ok(Body { slots, durability })) => (slots.get().as_bytes(), durability),
        _ => (body, DurabilityForm::default()),
    }
}
