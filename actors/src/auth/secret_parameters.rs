//! The parameters of CONFIG GET and CONFIG SET that contain passwords.
//!
//! `requirepass` is the password of the proxy. No server may receive it, and no client may receive the
//! `requirepass` of a server. The other passwords belong to the servers. Pure.

use command::{Args, glob_matches};

const PASSWORD: &[u8] = b"requirepass";

/// The passwords of the servers, with which a client could connect to the servers directly.
const SERVER_SECRETS: [&[u8]; 4] =
    [b"masterauth", b"primaryauth", b"tls-key-file-pass", b"tls-client-key-file-pass"];

/// A name as a server reads it: up to the first NUL byte, in any case.
fn normalized(name: &[u8]) -> Vec<u8> {
    name.iter().take_while(|byte| **byte != 0).map(u8::to_ascii_lowercase).collect()
}

/// Whether a parameter is `requirepass`.
pub(crate) fn is_password(name: &[u8]) -> bool {
    normalized(name) == PASSWORD
}

/// Whether a parameter contains any password.
pub(crate) fn is_secret(name: &[u8]) -> bool {
    is_password(name) || SERVER_SECRETS.contains(&&normalized(name)[..])
}

/// Whether a CONFIG SET changes `requirepass`.
pub(crate) fn sets_password(args: &Args<'_>) -> bool {
    args.iter().skip(2).step_by(2).any(is_password)
}

/// Whether the reply to a CONFIG GET may contain a password.
pub(crate) fn may_get_secret(args: &Args<'_>) -> bool {
    args.iter().skip(2).map(normalized).any(|pattern| {
        // `[` begins a class of characters, within which servers ignore the case, too. Putting the
        // pattern in lower case may change what such a class matches, so any pattern with one
        // counts.
        SERVER_SECRETS.iter().chain([&PASSWORD]).any(|name| glob_matches(&pattern, name))
            || pattern.contains(&b'[')
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_compared_as_on_a_server() {
        for name in ["requirepass", "RequirePass", "requirepass\0", "REQUIREPASS\0x"] {
            assert!(is_password(name.as_bytes()) && is_secret(name.as_bytes()), "{name}");
        }
        assert!(is_secret(b"MasterAuth\0") && !is_password(b"masterauth"));
        for name in ["", "require", "requirepass ", "\0requirepass", "masteruser"] {
            assert!(!is_secret(name.as_bytes()), "{name}");
        }
    }
}
