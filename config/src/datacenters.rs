//! The format of `cluster_datacenters`: `10.0.1.*=east, 10.0.2.*=west`.

use crate::words::list_items;

/// The hosts, which may contain `*`, with the names of their data centres. Invalid entries are skipped.
pub fn datacenters(setting: &str) -> impl Iterator<Item = (&str, &str)> {
    list_items(setting).filter_map(|entry| pair(entry).ok())
}

/// An entry of the setting that is not `HOST=DATACENTER`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be a list of `HOST=DATACENTER`, not `{0}`")]
pub(crate) struct InvalidEntry(String);

/// Finds the first invalid entry.
pub(crate) fn check(setting: &str) -> Result<(), InvalidEntry> {
    list_items(setting).try_for_each(|entry| pair(entry).map(drop))
}

fn pair(entry: &str) -> Result<(&str, &str), InvalidEntry> {
    let pair = entry.split_once('=').filter(|(host, name)| !host.is_empty() && !name.is_empty());
    pair.ok_or_else(|| InvalidEntry(entry.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_pairs() {
        let setting = "10.0.1.*=east, redis-2=west";
        assert_eq!(
            datacenters(setting).collect::<Vec<_>>(),
            [("10.0.1.*", "east"), ("redis-2", "west")]
        );
        assert_eq!(check(setting).and(check("")), Ok(()));
        for wrong in ["10.0.1.1", "=east", "a=b, c="] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
