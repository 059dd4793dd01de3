//! A product with a dashboard, servers and proxies.

pub(crate) mod cases;
pub(crate) mod group;
mod watch;

use integration::proxy::ProxyOptions;
use integration::{KeywayDashboard, KeywayProxy, RedisServer};
use serde_json::Value;
use tempfile::TempDir;

/// See the module.
pub(crate) struct Scene {
    // Dropped in this order: the proxies use the servers.
    pub(crate) proxies: Vec<KeywayProxy>,
    pub(crate) dashboard: KeywayDashboard,
    pub(crate) servers: Vec<RedisServer>,
    pub(crate) dir: TempDir,
}

impl Scene {
    /// Starts servers, proxies and a dashboard without a coordinator. The dashboard knows the first `added` servers.
    pub(crate) fn start(servers: usize, added: usize, proxies: usize) -> Self {
        let dir = TempDir::new().expect("make a folder");
        let servers: Vec<RedisServer> = (0..servers).map(|_| RedisServer::start()).collect();
        let dashboard = KeywayDashboard::in_directory(dir.path());
        let proxies: Vec<_> = (0..proxies).map(|_| proxy_of(&dashboard)).collect();
        let addrs: Vec<_> = servers.iter().take(added).map(RedisServer::addr).collect();
        if !addrs.is_empty() {
            dashboard.add_servers(&addrs);
            proxies.iter().for_each(KeywayProxy::wait_settled);
        }
        Self { proxies, dashboard, servers, dir }
    }
}

/// Stores a product with one server. On a busy machine, its many transactions would outlast a short session.
pub(crate) fn store_product(zookeeper: &integration::ZooKeeper, server: &RedisServer) {
    let dashboard = KeywayDashboard::on_zookeeper(&zookeeper.addr().to_string(), "30s");
    dashboard.wait_product("it leads", integration::DEADLINE, |_| true);
    dashboard.add_servers(&[server.addr()]);
}

/// Starts a proxy that registers with a dashboard.
pub(crate) fn proxy_of(dashboard: &KeywayDashboard) -> KeywayProxy {
    proxy_with(dashboard, KeywayProxy::options())
}

/// The same with these options.
pub(crate) fn proxy_with(dashboard: &KeywayDashboard, options: ProxyOptions) -> KeywayProxy {
    let proxy = options.argument("--dashboard").argument(&dashboard.addr().to_string()).start();
    proxy.wait_logged("the dashboard has put the proxy online");
    proxy.wait_settled();
    proxy
}

/// The slots in a text such as `0-99,200`.
pub(crate) fn numbers(slots: &Value) -> Vec<u16> {
    let ranges = slots.as_str().unwrap_or_default().split(',').filter(|range| !range.is_empty());
    let number = |text: &str| text.parse::<u16>().unwrap_or_default();
    let bounds = ranges.map(|range| range.split_once('-').unwrap_or((range, range)));
    bounds.flat_map(|(first, last)| number(first)..=number(last)).collect()
}

/// Their number.
pub(crate) fn count(slots: &Value) -> usize {
    numbers(slots).len()
}

/// The number of slots of each group.
pub(crate) fn sizes(product: &Value) -> Vec<usize> {
    let groups = product["groups"].as_array().cloned().unwrap_or_default();
    groups.iter().map(|group| count(&group["slots"])).collect()
}

/// Whether no slot migrates or waits for its migration.
pub(crate) fn is_idle(product: &Value) -> bool {
    product["waiting"] == "" && product["migrations"].as_array().is_some_and(Vec::is_empty)
}
