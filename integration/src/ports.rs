//! Ports that belong to one test.
//!
//! A test process claims a block of ports by listening on its first one until the process ends. So no other test gets the port
//! of a server that has not started yet or was killed, even if several runs share the machine.
//!
//! The blocks are below the range that Linux uses for outgoing connections (32768 and above), which could take a port, too.

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

const PORT_FIRST: u16 = 20_000;
const BLOCKS: u16 = 600;
const PORTS_PER_BLOCK: u16 = 20;

/// The blocks of one owner.
struct PortBlocks {
    claims: Vec<TcpListener>,
    unused: Range<u16>,
}

impl PortBlocks {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: 0..0 }
    }

    fn take(&mut self) -> u16 {
        loop {
            // Other programs know nothing of the blocks.
            let is_free = |port: &u16| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err();
            match self.unused.find(is_free) {
                Some(port) => return port,
                None => self.claim(),
            }
        }
    }

    fn claim(&mut self) {
        // Tests that follow each other begin with different blocks.
        let skipped = std::process::id() as usize % usize::from(BLOCKS);
        for block in (0..BLOCKS).cycle().skip(skipped).take(BLOCKS.into()) {
            let first = PORT_FIRST + block * PORTS_PER_BLOCK;
            if let Ok(claim) = TcpListener::bind((Ipv4Addr::LOCALHOST, first)) {
                self.claims.push(claim);
                self.unused = first + 1..first + PORTS_PER_BLOCK;
                return;
            }
        }
        panic!("all {BLOCKS} blocks of ports from {PORT_FIRST} on are taken");
    }
}

/// Returns a free port of 127.0.0.1, which no other call in any running test returns.
///
/// # Panics
/// When all of them are taken.
#[must_use]
pub fn free_port() -> u16 {
    static OWN: Mutex<PortBlocks> = Mutex::new(PortBlocks::new());
    OWN.lock().unwrap_or_else(PoisonError::into_inner).take()
}

#[cfg(test)]
mod tests;
