//! What is known of the data of each group.

use std::collections::BTreeMap;

use crate::control::Control;

/// The run ids of the primaries that proxies have to check, by address.
pub(crate) fn expected_primaries(_control: &Control) -> BTreeMap<String, String> {
    BTreeMap::new()
}
