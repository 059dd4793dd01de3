//! The configuration as JSON, in the format of `GET /config`.
//!
//! Names are in camel case, and most defaults are omitted, as in JSON that protobuf writes.

use std::collections::BTreeMap;

use serde_json::json;

use crate::service::{Address, Service};

/// The response of `GET /config`, with the address of the admin API and all services.
#[must_use]
pub fn config_page<'s>(admin: Address, services: impl IntoIterator<Item = &'s Service>) -> String {
    let services = services.into_iter().map(|service| (service.name.as_str(), service));
    let services: BTreeMap<&str, &Service> = services.collect();
    format!("{:#}\n", json!({ "admin": { "bind": admin }, "services": services }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::config_page;
    use crate::parse;

    #[test]
    fn the_page_has_the_format_of_samaritan() {
        let text = "
admin: {bind: {ip: 127.0.0.1, port: 12345}}
static_services:
  - name: a.b
    config:
      listener: {address: {ip: 0.0.0.0, port: 6379}}
      connect_timeout: 0.5s
      protocol: Redis
      redis_option: {read_strategy: BOTH, compression: {enable: true, threshold: 1024}}
    endpoints:
      - address: {ip: 10.0.0.1, port: 7000}
";
        let bootstrap = parse(text, false).bootstrap.unwrap();
        let page = config_page(bootstrap.admin, &bootstrap.services);
        let expected = json!({
            "admin": { "bind": { "ip": "127.0.0.1", "port": 12345 } },
            "services": { "a.b": {
                "name": "a.b",
                "config": {
                    "listener": { "address": { "ip": "0.0.0.0", "port": 6379 } },
                    "connectTimeout": "0.500s",
                    "idleTimeout": "600s",
                    "protocol": "Redis",
                    "redisOption": {
                        "readStrategy": "BOTH",
                        "compression": { "enable": true, "threshold": 1024 },
                    },
                },
                "endpoints": [{ "address": { "ip": "10.0.0.1", "port": 7000 } }],
            } },
        });
        assert_eq!(serde_json::from_str::<Value>(&page).unwrap(), expected);
        assert!(page.starts_with("{\n  \"admin\""));
    }
}
