//! Tests of the queue of a transaction.

use resp::request::{RequestFramer, RequestLimits};

use super::*;

/// Queues requests. Returns the result of the last one and the queue.
fn queued(
    requests: &[&str],
    has_one_server: bool,
) -> (Result<Option<Reason>, QueueError>, Box<Queue>) {
    let table = CommandTable::load().unwrap();
    let mut transaction = Transaction::default();
    assert!(transaction.open());
    let mut last = Ok(None);
    for line in requests {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let (mut frame, mut spans) = (Vec::new(), Vec::new());
        resp::encode::request(&mut frame, &words);
        RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
        let args = Args::new(&frame, &spans);
        let planned = table.plan(&args);
        assert!(transaction.queues(&planned));
        let limits = QueueLimits {
            slots: table.key_space().into(),
            splits: false,
            has_one_server,
            databases: 16,
            bytes_max: 200,
        };
        last = transaction.queue(&table, &planned, &args, &frame, limits);
    }
    (last, transaction.take().unwrap())
}

#[test]
fn the_keys_of_a_transaction_are_in_one_slot_unless_there_is_one_server() {
    let requests = ["SET {a}1 x", "PING", "GET {a}2"];
    let (last, queue) = queued(&requests, false);
    assert_eq!((last, queue.requests_len, queue.slots.len()), (Ok(None), 2, 1));
    assert_eq!(queue.locals[0].position, 1);
    let apart = ["SET a x", "SET b x"];
    let refused = Err(QueueError::Rejected(Rejection::CrossSlot));
    let (last, queue) = queued(&apart, false);
    assert_eq!((last, queue.has_error), (refused, true));
    let (last, queue) = queued(&apart, true);
    assert_eq!((last, queue.slots.len()), (Ok(Some(Reason::Transaction)), 2));
}

#[test]
fn an_error_that_redis_finds_later_does_not_abort_the_transaction() {
    for request in ["MSET a 1 b", "CLUSTER INFO"] {
        let (last, queue) = queued(&["SET a 1", request], false);
        assert_eq!((last, queue.has_error), (Ok(None), false), "{request}");
        assert_eq!(queue.locals[0].position, 1);
    }
}

#[test]
fn commands_for_all_servers_run_after_the_others() {
    let (last, queue) = queued(&["SET a 1", "DBSIZE", "FLUSHALL"], false);
    assert_eq!((last, queue.requests_len, queue.locals.len()), (Ok(None), 1, 2));
    let (last, _) = queued(&["DBSIZE", "SET a 1"], false);
    assert_eq!(last, Err(QueueError::Text(AFTER_ALL_SERVERS)));
    let (last, queue) = queued(&["SCRIPT LOAD x", "SET a 1"], false);
    assert_eq!((last, queue.locals[0].runs_first), (Ok(None), true));
    assert_eq!(queued(&["DBSIZE", "SET a 1"], true).0, Ok(None));
}

#[test]
fn the_last_successful_select_counts() {
    let requests = ["SELECT 1", "SET a 1", "SELECT 16", "SELECT 7"];
    let (last, queue) = queued(&requests, false);
    assert_eq!((last, queue.requests_len, queue.locals.len()), (Ok(None), 3, 1));
    assert_eq!(queue.selected_database(b"*3\r\n+OK\r\n+OK\r\n+OK\r\n"), Some(7));
    assert_eq!(queue.selected_database(b"*3\r\n+OK\r\n+OK\r\n-ERR\r\n"), Some(1));
    assert_eq!(queue.selected_database(b"-EXECABORT\r\n"), None);
}

#[test]
fn a_refused_request_aborts_the_transaction() {
    for refused in ["NONSENSE", "GET", "MSET a", "HELLO 3", "SWAPDB 0 1"] {
        let (last, queue) = queued(&["SET a 1", refused, "GET a"], false);
        assert_eq!((last, queue.has_error), (Ok(None), true), "{refused}");
    }
    let not_allowed = Err(QueueError::Text(NOT_ALLOWED));
    assert_eq!(queued(&["SAVE"], true).0, not_allowed);
    assert_eq!(queued(&["SHUTDOWN"], true).0, not_allowed);
    let large = format!("SET a {}", "x".repeat(200));
    assert_eq!(queued(&[&large], false).0, Err(QueueError::Text(TOO_LARGE)));
}

#[test]
fn steps_of_the_proxy_use_the_database_that_is_selected_before_them() {
    let requests = ["SCAN 0", "SELECT 1", "SELECT +2", "SCAN 0", "SELECT 3", "FLUSHDB"];
    let (_, queue) = queued(&requests, false);
    let databases: Vec<_> = queue.locals.iter().map(|step| step.database).collect();
    assert_eq!(databases, [None, Some(1), Some(1), Some(3)]);
}
