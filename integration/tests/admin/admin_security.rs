//! Attacks on the admin port: requests from other web sites, password guessing, and connection
//! floods.

use integration::admin::{HttpReply, online_over};
use integration::moves::{KeptProxy, run_slots, to};
use integration::wait::{DEADLINE, wait_until};
use integration::{AdminClient, KeywayProxy, RedisServer};
use serde_json::json;

/// Sends a request with this `Host` header. `{x}` in the path is replaced with the correct xauth,
/// which a web page can compute if there is no password.
fn ask(proxy: &KeywayProxy, request: &str, host: &str, headers: &[&str]) -> HttpReply {
    let mut admin = proxy.admin();
    let request = request.replace("{x}", admin.xauth());
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n{headers}\r\n");
    admin.send_raw(head.as_bytes());
    admin.finish(request.starts_with("HEAD")).expect("an answer")
}

#[test]
fn tools_can_use_all_addresses_and_names_of_the_proxy() {
    let options = KeywayProxy::options().argument("--host-admin=localhost:7");
    let proxy = options.config("admin_hosts = \"proxy.example, .corp.example\"").start();
    let model = proxy.admin().get("/api/proxy/model").json();
    let hostname = model["hostname"].as_str().unwrap();
    for host in [
        "localhost:11080",
        "127.0.0.1",
        "[::1]:1",
        hostname,
        "proxy.example:80",
        "a.corp.example",
        "",
    ] {
        for request in ["GET /api/proxy/model", "GET /proxy", "PUT /api/proxy/forcegc/{x}"] {
            assert_eq!(ask(&proxy, request, host, &[]).status, 200, "{host}: {request}");
        }
    }
}

/// Load balancers and Prometheus use the name of the service, or no name.
#[test]
fn health_checks_and_prometheus_may_use_any_name() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    for path in ["/healthz", "/readyz", "/metrics"] {
        for host in ["redis.example", "", "haproxy-check", "http://127.0.0.1/"] {
            assert_eq!(ask(&proxy, &format!("GET {path}"), host, &[]).status, 200, "{host}");
        }
        let mut old = AdminClient::anonymous(proxy.admin_addr());
        old.send_raw(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes());
        assert_eq!(old.finish(false).expect("an answer").status, 200, "{path}");
    }
}

/// Go's `httputil.ReverseProxy`, which codis-fe uses, forwards the headers of the browser,
/// including `Host`.
#[test]
fn a_reverse_proxy_works_if_its_name_is_allowed() {
    let browser = [
        "Origin: http://fe.example:8080",
        "Referer: http://fe.example:8080/#lab",
        "Cookie: session=1",
        "Sec-Fetch-Site: same-origin",
        "Sec-Fetch-Mode: cors",
        "Sec-Fetch-Dest: empty",
        "User-Agent: Mozilla/5.0 (X11; Linux x86_64)",
        "Accept-Encoding: gzip",
        "X-Forwarded-For: 10.0.0.9",
    ];
    let order = "PUT /api/proxy/forcegc/{x}";
    let proxy = KeywayProxy::options().start();
    let kept = "fe.example:8080";
    let rewritten = proxy.admin_addr().to_string();
    for host in [kept, &rewritten] {
        assert!(
            ask(&proxy, order, host, &browser[..4]).cause().contains("`admin_hosts`"),
            "{host}"
        );
    }
    let proxy = KeywayProxy::options().config("admin_hosts = \"fe.example\"").start();
    let rewritten = proxy.admin_addr().to_string();
    for host in [kept, &rewritten] {
        assert_eq!(ask(&proxy, order, host, &browser).status, 200, "{host}");
        assert_eq!(ask(&proxy, "GET /api/proxy/model", host, &browser).status, 200, "{host}");
    }
    // A dashboard behind codis-fe sends its own requests with Go's HTTP client.
    let go = ["User-Agent: Go-http-client/1.1", "Accept-Encoding: gzip"];
    assert_eq!(ask(&proxy, order, &rewritten, &go).status, 200);
}

/// The Codis dashboard only has `product_auth`, which it also sends to the servers.
#[test]
fn the_admin_api_accepts_all_configured_passwords() {
    for (settings, right, wrong) in [
        ("", &[""][..], &["admin", "server"][..]),
        ("product_auth = \"server\"", &["server"], &["", "admin"]),
        ("admin_auth = \"admin\"", &["admin"], &["", "server"]),
        ("admin_auth = \"admin\"\nproduct_auth = \"server\"", &["admin", "server"], &[""]),
    ] {
        let proxy = KeywayProxy::options().config(settings).start();
        for password in right {
            let mut admin = AdminClient::connect(proxy.admin_addr(), password);
            admin.get("/api/proxy/xping/{x}").expect_ok();
            admin.put("/api/proxy/forcegc/{x}").expect_ok();
        }
        for password in wrong {
            let mut admin = AdminClient::connect(proxy.admin_addr(), password);
            let cause = admin.put("/api/proxy/start/{x}").cause();
            let expected = "invalid xauth, please check product name & auth";
            assert!(cause.starts_with(expected), "{settings}, `{password}`: {cause}");
            let names_setting = password.is_empty() && settings.contains("admin_auth");
            assert_eq!(cause.contains("this proxy has `admin_auth`"), names_setting, "{cause}");
        }
        assert_eq!(AdminClient::connect(proxy.admin_addr(), right[0]).stats()["online"], false);
    }
}

/// Servers without a password reject connections that send one.
#[test]
fn the_password_of_the_admin_api_is_not_sent_to_servers() {
    let server = RedisServer::start();
    let options = KeywayProxy::options().config("admin_auth = \"admin\"").over([&server]);
    let proxy = options.config("admin_read_token = \"reader\"").start();
    assert_eq!(proxy.client().text(&["SET", "key", "value"]), "+OK\r\n");
    // The xauth of an empty password does not replace the token.
    let mut admin = proxy.admin();
    let by_xauth = format!("Authorization: Bearer {}", admin.xauth());
    assert_eq!(admin.request("GET", "/proxy", &[&by_xauth], b"").status, 401);
    let token = ["Authorization: Bearer reader"];
    let settings = admin.request("GET", "/keyway/config", &token, b"").json();
    assert_eq!((settings.get("admin_auth"), settings.get("admin_read_token")), (None, None));
    assert!(!proxy.log().text().contains("admin_auth"));
    assert_eq!(settings["product_name"], json!("codis-demo"));
}

/// The maximum number of connections, see `server.rs`.
const CONNECTIONS_MAX: usize = 512;

/// A request with the largest response.
const GREEDY: &str = "GET /proxy HTTP/1.1\r\nHost: localhost\r\n\r\n";

/// Connections need no authentication, so they must not block health checks and dashboards.
#[test]
fn health_checks_are_answered_when_all_connections_are_in_use() {
    let proxy = KeywayProxy::options().start();
    let mut dashboard = proxy.admin();
    let connect = || AdminClient::anonymous(proxy.admin_addr());
    // Some send nothing, some stay idle after a response, some do not read large responses.
    let mut others: Vec<AdminClient> = Vec::new();
    for number in 0..CONNECTIONS_MAX + 50 {
        let mut client = connect();
        match number % 150 {
            0 => client.send_raw(GREEDY.repeat(100).as_bytes()),
            1 => {}
            _ => assert_eq!(client.get("/healthz").status, 200),
        }
        others.push(client);
        if number % 100 == 0 {
            assert_eq!(dashboard.stats()["online"], false);
        }
    }
    for _ in 0..5 {
        assert_eq!(connect().get("/healthz").status, 200);
        assert_eq!(proxy.admin().get("/api/proxy/xping/{x}").status, 200);
    }
    assert_eq!(dashboard.stats()["online"], false, "the dashboard had not been idle the longest");
    drop(others);
}

/// Clients may pipeline requests. Neither requests nor responses may accumulate in memory.
#[test]
fn http_clients_that_never_read_use_little_memory() {
    let proxy = KeywayProxy::options().start();
    let mut honest = AdminClient::anonymous(proxy.admin_addr());
    let greedy: Vec<AdminClient> = (0..30)
        .map(|_| {
            let mut client = AdminClient::anonymous(proxy.admin_addr());
            client.send_raw(GREEDY.repeat(1000).as_bytes());
            client
        })
        .collect();
    for _ in 0..20 {
        assert_eq!(honest.get("/healthz").status, 200);
    }
    let megabytes = proxy.memory_bytes("VmHWM") >> 20;
    assert!(megabytes < 80, "{megabytes} MB");
    drop(greedy);
}

/// Without a limit, passwords could be guessed.
#[test]
fn password_guesses_are_limited_and_do_not_flood_the_log() {
    let proxy = KeywayProxy::options()
        .config("product_auth = \"right\"")
        .allow_log("some were not logged")
        .start();
    let connect = |password| AdminClient::connect(proxy.admin_addr(), password);
    let mut dashboard = connect("right");
    dashboard.get("/api/proxy/xping/{x}").expect_ok();
    let mut guesser = connect("wrong");
    let mut compared = 0;
    for _ in 0..500 {
        let cause = guesser.put("/api/proxy/start/{x}").cause();
        compared += usize::from(cause.starts_with("invalid xauth"));
    }
    assert!((50..200).contains(&compared), "{compared}");
    // The address regains a guess five times a second, which can happen between any two requests.
    let is_limited = |cause: &String| cause.starts_with("too many wrong passwords");
    wait_until("even the correct password is rejected", DEADLINE, || {
        let mut newcomer = connect("right");
        let mut causes = (0..500).map(|_| guesser.put("/api/proxy/start/{x}").cause());
        assert!(causes.any(|cause| is_limited(&cause)), "all guesses were compared");
        match newcomer.get("/api/proxy/xping/{x}") {
            reply if reply.status == 200 => Err("it was accepted".to_owned()),
            reply if is_limited(&reply.cause()) => Ok(()),
            reply => Err(reply.cause()),
        }
    });
    // Authenticated clients are not affected.
    dashboard.get("/api/proxy/xping/{x}").expect_ok();
    wait_until("the address may try again", DEADLINE, || {
        match connect("right").get("/api/proxy/xping/{x}").status {
            200 => Ok(()),
            status => Err(status),
        }
    });
    let lines = proxy.log().lines();
    let about = |message| lines.iter().filter(|line| line.field("msg") == Some(message)).count();
    assert!((10..100).contains(&about("admin request refused")), "{}", proxy.log().text());
}

#[test]
fn callers_cannot_inject_log_fields() {
    let proxy = KeywayProxy::options().start();
    let mut admin = proxy.admin();
    for (header, from) in [
        ("X-Real-IP: 1.2.3.4, order: shutdown, from: 10.0.0.1", None),
        ("X-Forwarded-For: 6.6.6.6, 10.0.0.9", Some(" for 10.0.0.9")),
        ("X-Real-IP: 10.0.0.8", Some(" for 10.0.0.8")),
    ] {
        admin.request("PUT", "/api/proxy/forcegc/{x}", &[header], b"").expect_ok();
        let last = || {
            let lines = proxy.log().lines();
            let line =
                lines.iter().rfind(|line| line.field("msg") == Some("admin request accepted"))?;
            line.field("from").map(str::to_owned)
        };
        wait_until("the order is logged with its caller", DEADLINE, || match (last(), from) {
            (Some(seen), Some(from)) if seen.ends_with(from) => Ok(()),
            (Some(seen), None) if !seen.contains("for") => Ok(()),
            (seen, _) => Err(seen),
        });
    }
    assert!(!proxy.log().text().contains("1.2.3.4"));
}

/// After setting a password, an operator needs to see which servers reject it.
#[test]
fn readyz_lists_servers_that_reject_the_password() {
    let (open, closed) = (RedisServer::start(), RedisServer::options().password("other").start());
    let proxy = KeywayProxy::options()
        .config("product_auth = \"wrong\"")
        .over([&open, &closed])
        .allow_log("backend")
        .start();
    let mut client = proxy.client();
    for key in 0..20 {
        client.command(&["GET", &key.to_string()]);
    }
    let mut expected = [&open, &closed].map(|server| server.addr().to_string());
    expected.sort();
    let mut admin = AdminClient::connect(proxy.admin_addr(), "wrong");
    let readiness = admin.get("/readyz").json();
    assert_eq!(readiness["password_refused_by"], json!(expected), "{readiness}");
    // Other callers do not see the addresses.
    let foreign = ask(&proxy, "GET /readyz", "evil.example", &[]).json();
    assert_eq!(foreign.get("password_refused_by"), None, "{foreign}");
}

/// For a migration, the proxy sends an xauth to every listed address, computed from a token of that
/// address.
#[test]
fn an_xauth_alone_does_not_authorize_slot_locks() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let options = || KeywayProxy::options().config("admin_auth = \"admin\"");
    let first = KeptProxy::start(options(), &source);
    let second = KeptProxy::start(options(), &source);
    let order = to(&target, "0-9", &[second.admin_addr()], json!({})).to_string();
    let mut admin = first.admin("admin");
    let cause = admin.post_body("/api/proxy/slots/move/{x}", order.as_bytes()).cause();
    assert!(cause.contains("needs the header `Keyway-Proof`"), "{cause}");
    let arguments = ["move", "--slots", "0-9", "--to", &target.addr().to_string(), "--wait"];
    let proxies = [first.admin_addr(), second.admin_addr()];
    let moved = run_slots(&proxies, &[&arguments[..], &["--admin-auth", "admin"]].concat());
    assert!(moved.status.success(), "{}", String::from_utf8_lossy(&moved.stderr));
    assert_eq!(first.admin("admin").slots(), second.admin("admin").slots());
}

mod smoke {
    use super::*;

    /// DNS rebinding: the host name of a malicious page resolves to the proxy, so the browser allows
    /// the page to read responses.
    #[test]
    fn dns_rebinding_is_rejected() {
        let server = RedisServer::start();
        let proxy = online_over(&server, KeywayProxy::options().allow_log("some were not logged"));
        let evil = format!("evil.example:{}", proxy.admin_addr().port());
        let page = [
            &*format!("Origin: http://{evil}"),
            "Sec-Fetch-Site: same-origin",
            "User-Agent: Mozilla/5.0",
        ];
        for request in [
            "GET /api/proxy/model",
            "GET /proxy",
            "GET /proxy/",
            "GET //proxy/model",
            "GET /proxy/model",
            "GET /proxy/stats",
            "GET /proxy/slots",
            "GET /keyway/live",
            "GET /keyway/stats",
            "GET /keyway/config",
            "GET /keyway/coordinator",
            "GET /api/proxy/xping/{x}",
            "GET /api/proxy/slots/{x}",
            "GET /api/proxy/slots/moves/{x}",
            "PUT /api/proxy/fillslots/{x}",
            "PUT /api/proxy/loglevel/{x}/NONE",
            "PUT /api/proxy/shutdown/{x}",
            "POST /api/proxy/slots/move/{x}",
        ] {
            for headers in [&page[..], &[]] {
                let reply = ask(&proxy, request, &evil, headers);
                assert_eq!(reply.status, 800, "{request}: {}", reply.text());
                let cause = reply.cause();
                assert!(cause.starts_with(&format!("unknown host name `{evil}`")), "{cause}");
            }
        }
        assert_eq!(proxy.client().text(&["SET", "key", "value"]), "+OK\r\n");
        assert_eq!(proxy.admin().stats()["closed"], false);
        proxy.wait_logged("admin request refused");
    }

    /// A page on another origin can send requests, but cannot read the responses.
    #[test]
    fn write_requests_from_other_origins_are_rejected() {
        let proxy = KeywayProxy::options().start();
        let own = proxy.admin_addr().to_string();
        for headers in [
            &["Origin: http://evil.example"][..],
            &["Origin: null"],
            &["Origin: http://127.0.0.1:1"],
            &["Sec-Fetch-Site: cross-site"],
            &["Sec-Fetch-Site: same-site"],
        ] {
            for order in ["PUT /api/proxy/start/{x}", "POST /api/proxy/slots/move/{x}"] {
                let cause = ask(&proxy, order, &own, headers).cause();
                assert!(cause.starts_with("requests from web pages of"), "{headers:?}: {cause}");
            }
            // The browser hides the responses from the page. Links to the proxy must work.
            assert_eq!(ask(&proxy, "GET /proxy/stats", &own, headers).status, 200, "{headers:?}");
        }
        assert_eq!(proxy.admin().stats()["online"], false);
        let headers = [&*format!("Origin: http://{own}"), "Sec-Fetch-Site: same-origin"];
        assert_eq!(ask(&proxy, "PUT /api/proxy/start/{x}", &own, &headers).status, 200);
        assert_eq!(proxy.admin().stats()["online"], true);
    }
}
