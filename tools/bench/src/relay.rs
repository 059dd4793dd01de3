//! Forwards connections, and adds at least 1 ms to each round trip.
//!
//! Bounds: [`PIECES_MAX`] per direction. The threads end with their connection, or with the program.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use tokio::time::Instant;

const ONE_WAY: Duration = Duration::from_micros(500);
const PIECES_MAX: usize = 1024;

/// Returns the address that leads to a server.
pub(crate) fn start(server: SocketAddr) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let addr = listener.local_addr()?;
    thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            // After an error, the client finds its connection closed.
            let _ = TcpStream::connect(server)
                .and_then(|far| forward(&near, &far).and(forward(&far, &near)));
        }
    });
    Ok(addr)
}

fn forward(from: &TcpStream, to: &TcpStream) -> io::Result<()> {
    let (mut from, mut to, (sender, pieces)) =
        (from.try_clone()?, to.try_clone()?, sync_channel(PIECES_MAX));
    to.set_nodelay(true)?;
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer)
            && sender
                .send((Instant::now() + ONE_WAY, buffer.get(..len).unwrap_or_default().to_vec()))
                .is_ok()
        {}
    });
    thread::spawn(move || {
        for (arrival, bytes) in pieces {
            #[expect(clippy::disallowed_methods, reason = "the delay is the purpose")]
            thread::sleep(arrival - Instant::now());
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Both)
    });
    Ok(())
}
