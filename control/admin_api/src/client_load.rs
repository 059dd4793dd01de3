//! The load of each user and client name: `/api/proxy/clients/{xauth}` of a proxy, and [`CLIENTS_PATH`] of a dashboard.
//!
//! Bounds: [`ROWS_MAX`] users and names.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The route of a dashboard.
pub const CLIENTS_PATH: &str = "/api/keyway/clients";

/// The row for all users or names that have none of their own.
pub const OTHERS: &str = "(all others)";

const ROWS_MAX: usize = 100;

/// The load during one second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientsReport {
    /// By user, the most requests first.
    pub users: Vec<ClientLoad>,
    /// By the name of CLIENT SETNAME. Clients without one are counted by their IP address.
    pub names: Vec<ClientLoad>,
    /// The admin addresses of the proxies whose clients are not included.
    pub missing_proxies: Vec<String>,
}

/// The load of the clients with one user or name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientLoad {
    /// The ACL user, or the name of the clients.
    pub name: String,
    /// The open connections of these clients.
    pub connections: f64,
    /// The requests that were answered.
    pub requests_per_second: f64,
    /// The requests that were answered with an error.
    pub errors_per_second: f64,
    /// The bytes that the clients have sent.
    pub bytes_in_per_second: f64,
    /// The bytes that the clients have received.
    pub bytes_out_per_second: f64,
}

impl ClientsReport {
    /// The sum of several workers or proxies.
    #[must_use]
    pub fn sum(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for part in parts {
            all.users.extend(part.users);
            all.names.extend(part.names);
        }
        Self { users: summed(all.users), names: summed(all.names), missing_proxies: Vec::new() }
    }
}

impl ClientLoad {
    fn add(&mut self, other: &Self) {
        self.connections += other.connections;
        self.requests_per_second += other.requests_per_second;
        self.errors_per_second += other.errors_per_second;
        self.bytes_in_per_second += other.bytes_in_per_second;
        self.bytes_out_per_second += other.bytes_out_per_second;
    }

    /// The largest share that this row has of any figure of `total`. Rows are kept by this share, so that a
    /// client with few requests keeps its row if its requests are large, or fail.
    fn largest_share(&self, total: &Self) -> f64 {
        let shares = [
            self.connections / total.connections,
            self.requests_per_second / total.requests_per_second,
            self.errors_per_second / total.errors_per_second,
            self.bytes_in_per_second / total.bytes_in_per_second,
            self.bytes_out_per_second / total.bytes_out_per_second,
        ];
        // `max` ignores the shares of a total of 0, which are NaN.
        shares.into_iter().fold(0.0, f64::max)
    }
}

/// One row for each name, and at the end one for those beyond [`ROWS_MAX`].
fn summed(rows: Vec<ClientLoad>) -> Vec<ClientLoad> {
    let mut total = ClientLoad::default();
    let mut by_name: BTreeMap<String, ClientLoad> = BTreeMap::new();
    for row in rows {
        total.add(&row);
        by_name.entry(row.name.clone()).and_modify(|sum| sum.add(&row)).or_insert(row);
    }
    let mut others = by_name.remove(OTHERS);
    let mut rows: Vec<_> = by_name.into_values().collect();
    rows.sort_by(|a, b| b.largest_share(&total).total_cmp(&a.largest_share(&total)));
    for row in rows.split_off(rows.len().min(ROWS_MAX)) {
        let empty = || ClientLoad { name: OTHERS.to_owned(), ..ClientLoad::default() };
        others.get_or_insert_with(empty).add(&row);
    }
    rows.sort_by(|a, b| b.requests_per_second.total_cmp(&a.requests_per_second));
    rows.extend(others);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_added_up_and_one_with_large_replies_is_kept() {
        let row = |name: &str, requests_per_second, bytes_out_per_second| ClientLoad {
            name: name.to_owned(),
            requests_per_second,
            bytes_out_per_second,
            ..ClientLoad::default()
        };
        let mut names: Vec<_> = (0..200).map(|name| row(&name.to_string(), 10.0, 1.0)).collect();
        names.extend([row("large", 1.0, 9000.0), row("busy", 50.0, 1.0)]);
        let proxy = ClientsReport { names, ..ClientsReport::default() };
        let names = ClientsReport::sum([proxy.clone(), proxy]).names;

        assert_eq!(names[0], row("busy", 100.0, 2.0));
        assert_eq!(names[ROWS_MAX - 1..], [row("large", 2.0, 18000.0), row(OTHERS, 2040.0, 204.0)]);
    }
}
