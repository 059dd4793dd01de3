//! The method with which the fixtures move slots.
//!
//! They leave the choice to the product, which copies slots. A test about keys that move one by one calls [`move_key_by_key`]
//! first. `KEYWAY_TEST_METHOD=migrate` repeats other tests with that method.

use std::cell::Cell;

thread_local! {
    static IS_KEY_BY_KEY: Cell<bool> = const { Cell::new(false) };
}

/// Selects the method `migrate` for the dashboards and moves that this thread starts.
pub fn move_key_by_key() {
    IS_KEY_BY_KEY.set(true);
}

/// The method for a test that names none itself. `None`: the default of the product.
pub(crate) fn chosen() -> Option<String> {
    let own = IS_KEY_BY_KEY.get().then(|| "migrate".to_owned());
    own.or_else(|| std::env::var("KEYWAY_TEST_METHOD").ok())
}
