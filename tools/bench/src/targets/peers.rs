//! The configuration files of the other proxies, and that of Samaritan for Keyway.

use std::net::SocketAddr;

use super::PROXY_CONNECTIONS_MAX;

pub(super) fn nutcracker_config(
    addr: SocketAddr,
    backends: &[SocketAddr],
    password: Option<&str>,
) -> String {
    // `modula`, because with `ketama` the distribution would depend on the ports.
    let password = password.map_or_else(String::new, |it| format!("  redis_auth: {it}\n"));
    let mut text = format!(
        "bench:\n  listen: {addr}\n  hash: fnv1a_64\n  distribution: modula\n  redis: true\n  \
         auto_eject_hosts: false\n{password}  servers:\n"
    );
    for backend in backends {
        text.push_str(&format!("   - {backend}:1\n"));
    }
    text
}

pub(super) fn haproxy_config(addr: SocketAddr, backend: SocketAddr) -> String {
    format!(
        "global\n  nbthread 1\n  maxconn {PROXY_CONNECTIONS_MAX}\n\
         defaults\n  mode tcp\n  maxconn {PROXY_CONNECTIONS_MAX}\n  timeout connect 5s\n  \
         timeout client 1h\n  timeout server 1h\n\
         listen redis\n  bind {addr}\n  server redis {backend}\n"
    )
}

pub(super) fn tcp_service(addr: SocketAddr, backend: SocketAddr) -> String {
    let address = |addr: SocketAddr| format!("{{ip: {}, port: {}}}", addr.ip(), addr.port());
    format!(
        "admin: {{bind: {{ip: 127.0.0.1, port: 0}}}}\nstatic_services:\n- name: bench\n  \
         config: {{protocol: TCP, listener: {{address: {}}}}}\n  endpoints: [{{address: {}}}]\n",
        address(addr),
        address(backend)
    )
}

pub(super) fn predixy_config(
    addr: SocketAddr,
    backends: &[SocketAddr],
    password: Option<&str>,
) -> String {
    let mut text = format!(
        "Bind {addr}\nWorkerThreads 1\nAuthority {{\nAuth {} {{\nMode admin\n}}\n}}\n\
         StandaloneServerPool {{\nHash crc16\nDistribution modula\nRefreshMethod fixed\n",
        password.unwrap_or_default()
    );
    for backend in backends {
        text.push_str(&format!("Group g{} {{\n+ {backend}\n}}\n", backend.port()));
    }
    text + "}\n"
}
