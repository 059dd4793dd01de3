//! The identity of this proxy: its model, the accepted xauths and the accepted host names.

use std::net::SocketAddr;

use admin_api::addresses::{self, AddressError};
use admin_api::{Model, auth, times};
use config::{Config, ProtoType, Secret};

use crate::proxy::key_names::KeyAliases;
use crate::shared::hosts::HostNames;

/// Who this proxy is: its public description, and the xauths and host names that it accepts.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The public description of the proxy.
    pub model: Model,
    /// The address of the admin server's socket.
    pub(crate) listen: SocketAddr,
    /// The accepted xauths, one for each password; never empty.
    pub(crate) xauths: Vec<Secret>,
    /// The host names of the admin server.
    pub(crate) hosts: HostNames,
    /// The names of keys for anonymous readers.
    pub(crate) aliases: KeyAliases,
}

impl Identity {
    /// The preferred xauth.
    #[must_use]
    pub fn xauth(&self) -> Option<&Secret> {
        self.xauths.first()
    }

    /// The identity of a proxy with these listeners.
    ///
    /// # Errors
    /// `host_admin` or `host_proxy` cannot be used.
    pub async fn of(
        config: &Config,
        data: SocketAddr,
        admin: SocketAddr,
    ) -> Result<Self, AddressError> {
        let token = token(config, data, admin);
        let system = rustix::system::uname();
        let hostname = system.nodename().to_string_lossy().into_owned();
        let sys = [system.sysname(), system.nodename(), system.release(), system.version()]
            .map(|part| part.to_string_lossy())
            .join(" ");
        let passwords = config.admin_passwords().into_iter();
        let xauths =
            passwords.map(|password| auth::proxy_xauth(&config.product_name, password, &token));
        let xauths = xauths.collect();
        let host = &config.host_admin;
        let admin_addr = addresses::advertised("host_admin", host, admin, &hostname).await?;
        let hosts = HostNames::of(config, &hostname, &admin_addr);
        let host = &config.host_proxy;
        let proxy_addr = addresses::advertised("host_proxy", host, data, &hostname).await?;
        // Invalid settings are reported when the registration starts.
        let jodis_path = discovery::jodis::node_path(config, &token).ok().flatten();
        let model = Model {
            token,
            start_time: times::go_now(),
            admin_addr,
            proto_type: config.proto_type.to_string(),
            proxy_addr,
            jodis_path: jodis_path.map(|path| path.to_string()).unwrap_or_default(),
            product_name: config.product_name.clone(),
            pid: std::process::id(),
            pwd: std::env::current_dir().unwrap_or_default().display().to_string(),
            sys: format!("{sys} {}", system.machine().to_string_lossy()),
            hostname,
            datacenter: config.proxy_datacenter.clone(),
        };
        Ok(Self { model, listen: admin, xauths, hosts, aliases: KeyAliases::default() })
    }
}

fn token(config: &Config, data: SocketAddr, admin: SocketAddr) -> String {
    let product = &config.product_name;
    // `machine_id` replaces the hardware addresses, and only the ports of the listeners count. So
    // the token stays the same if the machine gets other addresses.
    if !config.machine_id.is_empty() {
        let [data, admin] = [data, admin].map(|addr| addr.port().to_string());
        return auth::proxy_token(std::slice::from_ref(&config.machine_id), product, &data, &admin);
    }
    let data = addresses::codis_text(data, config.proto_type);
    // A codis-proxy ignores `proto_type` for its admin port.
    let admin = addresses::codis_text(admin, ProtoType::Tcp);
    auth::proxy_token(&auth::mac_addresses(), product, &data, &admin)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(config: &Config) -> Identity {
        let (data, admin) = ("127.0.0.1:19000", "127.0.0.1:11080");
        let identity = Identity::of(config, data.parse().unwrap(), admin.parse().unwrap());
        actix_rt::System::new().block_on(identity).unwrap()
    }

    #[test]
    fn the_token_is_stable_and_the_model_has_the_advertised_addresses() {
        let config = Config {
            host_admin: "127.0.0.9:1".to_owned(),
            product_auth: Secret::new("s3cret"),
            ..Config::default()
        };
        let (first, second) = (identity(&config), identity(&config));
        assert_eq!(first.model.token, second.model.token);
        assert_eq!(first.model.token.len(), 32);
        assert_eq!(first.model.admin_addr, "127.0.0.9:1");
        assert_eq!(first.model.proxy_addr, "127.0.0.1:19000");
        assert_ne!(first.xauths, identity(&Config::default()).xauths);
        assert!(!format!("{first:?}").contains("s3cret"));
        assert!(!format!("{first:?}").contains(first.xauths[0].expose()));
    }

    #[test]
    fn a_machine_id_replaces_the_addresses_in_the_token_but_not_the_ports() {
        let of = |id: &str, data: &str| {
            let config = Config { machine_id: id.to_owned(), ..Config::default() };
            token(&config, data.parse().unwrap(), "127.0.0.1:11080".parse().unwrap())
        };
        assert_eq!(of("a", "127.0.0.1:1"), of("a", "127.0.0.2:1"));
        assert_ne!(of("a", "127.0.0.1:1"), of("b", "127.0.0.1:1"));
        assert_ne!(of("a", "127.0.0.1:1"), of("a", "127.0.0.1:2"));
        assert_ne!(of("", "127.0.0.1:1"), of("", "127.0.0.2:1"));
    }

    #[test]
    fn the_model_has_the_keys_of_a_codis_proxy() {
        let model = serde_json::to_value(identity(&Config::default()).model).unwrap();
        let mut keys: Vec<_> = model.as_object().unwrap().keys().cloned().collect();
        keys.sort();
        let expected = "admin_addr datacenter hostname pid product_name proto_type proxy_addr pwd \
                        start_time sys token";
        assert_eq!(keys.join(" "), expected);
        let config = Config { jodis_addr: "h:2181".to_owned(), ..Config::default() };
        let model = identity(&config).model;
        let path = format!("/jodis/codis-demo/proxy-{}", model.token);
        assert_eq!(serde_json::to_value(model).unwrap()["jodis_path"], path);
    }
}
