//! Lets a test play one of the two processes of a hot restart.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixStream};

use serde_json::Value;

use crate::wait::DEADLINE;

/// The connection to the other process. Descriptors that arrive are closed.
#[derive(Debug)]
pub struct Link(pub UnixStream);

/// Where the proxy with this address for clients waits for a new process.
#[must_use]
pub fn socket_addr(listen: SocketAddr) -> UnixAddr {
    UnixAddr::from_abstract_name(format!("keyway-replace:{listen}")).expect("a short name")
}

impl Link {
    /// Connects to the proxy with this address for clients.
    #[must_use]
    pub fn connect(listen: SocketAddr) -> Self {
        let stream = UnixStream::connect_addr(&socket_addr(listen)).expect("the proxy listens");
        stream.set_read_timeout(Some(DEADLINE)).expect("a timeout");
        Self(stream)
    }

    /// Sends a message without data.
    pub fn send(&mut self, json: &str) {
        let len = u32::try_from(json.len()).expect("a short message").to_le_bytes();
        self.0.write_all(&[&len[..], &[0; 8], json.as_bytes()].concat()).expect("send");
    }

    /// A message with its data; `None` at the end.
    pub fn receive(&mut self) -> Option<(Value, Vec<u8>)> {
        let mut header = [[0; 4]; 3];
        self.0.read_exact(header.as_flattened_mut()).ok()?;
        let [json, data] = [header[0], header[1]].map(|len| {
            let mut bytes = vec![0; u32::from_le_bytes(len) as usize];
            self.0.read_exact(&mut bytes).expect("a whole message");
            bytes
        });
        Some((serde_json::from_slice(&json).expect("JSON"), data))
    }
}
