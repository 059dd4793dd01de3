//! Clients that request large replies and do not read them must not delay other clients of the
//! server, or fill the memory of the proxy or the server.
//!
//! `bench --unread` measures the latency.

use integration::groups::Group;
use integration::raw_client::encode;
use integration::{KeywayProxy, RawClient, RedisServer, TwoGroups};

const MB: usize = 1024 * 1024;

/// Clients that do not read, and the number of requests of each: 2 GB in total.
const CLIENTS: usize = 40;
const REQUESTS: usize = 50;

/// The number of large values. Each consists of the number of its key.
const KEYS: usize = 5;

fn value(key: usize) -> Vec<u8> {
    vec![b'0' + u8::try_from(key).expect("few keys"); MB]
}

fn read_small(client: &mut RawClient) {
    for _ in 0..1000 {
        assert_eq!(client.text(&["GET", "small"]), "$5\r\nvalue\r\n");
    }
}

#[test]
fn unread_large_replies_do_not_delay_other_clients_or_fill_memory() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    let mut other = proxy.client();
    assert_eq!(other.text(&["SET", "small", "value"]), "+OK\r\n");
    for key in 0..KEYS {
        let name = key.to_string();
        assert!(other.command(&[b"SET", name.as_bytes(), &value(key)]) == b"+OK\r\n");
    }
    read_small(&mut other);
    let idle = proxy.memory_bytes("VmRSS");

    let gets: Vec<u8> =
        (0..REQUESTS).flat_map(|number| encode(&["GET", &(number % KEYS).to_string()])).collect();
    let mut clients: Vec<RawClient> = (0..CLIENTS).map(|_| proxy.client()).collect();
    for client in &mut clients {
        client.send(&gets);
    }
    // These replies arrive while the other clients read nothing.
    read_small(&mut other);
    let most = proxy.memory_bytes("VmHWM") - idle;
    assert!(most < CLIENTS * 3 * MB, "the proxy took {most} bytes");
    let most: usize = server.info("memory", "used_memory_peak").unwrap().parse().unwrap();
    assert!(most < 100 * MB, "the server took {most} bytes");

    // Clients that start reading later get all replies in order.
    for client in clients.iter_mut().step_by(CLIENTS / 4) {
        for number in 0..REQUESTS {
            let mut expected = format!("${MB}\r\n").into_bytes();
            expected.extend(value(number % KEYS));
            expected.extend(b"\r\n");
            assert!(client.read_reply() == expected, "reply {number} is another one");
        }
    }
}

/// Requests must be executed in order, even if the sizes of the replies make a session switch
/// between connections. Clients write values of all sizes and read them in one pipeline, from both
/// servers.
#[test]
fn requests_are_in_order_for_all_reply_sizes() {
    const SIZES: [usize; 8] = [10, 600_000, 5000, 10, 30_000, 10, 20, 60_000];
    let groups = TwoGroups::start();
    std::thread::scope(|scope| {
        for number in 0..4 {
            let mut client = groups.client();
            scope.spawn(move || {
                let keys = Group::BOTH.map(|group| group.key(&format!("key {number}")));
                for round in 0..30 {
                    let (mut requests, mut expected) = (Vec::new(), Vec::new());
                    for step in 0..20 {
                        // Several small replies make the session use the shared connection again.
                        let is_small = round % 10 > 0;
                        let size = if is_small { 10 } else { SIZES[(number + round + step) % 8] };
                        let value = format!("{:010}", round * 100 + step).repeat(size / 10);
                        requests.extend(encode(&["SET", &keys[step % 2], &value]));
                        requests.extend(encode(&["GET", &keys[step % 2]]));
                        requests.extend(encode(&["STRLEN", &keys[step % 2]]));
                        expected.push(format!("+OK\r\n${size}\r\n{value}\r\n:{size}\r\n"));
                    }
                    let mut sender = client.sender();
                    std::thread::scope(|scope| {
                        scope.spawn(move || sender.send(&requests));
                        for (step, expected) in expected.iter().enumerate() {
                            let read = client.read_replies(3);
                            assert!(read == expected.as_bytes(), "round {round}, step {step}");
                        }
                    });
                }
            });
        }
    });
}
