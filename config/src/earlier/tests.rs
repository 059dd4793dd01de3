use super::*;
use crate::Config;
use crate::table;

#[test]
fn old_names_map_to_settings_and_are_not_settings_themselves() {
    for key in KEYS {
        assert!(table::key::<Config>(key.name).is_none(), "{}", key.name);
        for name in key.settings {
            assert!(table::key::<Config>(name).is_some(), "{name}");
        }
    }
}

#[test]
fn old_values_are_converted() {
    let check = |name: &str, value: &str, expected: &str| {
        assert_eq!(key(name).expect(name).value(value), expected, "{name} = {value}");
    };
    check("addr", "10.0.0.1:9000", "10.0.0.1:9000");
    check("zk_session_timeout", "30000", "30000ms");
    check("zk_session_timeout", "101", "101ms");
    check("zk_session_timeout", "100", "100");
    check("zk_session_timeout", "30s", "30s");
    check("zk_session_timeout", "x", "x");
    check("net_timeout", "5", "5");
}
