//! Reads the reply to ACL GETUSER.
//!
//! Pure.

use acl::{PasswordHash, Passwords, UserScope};
use resp::value::Value;

/// A user on one server. The default is a user that does not exist.
#[derive(Default)]
pub(crate) struct UserRules {
    pub(crate) exists: bool,
    pub(crate) passwords: Passwords,
    pub(crate) scope: UserScope,
    /// The permissions as arguments of `ACL SETUSER`.
    pub(crate) rules: Vec<Vec<u8>>,
}

impl UserRules {
    /// Parses a reply in RESP2. `None` for an error, and for servers before Redis 7, which have no ACL DRYRUN.
    pub(crate) fn parse(reply: &[u8]) -> Option<Self> {
        let (value, _) = Value::decode(reply).ok()??;
        if value.is_null() {
            return Some(Self::default());
        }
        let (pairs, _) = value.as_array()?.as_chunks::<2>();
        let field = |wanted: &str| {
            pairs.iter().find_map(|[name, value]| (name.as_str() == Some(wanted)).then_some(value))
        };
        let is = |name, text: &str| field(name).and_then(Value::as_str) == Some(text);
        let flags = field("flags")?.as_array()?;
        let hashes = field("passwords")?.as_array()?;
        let has_flag = |wanted: &str| flags.iter().any(|flag| flag.as_str() == Some(wanted));
        let selectors = field("selectors")?.as_array()?;
        // Only Valkey has this field.
        let has_all_databases = field("databases").is_none() || is("databases", "alldbs");
        let has_all_keys = is("keys", "~*");
        let has_everything =
            has_all_keys && is("commands", "+@all") && is("channels", "&*") && has_all_databases;
        let scope = if has_everything {
            UserScope::Everything
        } else if has_all_keys && selectors.is_empty() {
            UserScope::AllKeys
        } else {
            UserScope::Limited
        };
        let mut rules = rules_of(pairs)?;
        for selector in selectors {
            rules.push(
                [&b"("[..], &rules_of(selector.as_array()?.as_chunks().0)?.join(&b' '), b")"]
                    .concat(),
            );
        }
        let passwords = Passwords {
            is_enabled: has_flag("on"),
            accepts_any: has_flag("nopass"),
            hashes: hashes
                .iter()
                .filter_map(Value::as_bytes)
                .filter_map(PasswordHash::parse)
                .collect(),
        };
        Some(Self { exists: true, passwords, scope, rules })
    }
}

/// The rules in the fields of a user or a selector. They begin with `resetchannels`, because a
/// server may give new users all channels by default. An unknown field with a value becomes an
/// invalid rule, so that it cannot be ignored.
fn rules_of(fields: &[[Value; 2]]) -> Option<Vec<Vec<u8>>> {
    let mut rules = vec![b"resetchannels".to_vec()];
    for [name, value] in fields {
        match (name.as_str()?, value.as_bytes()) {
            ("flags" | "passwords" | "selectors", _) => {}
            ("databases", Some(b"")) => rules.push(b"resetdbs".to_vec()),
            ("commands" | "keys" | "channels" | "databases", Some(text)) => {
                rules.extend(
                    text.split(|byte| *byte == b' ').filter(|word| !word.is_empty()).map(Vec::from),
                );
            }
            _ if value.as_array().is_some_and(<[Value]>::is_empty) => {}
            (name, _) => rules.push(format!("unknown:{name}").into()),
        }
    }
    Some(rules)
}

/// The permissions in a reply of Redis 6, which lists patterns without their signs.
pub(crate) fn rules_of_redis_6(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (value, _) = Value::decode(reply).ok()??;
    let mut rules = vec![b"resetchannels".to_vec()];
    for [name, value] in value.as_array()?.as_chunks::<2>().0 {
        let sign: &[u8] = match name.as_str()? {
            "keys" => b"~",
            "channels" => b"&",
            "commands" => {
                rules.extend(value.as_bytes()?.split(|byte| *byte == b' ').map(Vec::from));
                continue;
            }
            _ => continue,
        };
        rules.extend(
            value
                .as_array()?
                .iter()
                .filter_map(Value::as_bytes)
                .map(|pattern| [sign, pattern].concat()),
        );
    }
    Some(rules)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_rules_of_redis_6_get_their_signs() {
        let reply =
            "*8,$5,flags,*0,$8,commands,$11,+@all -keys,$4,keys,*1,$2,a*,$8,channels,*1,$1,*,"
                .replace(',', "\r\n");
        let rules = super::rules_of_redis_6(reply.as_bytes()).unwrap();
        assert_eq!(rules.join(&b' '), b"resetchannels +@all -keys ~a* &*");
    }
}
