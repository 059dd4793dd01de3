//! The parameters of the servers that every client may read with CONFIG GET.
//!
//! Libraries act on them, so the proxy must not invent their values. None contains a secret or a path. If the servers
//! differ, the merged value is the one on which a client can rely for every key.

use std::collections::BTreeSet;

use crate::Args;

/// The classes of events that the flag `A` includes.
const ALL_EVENTS: &str = "g$lshzxetd";

/// A parameter of the servers that every client may read with CONFIG GET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerParameter {
    /// `appendonly`
    AppendOnly,
    /// `maxmemory`
    MaxMemory,
    /// `maxmemory-policy`
    EvictionPolicy,
    /// `notify-keyspace-events`
    Notifications,
    /// `save`
    Save,
}

impl ServerParameter {
    /// All parameters.
    pub const ALL: [Self; 5] =
        [Self::AppendOnly, Self::MaxMemory, Self::EvictionPolicy, Self::Notifications, Self::Save];

    /// The parameter's name in Redis.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AppendOnly => "appendonly",
            Self::MaxMemory => "maxmemory",
            Self::EvictionPolicy => "maxmemory-policy",
            Self::Notifications => "notify-keyspace-events",
            Self::Save => "save",
        }
    }

    /// The parameters and values of a CONFIG SET. `None` if it has another parameter, or one twice.
    #[must_use]
    pub fn assignments<'a>(args: &Args<'a>) -> Option<Vec<(Self, &'a [u8])>> {
        let mut found: Vec<(Self, &[u8])> = Vec::new();
        for index in (2..args.len()).step_by(2) {
            let parameter = Self::ALL.into_iter().find(|one| args.is_word(index, one.name()))?;
            if found.iter().any(|(earlier, _)| *earlier == parameter) {
                return None;
            }
            found.push((parameter, args.get(index + 1)?));
        }
        Some(found)
    }

    /// Merges the values of all primaries. `None` without any.
    #[must_use]
    pub fn merged(self, values: &[String]) -> Option<String> {
        // The value with the lowest rank promises least, so it holds for every server.
        let least = |rank: fn(&str) -> u8| values.iter().min_by_key(|value| rank(value)).cloned();
        match self {
            Self::AppendOnly => least(|value| (value == "yes").into()),
            Self::Save => least(|value| (!value.is_empty()).into()),
            Self::EvictionPolicy => least(|policy| match policy {
                "noeviction" => 2,
                _ => policy.starts_with("volatile").into(),
            }),
            Self::MaxMemory => {
                let limits: Vec<u64> =
                    values.iter().map(|text| bytes(text)).collect::<Option<_>>()?;
                let total = limits.iter().copied().reduce(u64::saturating_add)?;
                // 0 means no limit, and one server without a limit leaves the total without one.
                Some(if limits.contains(&0) { 0 } else { total }.to_string())
            }
            Self::Notifications => {
                let mut common = values.first()?.clone();
                if !values.iter().all(|value| value.contains('A')) {
                    common = common.replace('A', ALL_EVENTS);
                }
                common.retain(|flag| {
                    flag == 'A' || values.iter().all(|value| flags(value).contains(&flag))
                });
                Some(common)
            }
        }
    }

    /// Whether the value of a CONFIG SET would leave a server as it is.
    #[must_use]
    pub fn is_same(self, current: &str, given: &str) -> bool {
        match self {
            Self::AppendOnly | Self::EvictionPolicy | Self::Save => {
                current.eq_ignore_ascii_case(given)
            }
            Self::MaxMemory => bytes(given).is_some_and(|given| bytes(current) == Some(given)),
            Self::Notifications => flags(current) == flags(given),
        }
    }
}

fn flags(text: &str) -> BTreeSet<char> {
    text.replace('A', ALL_EVENTS).chars().collect()
}

/// A size with the units of Redis, which differ from those of our settings.
fn bytes(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::ServerParameter::*;

    #[test]
    fn the_merged_value_holds_for_every_key() {
        for (parameter, values, expected) in [
            (AppendOnly, "yes,no", "no"),
            (Save, "60 1,", ""),
            (EvictionPolicy, "noeviction,volatile-ttl", "volatile-ttl"),
            (EvictionPolicy, "volatile-ttl,allkeys-lru", "allkeys-lru"),
            (MaxMemory, "10,20", "30"),
            (MaxMemory, "10,0", "0"),
            (Notifications, "AKE,AE", "AE"),
            (Notifications, "AKE,gxE", "gxE"),
            (Notifications, "gxE,", ""),
        ] {
            let values = Vec::from_iter(values.split(',').map(str::to_owned));
            assert_eq!(parameter.merged(&values).unwrap(), expected);
            assert_eq!(parameter.merged(&[]), None);
        }
    }
}
