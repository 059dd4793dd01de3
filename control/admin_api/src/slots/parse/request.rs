//! A slot as Codis' dashboard writes it.
//!
//! Go's JSON decoder ignores the case of keys and skips unknown keys, so newer dashboards may add
//! keys. Known keys must have valid values: Codis takes a missing or invalid `id` for slot 0, which
//! overwrites that slot.

use std::fmt;

use routing::KeySpace;
use serde::de::{Deserializer, Error as _, IgnoredAny, MapAccess, Visitor};

use super::{Element, InvalidSlot, check_forward_method, no_slot};
use crate::slots::SlotForm;

/// The known keys.
const KEYS: [&str; 12] = [
    "id",
    "locked",
    "backend_addr",
    "backend_addr_group_id",
    "migrate_from",
    "migrate_from_group_id",
    "migrate_keeps_target",
    "migrate_source_user",
    "migrate_allows_eviction",
    "refuse_cycle",
    "forward_method",
    "replica_groups",
];

/// A slot in a request.
pub(super) struct RequestSlot;

impl Element for RequestSlot {
    const MAY_REPEAT: bool = true;

    fn read<'de, D: Deserializer<'de>>(json: D, key_space: KeySpace) -> Result<SlotForm, D::Error> {
        json.deserialize_map(Keys(key_space))
    }

    fn check(slot: &SlotForm) -> Result<(), InvalidSlot> {
        check_forward_method(slot)
    }
}

struct Keys(KeySpace);

impl<'de> Visitor<'de> for Keys {
    type Value = SlotForm;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a slot, like {\"id\": 0}")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<SlotForm, A::Error> {
        let mut slot = SlotForm::default();
        let mut id = None;
        let mut seen = [false; KEYS.len()];
        while let Some(name) = map.next_key::<String>()? {
            let known = KEYS.iter().zip(&mut seen).find(|(key, _)| key.eq_ignore_ascii_case(&name));
            let Some((key, seen)) = known else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if std::mem::replace(seen, true) {
                return Err(A::Error::custom(format!("`{key}` is given twice")));
            }
            match *key {
                "id" => id = Some(map.next_value::<i64>()?),
                "locked" => slot.locked = map.next_value()?,
                "backend_addr" => slot.backend_addr = map.next_value()?,
                "backend_addr_group_id" => slot.backend_addr_group_id = map.next_value()?,
                "migrate_from" => slot.migrate_from = map.next_value()?,
                "migrate_from_group_id" => slot.migrate_from_group_id = map.next_value()?,
                "migrate_keeps_target" => slot.migrate_keeps_target = map.next_value()?,
                "migrate_source_user" => slot.migrate_source_user = map.next_value()?,
                "migrate_allows_eviction" => slot.migrate_allows_eviction = map.next_value()?,
                "refuse_cycle" => slot.refuse_cycle = map.next_value()?,
                "forward_method" => slot.forward_method = map.next_value()?,
                // `key` is one of `KEYS`, so only `replica_groups` remains.
                _ => slot.replica_groups = map.next_value()?,
            }
        }
        let id = id.ok_or_else(|| A::Error::missing_field("id"))?;
        slot.id = u16::try_from(id).map_err(|_| A::Error::custom(no_slot(id, self.0)))?;
        Ok(slot)
    }
}

#[cfg(test)]
mod tests {
    use routing::KeySpace;

    use crate::slots::{SlotForm, parse_request};

    fn parse(body: &str) -> Result<Vec<SlotForm>, String> {
        parse_request("body", body.as_bytes(), KeySpace::Codis).map_err(|error| error.to_string())
    }

    fn check_refused(body: &str, reason: &str) {
        let error = parse(body).unwrap_err();
        assert!(error.contains(reason), "{body}: {error}");
    }

    #[test]
    fn keys_may_have_any_case_and_unknown_keys_are_ignored() {
        let body = r#"[{"Id":3,"Backend_Addr":"h:1","NEWER":{"a":[1,{}]},"locked":true}]"#;
        let expected =
            SlotForm { id: 3, locked: true, backend_addr: "h:1".to_owned(), ..SlotForm::default() };
        assert_eq!(parse(body).unwrap(), [expected]);
        assert_eq!(parse("[]").unwrap(), []);
    }

    #[test]
    fn the_last_element_of_a_repeated_slot_wins() {
        let slots = parse(r#"[{"id":1,"locked":true},{"id":1}]"#).unwrap();
        assert_eq!(slots.iter().map(|slot| slot.locked).collect::<Vec<_>>(), [true, false]);
    }

    #[test]
    fn other_json_values_are_refused() {
        check_refused("", "EOF while parsing");
        check_refused("null", "expected an array of slots");
        check_refused("{}", "expected an array of slots");
        check_refused("xx", "expected value");
        check_refused(r#"[{"id":1}"#, "EOF while parsing");
        check_refused(r#"[{"id":1}] x"#, "trailing characters");
        check_refused("[null]", "element 0: invalid type: null");
        check_refused(r#"[{"id":1},[]]"#, "element 1: invalid type: sequence");
    }

    #[test]
    fn values_of_wrong_types_are_refused() {
        check_refused(r#"[{"id":"3"}]"#, "element 0: invalid type: string");
        check_refused(r#"[{"id":1.5}]"#, "invalid type: floating point");
        check_refused(r#"[{"id":1,"locked":1}]"#, "invalid type: integer");
        check_refused(r#"[{"id":1,"backend_addr":7}]"#, "invalid type: integer");
        check_refused(r#"[{"id":1,"backend_addr":null}]"#, "invalid type: null");
        check_refused(r#"[{"id":1,"replica_groups":["a:1"]}]"#, "invalid type: string");
    }

    #[test]
    fn invalid_values_are_refused() {
        check_refused("[{}]", "missing field `id`");
        check_refused(r#"[{"id":1024}]"#, "slot `1024` does not exist");
        check_refused(r#"[{"id":-1}]"#, "slot `-1` does not exist");
        check_refused(r#"[{"id":70000}]"#, "slot `70000` does not exist");
        check_refused(r#"[{"id":1,"ID":2}]"#, "`id` is given twice");
        check_refused(r#"[{"id":1,"forward_method":2}]"#, "`forward_method` is 0 (sync) or 1");
    }
}
