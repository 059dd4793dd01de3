use net::Credentials;

use super::*;
use crate::client::memory_rank;

#[test]
fn a_client_counts_until_its_slot_is_dropped() {
    let counters = Arc::new(WorkerCounters::new(&CommandTable::load().unwrap()));
    let clients = || counters.clients.load(Ordering::Relaxed);
    let first = ClientSlot::take(Arc::clone(&counters));
    let second = ClientSlot::take(Arc::clone(&counters));
    assert_eq!(clients(), 2);
    drop(first);
    assert_eq!(clients(), 1);
    drop(second);
    assert_eq!(clients(), 0);
}

#[test]
fn only_clients_with_at_least_their_share_are_closed_above_the_limit() {
    let gauge = BufferGauge::new(100);
    let must_close =
        |held, clients| gauge.must_close(memory_rank::Holder::Connected, held, clients);
    gauge.change(0, 100);
    assert!(!must_close(100, 1), "the limit itself is allowed");
    gauge.change(0, 20);
    assert!(must_close(50, 2) && !must_close(49, 2));
    assert!(must_close(usize::MAX, 2));
}

#[test]
fn the_buffer_gauge_is_over_only_above_its_limit() {
    let gauge = BufferGauge::new(100);
    gauge.change(0, 60);
    gauge.change(0, 40);
    assert!(!gauge.is_over());
    gauge.change(40, 41);
    assert!(gauge.is_over());
    gauge.change(60, 0);
    gauge.change(41, 0);
    assert_eq!((gauge.bytes(), gauge.is_over()), (0, false));
}

#[test]
fn waiting_replies_are_copied_only_above_a_sixteenth_of_the_limit() {
    let (gauge, replies) = (BufferGauge::new(1600), vec![7; 100_000]);
    gauge.change(0, 100);
    assert!(gauge.copy_waiting(&replies).is_none());
    gauge.change(100, 101);
    assert!(gauge.copy_waiting(&replies).unwrap() == replies);
}

#[test]
fn the_clock_changes_only_when_refreshed() {
    let clock = Clock::since(Instant::now());
    assert_eq!((clock.now_us(), clock.now_ms()), (0, 0));
    clock.refresh();
    let first = clock.now_us();
    assert_eq!((clock.now_us(), clock.now_ms()), (first, first / 1000));
    clock.refresh();
    assert!(clock.now_us() >= first);
}

#[test]
fn a_backend_can_have_its_own_credentials() {
    let addr = |text: &str| text.parse::<routing::BackendAddr>().unwrap();
    let credentials = |user: &str| Credentials { user: user.to_owned(), ..Credentials::default() };
    let settings = Settings {
        product_credentials: credentials("product"),
        backend_credentials: vec![(addr("10.0.0.1:6379"), credentials("own"))],
        ..Settings::default()
    };
    assert_eq!(settings.credentials_of(&addr("10.0.0.1:6379")).user, "own");
    assert_eq!(settings.credentials_of(&addr("10.0.0.1:6380")).user, "product");
}

#[test]
fn a_run_id_has_forty_hex_digits() {
    let id = random_hex();
    assert!(id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "`{id}`");
    assert_ne!(id, random_hex());
}
