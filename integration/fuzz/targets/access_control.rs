//! Tests parsing files with ACL users, and headers of the PROXY protocol, with random bytes.
//!
//! Properties:
//! * parsing does not panic;
//! * an error in a file names a line that the file has;
//! * the rules that a user keeps for scripts are valid, and have the scope of the user;
//! * a header that is accepted is also recognized on a port that expects none;
//! * the bytes after a header are not read.
#![no_main]

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use acl::{AclPermissions, UserFile};
use libfuzzer_sys::fuzz_target;
use net::proxy_header;

fuzz_target!(|input: &[u8]| {
    check_users(input);
    check_header(input);
});

fn check_users(text: &[u8]) {
    match UserFile::parse(text) {
        Ok(file) => {
            let Some(user) = file.get("a") else { return };
            let kept = AclPermissions::of(&user.rules).expect("valid rules");
            assert_eq!(kept.scope(), user.permissions.scope());
        }
        Err(error) => {
            let number = error.strip_prefix("line ").and_then(|rest| rest.split(':').next());
            let line: usize = number.and_then(|it| it.parse().ok()).expect("a line");
            assert!((1..=text.split(|it| b"\r\n".contains(it)).count()).contains(&line), "{error}");
        }
    }
}

fn check_header(input: &[u8]) {
    let header_length = |bytes: &[u8]| {
        let mut rest = bytes;
        let read =
            pin!(proxy_header::read(&mut rest)).poll(&mut Context::from_waker(Waker::noop()));
        matches!(read, Poll::Ready(Ok(_))).then_some(bytes.len() - rest.len())
    };
    if let Some(length) = header_length(input) {
        assert!(proxy_header::is_header(input));
        assert_eq!(header_length(&input[..length]), Some(length));
        assert_eq!(header_length(&input[..length - 1]), None);
    }
}
