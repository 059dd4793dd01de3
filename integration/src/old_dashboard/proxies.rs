//! The state of proxies, and their fences.

use std::io::ErrorKind;
use std::time::Duration;

use super::forms::ProxyForm;
use super::{Failure, Flavour, OldDashboard, PRODUCT};
use crate::proxy::{KeywayProxy, ProxyOptions};
use crate::raw_client::RawClient;
use crate::wait::{DEADLINE, wait_until};

/// The default of `coordinator_session_timeout`.
const DEFAULT_SESSION: &str = "30s";

impl OldDashboard {
    /// Returns the options of a proxy of the product, with a session timeout of four seconds.
    #[must_use]
    pub fn proxy_options(&self, id: &str, coordinator_addr: &str) -> ProxyOptions {
        self.options_with_session(id, coordinator_addr, DEFAULT_SESSION)
    }

    /// The same with another session timeout.
    #[must_use]
    pub fn options_with_session(
        &self,
        id: &str,
        coordinator_addr: &str,
        session: &str,
    ) -> ProxyOptions {
        let topology = self.flavour.topology();
        KeywayProxy::options()
            .config(&format!("topology = \"{topology}\""))
            .config(&format!("product_name = \"{PRODUCT}\""))
            .config(&format!("proxy_id = \"{id}\""))
            .config(&format!("coordinator_addr = \"{coordinator_addr}\""))
            .config(&format!("coordinator_session_timeout = \"{session}\""))
    }

    /// Returns the path of a proxy.
    #[must_use]
    pub fn proxy_path(&self, id: &str) -> String {
        self.path(&format!("proxy/{id}"))
    }

    /// Reads a proxy.
    ///
    /// # Panics
    /// When the node is invalid.
    #[must_use]
    pub fn proxy(&self, id: &str) -> Option<ProxyForm> {
        let node = self.client.get(&self.proxy_path(id))?;
        let form = ProxyForm::parse(&node.data);
        Some(form.unwrap_or_else(|why| panic!("the node of proxy {id}: {why}")))
    }

    /// Reads all proxies.
    ///
    /// # Panics
    /// When the node is invalid.
    #[must_use]
    pub fn proxies(&self) -> Vec<ProxyForm> {
        // Proxies that disappear in the meantime are skipped.
        self.client.children(&self.path("proxy")).iter().filter_map(|id| self.proxy(id)).collect()
    }

    /// Returns all online proxies.
    #[must_use]
    pub fn online_proxies(&self) -> Vec<ProxyForm> {
        self.proxies().into_iter().filter(|proxy| proxy.state == "online").collect()
    }

    /// Waits until a proxy is registered with its fence, but not online.
    ///
    /// # Panics
    /// When it is not in time.
    pub fn wait_registered(&self, id: &str) -> ProxyForm {
        let what = format!("proxy {id} is registered as offline");
        wait_until(&what, DEADLINE, || match self.proxy(id) {
            Some(proxy) if proxy.state == "offline" && self.fences().contains(&proxy.addr) => {
                Ok(proxy)
            }
            other => Err(other.map(|proxy| proxy.json())),
        })
    }

    /// Brings a proxy online.
    ///
    /// # Errors
    /// A slot is not online. Codis 2.0 also accepts migrating slots.
    ///
    /// # Panics
    /// When there is no such proxy.
    pub fn put_online(&self, id: &str) -> Result<(), Failure> {
        for slot in self.slots() {
            let migrates = slot.status == "migrate" && self.flavour == Flavour::Codis20;
            if (slot.status != "online" && !migrates) || slot.group_id < 0 {
                return Err(Failure::Refused(format!("slot {} is not online", slot.json())));
            }
        }
        self.write_state(id, "online").map(drop)
    }

    /// Marks a proxy offline and waits until it has stopped.
    ///
    /// # Errors
    /// The proxy does not exist. RebornDB ignores this.
    ///
    /// # Panics
    /// When it does not stop in time.
    pub fn mark_offline(&self, id: &str) -> Result<(), Failure> {
        let marked = self.write_state(id, "mark_offline");
        if marked.is_err() && self.flavour == Flavour::Reborn {
            return Ok(());
        }
        marked?;
        wait_until(&format!("proxy {id} stops"), DEADLINE, || match self.proxy(id) {
            None => Ok(()),
            Some(proxy) if proxy.state == "offline" => Ok(()),
            Some(proxy) => Err(proxy.json()),
        });
        Ok(())
    }

    /// Changes the state in the node of a proxy.
    fn write_state(&self, id: &str, state: &str) -> Result<(), Failure> {
        let absent = || Failure::Refused(format!("there is no proxy {id}"));
        let proxy = self.proxy(id).ok_or_else(absent)?;
        let form = ProxyForm { state: state.to_owned(), ..proxy };
        self.client.try_set(&self.proxy_path(id), &form.json()).map_err(|_| absent())
    }

    /// Returns the addresses of all proxies with a fence.
    #[must_use]
    pub fn fences(&self) -> Vec<String> {
        self.client.children(&self.path("fence"))
    }

    /// Checks that all proxies with a fence are online.
    ///
    /// # Errors
    /// The addresses of the others.
    pub fn check_fences(&self) -> Result<(), Failure> {
        let left = self.stale_fences();
        if left.is_empty() { Ok(()) } else { Err(Failure::Fenced(left)) }
    }

    /// Deletes all fences of proxies that are not online. Not supported by Codis 1.9.
    ///
    /// # Panics
    /// With Codis 1.9.
    pub fn remove_fences(&self) {
        assert!(
            matches!(self.flavour, Flavour::Codis20 | Flavour::Reborn),
            "{:?} has no remove_fence",
            self.flavour
        );
        for addr in self.stale_fences() {
            self.client.delete(&self.path(&format!("fence/{addr}")));
        }
    }

    fn stale_fences(&self) -> Vec<String> {
        let online = self.online_proxies();
        let is_stale = |addr: &String| online.iter().all(|proxy| proxy.addr != *addr);
        self.fences().into_iter().filter(is_stale).collect()
    }

    /// Waits until this process is registered with an id.
    ///
    /// # Panics
    /// When it is not in time.
    pub fn wait_process(&self, id: &str, process: &KeywayProxy) -> ProxyForm {
        let pid = i64::from(process.process_id());
        wait_until(&format!("process {pid} is proxy {id}"), DEADLINE, || match self.proxy(id) {
            Some(proxy) if proxy.pid == pid && self.fences().contains(&proxy.addr) => Ok(proxy),
            other => Err(other.map(|proxy| proxy.json())),
        })
    }

    /// Starts a proxy, brings it online, and waits until it serves clients. A proxy that replaces a
    /// crashed online process is already online.
    ///
    /// # Panics
    /// When that does not happen in time.
    #[must_use]
    pub fn start_online(&self, id: &str, options: ProxyOptions) -> KeywayProxy {
        let proxy = options.start();
        if self.wait_process(id, &proxy).state != "online" {
            self.put_online(id).unwrap_or_else(|failure| panic!("bring {id} online: {failure}"));
        }
        wait_serves(&proxy, DEADLINE);
        proxy.wait_settled();
        proxy
    }
}

/// Checks that a proxy refuses connections, because it is not online.
///
/// # Panics
/// When it accepts one.
pub fn check_closed(proxy: &KeywayProxy) {
    let refused = RawClient::try_connect(proxy.addr()).map(drop).map_err(|error| error.kind());
    assert_eq!(refused, Err(ErrorKind::ConnectionRefused), "the proxy is not online");
}

/// Waits until a proxy accepts connections, because it is online.
///
/// # Panics
/// When it does not in time.
pub fn wait_open(proxy: &KeywayProxy) {
    wait_until("the port for clients is open", DEADLINE, || {
        RawClient::try_connect(proxy.addr()).map(drop)
    });
}

/// Waits until a proxy executes a request for a key.
///
/// # Panics
/// When it does not in time.
pub fn wait_serves(proxy: &KeywayProxy, deadline: Duration) {
    wait_until("the proxy serves", deadline, || {
        let client = RawClient::try_connect(proxy.addr()).map_err(|error| error.to_string())?;
        let mut client = client.with_deadline(deadline);
        match client.try_command(&["EXISTS", "absent"]) {
            Ok(reply) if reply == b":0\r\n" => Ok(()),
            Ok(reply) => Err(String::from_utf8_lossy(&reply).into_owned()),
            Err(error) => Err(error.to_string()),
        }
    });
}
