//! Hot restarts of TCP services, and endpoints that die under load.

#![cfg(test)]

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use integration::ports::free_port;
use integration::wait::{DEADLINE, wait_until};
use integration::{RawClient, RedisServer};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::{
    Keyway, Machine, REFUSING, UNHEALTHY, checked, port, server_of, servers_behind, service,
};
use crate::service_discovery::{connect, local, wait_closed};

/// Starts a server that returns the bytes of one connection, and returns its port.
fn start_echo() -> u16 {
    let listener = TcpListener::bind(local(0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        let (socket, _) = listener.accept()?;
        io::copy(&mut &socket, &mut &socket)
    });
    port
}

/// Sends numbered blocks through an echo until `is_over`, and checks that all return in order.
fn check_stream(port: u16, is_over: &AtomicBool) {
    let block = |number: u64| number.to_le_bytes().repeat(1000);
    let socket = TcpStream::connect(local(port)).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    thread::scope(|scope| {
        let sender = scope.spawn(|| {
            let mut sent = 0;
            while !is_over.load(Ordering::Relaxed) {
                (&socket).write_all(&block(sent)).unwrap();
                sent += 1;
            }
            socket.shutdown(Shutdown::Write).unwrap();
            sent
        });
        let mut received = 0;
        let mut bytes = Vec::new();
        while (&socket).take(block(0).len() as u64).read_to_end(&mut bytes).unwrap() > 0 {
            assert!(bytes == block(received), "block {received}");
            bytes.clear();
            received += 1;
        }
        assert_eq!(received, sender.join().unwrap());
    });
}

/// Sets its flag at the end of a scope, also after a panic.
struct Over<'f>(&'f AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn under_load_no_client_is_refused_and_no_byte_is_lost() {
    let (machine, mut servers) = (Machine::new(), [(); 2].map(|()| RedisServer::start()));
    let ports = servers.each_ref().map(port);
    let (short, stream) = (free_port(), free_port());
    let file = json!({"static_services": [
        service("short", short, &ports, &checked("redis_checker", &json!({}))),
        service("stream", stream, &[start_echo()], &json!({})),
    ]});
    let mut processes = vec![Keyway::start(&mut machine.command(file.clone()))];
    let is_over = AtomicBool::new(false);
    let (served, failed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let let_clients_pass = || {
        let before = served.load(Ordering::Relaxed);
        wait_until("further clients", DEADLINE, || {
            (served.load(Ordering::Relaxed) > before + 50).then_some(()).ok_or(())
        });
    };
    thread::scope(|scope| {
        let _over = Over(&is_over);
        scope.spawn(|| check_stream(stream, &is_over));
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let is_served = RawClient::connect(local(short)).try_command(&["PING"]).is_ok();
                if is_served { &served } else { &failed }.fetch_add(1, Ordering::Relaxed);
            }
        });
        machine.wait_for_metric("stream.upstream.cx_active: 1");
        for (server, port) in servers.iter_mut().zip(ports) {
            let_clients_pass();
            server.kill();
            machine.wait_for_health("short", port, false);
            let_clients_pass();
            let failed_before = failed.load(Ordering::Relaxed);
            // As the script of Samaritan does.
            let mut command = machine.command(file.clone());
            processes.push(Keyway::start(
                command.env("__Samaritan_Parent__", machine.pid().to_string()),
            ));
            let_clients_pass();
            server.restart();
            wait_until("it is used again", DEADLINE, || {
                servers_behind(short).contains(&port).then_some(()).ok_or(())
            });
            assert_eq!(
                failed.load(Ordering::Relaxed),
                failed_before,
                "only a dying server fails a client"
            );
        }
        assert_eq!(processes[0].process.exit_status(), None, "it still has the stream");
    });
    let last = processes.pop().unwrap();
    for replaced in processes {
        replaced.expect_success(&[UNHEALTHY, REFUSING]);
    }
    assert_eq!(machine.pid(), last.process.id());
    last.terminate(&[UNHEALTHY, REFUSING]);
}

#[test]
fn a_failed_hot_restart_changes_nothing_and_the_next_one_keeps_the_health() {
    let (machine, good, bad) =
        (Machine::new(), RedisServer::start(), RedisServer::options().password("a").start());
    let listener = free_port();
    let mut own =
        service("a", listener, &[port(&good), port(&bad)], &checked("redis_checker", &json!({})));
    let old = machine.start(std::slice::from_ref(&own));
    machine.wait_for_health("a", port(&bad), false);

    let taken = service("b", port(&good), &[port(&bad)], &json!({}));
    let mut failing =
        Keyway::spawn(machine.command(json!({"static_services": [own, taken]})).arg("--replace"));
    while failing.process.exit_status().is_none() {
        assert_eq!(servers_behind(listener), [port(&good)].into());
    }
    failing.log.wait_for("service `b`: listen for clients");
    old.log.wait_for("the proxy was not replaced and continues");

    // The new process would need an hour to find that by itself.
    own["config"]["health_check"]["interval"] = json!("1h");
    let new = Keyway::start(machine.command(json!({"static_services": [own]})).arg("--replace"));
    old.expect_success(&[UNHEALTHY, "was not replaced"]);
    assert_eq!(servers_behind(listener), [port(&good)].into());
    new.terminate(&[]);
}

#[test]
fn a_replaced_process_resets_its_connections_at_the_limit() {
    let (machine, server, listener) = (Machine::new(), RedisServer::start(), free_port());
    let mut command = machine.command(
        json!({"static_services": [service("a", listener, &[port(&server)], &json!({}))]}),
    );
    let mut old = Keyway::start(command.env("__Samaritan_Parent_Terminate_Time__", "200ms"));
    let mut client = connect(listener);
    old.process.signal(Signal::USR2);
    let end = client.try_read_reply().unwrap_err();
    assert_eq!(end.kind(), io::ErrorKind::ConnectionReset);
    assert!(old.process.wait_exit(DEADLINE).success());
    assert_eq!(server_of(&mut RawClient::connect(local(listener))), port(&server));
    kill_process(Pid::from_raw(machine.pid().cast_signed()).unwrap(), Signal::TERM).unwrap();
    wait_closed(listener);
    old.expect_success(&[]);
}

#[test]
fn under_the_script_of_samaritan_a_taken_port_does_not_fail_a_hot_restart() {
    let (machine, server, listener) = (Machine::new(), RedisServer::start(), free_port());
    let own = service("a", listener, &[port(&server)], &json!({}));
    let old = machine.start(std::slice::from_ref(&own));
    let taken = service("b", port(&server), &[listener], &json!({}));
    let mut command = machine.command(json!({"static_services": [own, taken]}));
    let new = Keyway::start(command.env("__Samaritan_Parent__", machine.pid().to_string()));
    old.expect_success(&[]);
    machine.wait_for_metric("b.listening: 0");
    assert_eq!(servers_behind(listener), [port(&server)].into());
    new.terminate(&["cannot start", "wait for their ports"]);
}

#[test]
fn one_success_of_a_corrected_check_ends_the_old_verdict() {
    let (machine, listener) = (Machine::new(), free_port());
    let server = RedisServer::options().password("right").start();
    let check = checked("redis_checker", &json!({"password": "wrong"}));
    let mut own = service("a", listener, &[port(&server)], &check);
    let old = machine.start(std::slice::from_ref(&own));
    machine.wait_for_health("a", port(&server), false);

    let check = &mut own["config"]["health_check"];
    check["redis_checker"]["password"] = json!("right");
    check["rise_threshold"] = json!(1_000_000);
    let new = Keyway::start(machine.command(json!({"static_services": [own]})).arg("--replace"));
    old.expect_success(&[UNHEALTHY]);
    machine.wait_for_health("a", port(&server), true);
    new.terminate(&[]);
}

#[test]
fn the_connections_of_a_pool_do_not_delay_a_stop() {
    let (machine, server, listener) = (Machine::new(), RedisServer::start(), free_port());
    let own = service("a", listener, &[port(&server)], &json!({}));
    let mut command = machine.command(json!({"static_services": [own]}));
    let keyway = Keyway::start(command.env("KEYWAY_SHUTDOWN_TIMEOUT", "10m"));
    let _idle = connect(listener);
    keyway.terminate(&[]);
}
