//! An encrypted connection that behaves like a plain one.
//!
//! Writers of plain sockets never flush, and send a request again unless it was reported as written. So if a
//! socket does not take all records of a write, all bytes but the last one are reported as written: the peer
//! may have executed every request that ends before that byte, and such a request must not be sent twice. The
//! writer then offers that byte again, which is reported when the last record is sent.
//!
//! Bounds: one write of 64 KB, one read of [`READ_BYTES`] and one record.

use std::future::poll_fn;
use std::io::{self, BufRead as _, IoSlice, Write};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::pki_types::CertificateDer;
use rustls::{Connection, Error};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes of one read. They are on the stack.
const READ_BYTES: usize = 18 * 1024;

/// The types of the records with which a peer may begin.
const ALERT: u8 = 0x15;
const HANDSHAKE: u8 = 0x16;

/// Whether the first bytes of a client begin a handshake.
#[must_use]
pub fn is_handshake(bytes: &[u8]) -> bool {
    // 3 is the major version in the records of every TLS version.
    bytes.starts_with(&[HANDSHAKE, 3])
}

/// The peer does not use TLS.
#[derive(Debug, Error)]
#[error("the peer has sent plain text instead of TLS")]
pub struct PlainText;

impl PlainText {
    pub(super) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(|cause| cause.is::<Self>())
    }
}

/// A TLS connection over `io` that behaves like a plain socket: its writers need not flush.
#[derive(Debug)]
pub(crate) struct TlsStream<T> {
    pub(crate) io: T,
    tls: Connection,
    /// Encrypted bytes for which the last reader had no room.
    unread: Vec<u8>,
    /// The error of a record, until the reader has taken the bytes of all earlier records.
    read_error: Option<io::Error>,
    /// The last byte of the last write has not been reported.
    owes_byte: bool,
}

impl<T> TlsStream<T> {
    pub(super) fn new(io: T, tls: Connection) -> Self {
        Self { io, tls, unread: Vec::new(), read_error: None, owes_byte: false }
    }

    /// Continues with another form of the same socket.
    pub(crate) fn map<U>(
        self,
        change: impl FnOnce(T) -> io::Result<U>,
    ) -> io::Result<TlsStream<U>> {
        Ok(TlsStream {
            io: change(self.io)?,
            tls: self.tls,
            unread: self.unread,
            read_error: self.read_error,
            owes_byte: self.owes_byte,
        })
    }

    pub(super) fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.tls.peer_certificates()?.first()
    }

    /// Moves decrypted bytes to the buffer. Returns false if the peer has ended its side.
    fn take_plain(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        while buffer.remaining() > 0 {
            let mut reader = self.tls.reader();
            match reader.fill_buf() {
                Ok([]) => return false,
                Ok(chunk) => {
                    let count = chunk.len().min(buffer.remaining());
                    buffer.put_slice(chunk.get(..count).unwrap_or_default());
                    reader.consume(count);
                }
                Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
            }
        }
        true
    }

    /// Passes some of the bytes to rustls, and removes them.
    fn decrypt_some(&mut self, bytes: &mut &[u8]) -> io::Result<()> {
        if self.tls.read_tls(bytes)? == 0 {
            // The remaining bytes follow the end of the connection.
            *bytes = &[];
        }
        self.tls.process_new_packets().map(drop).map_err(failure)
    }

    /// Decrypts bytes into the buffer, and keeps those that do not fit.
    ///
    /// An invalid record does not discard the valid ones before it. Redis 8 sends one after a complete
    /// snapshot: a child process writes the snapshot, and the parent then closes with its outdated TLS state.
    fn decrypt(&mut self, mut bytes: &[u8], buffer: &mut ReadBuf<'_>) {
        while !bytes.is_empty() && buffer.remaining() > 0 {
            if let Err(error) = self.decrypt_some(&mut bytes) {
                self.read_error = Some(error);
                return;
            }
            self.take_plain(buffer);
        }
        self.unread = bytes.to_vec();
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> TlsStream<T> {
    pub(super) async fn handshake(&mut self) -> io::Result<()> {
        let mut is_first = true;
        while self.tls.is_handshaking() {
            poll_fn(|cx| self.poll_send(cx)).await?;
            let mut bytes = Vec::with_capacity(4096);
            let read = tokio::io::AsyncReadExt::read_buf(&mut self.io, &mut bytes).await;
            match (bytes.first(), std::mem::take(&mut is_first)) {
                (None, is_first) => {
                    let kind = if is_first {
                        io::ErrorKind::NotConnected
                    } else {
                        io::ErrorKind::ConnectionAborted
                    };
                    let cause = read.err().map_or_else(String::new, |error| format!(": {error}"));
                    return Err(io::Error::new(
                        kind,
                        format!("the peer has ended the TLS handshake{cause}"),
                    ));
                }
                (Some(&(ALERT | HANDSHAKE)), _) | (_, false) => {}
                (Some(_), true) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, PlainText));
                }
            }
            let mut rest = &bytes[..];
            while !rest.is_empty() && self.tls.is_handshaking() {
                if let Err(error) = self.decrypt_some(&mut rest) {
                    // Send the alert, which tells the peer the reason.
                    let _ = poll_fn(|cx| Poll::Ready(self.poll_send(cx))).await;
                    return Err(error);
                }
            }
            self.unread = rest.to_vec();
        }
        poll_fn(|cx| self.poll_send(cx)).await
    }

    /// Sends all records.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Writer { io: &mut self.io, cx }) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Poll::Pending,
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for TlsStream<T> {
    /// Many peers close a connection without an alert. That is an ordinary end, because requests and replies have their lengths.
    #[inline(never)]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let room = buffer.remaining();
        while this.take_plain(buffer) && buffer.remaining() > 0 {
            if !this.unread.is_empty() {
                let unread = std::mem::take(&mut this.unread);
                this.decrypt(&unread, buffer);
                continue;
            }
            // Some bytes are decrypted. They are returned now, because a pending read would hide
            // them.
            if buffer.remaining() < room {
                break;
            }
            if let Some(error) = this.read_error.take() {
                return Poll::Ready(Err(error));
            }
            let mut space = [MaybeUninit::uninit(); READ_BYTES];
            let mut encrypted = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut this.io).poll_read(cx, &mut encrypted))?;
            if encrypted.filled().is_empty() {
                break;
            }
            this.decrypt(encrypted.filled(), buffer);
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<T> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    #[inline(never)]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if pieces.iter().all(|piece| piece.is_empty()) {
            return Poll::Ready(Ok(0));
        }
        ready!(this.poll_send(cx))?;
        if std::mem::take(&mut this.owes_byte) {
            return Poll::Ready(Ok(1));
        }
        let count = this.tls.writer().write_vectored(pieces)?;
        let sent = this.poll_send(cx);
        this.owes_byte = count > 0 && !matches!(sent, Poll::Ready(Ok(())));
        // After an error, too, some records may be on their way. The next write gets the error again.
        if this.owes_byte && count > 1 {
            Poll::Ready(Ok(count - 1))
        } else {
            sent.map_ok(|()| count)
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_send(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.tls.send_close_notify();
        // Without room for the alert, the end of the connection has to be sufficient.
        let _ = this.poll_send(cx);
        Pin::new(&mut this.io).poll_shutdown(cx)
    }
}

/// Lets rustls write to a socket of tokio.
struct Writer<'a, 'c, T> {
    io: &'a mut T,
    cx: &'a mut Context<'c>,
}

impl<T: AsyncWrite + Unpin> Write for Writer<'_, '_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(bytes)])
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let io = Pin::new(&mut *self.io);
        let written = match pieces {
            // `send` is cheaper than `writev`.
            [only] => io.poll_write(self.cx, only),
            _ => io.poll_write_vectored(self.cx, pieces),
        };
        match written {
            Poll::Ready(result) => result,
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) fn failure(error: Error) -> io::Error {
    let text = match error {
        Error::General(text) => text,
        Error::AlertReceived(rustls::AlertDescription::HandshakeFailure) => {
            "the peer has refused the handshake: it needs a certificate, or has no common cipher \
             or curve. Enable TLS 1.3 there"
                .to_owned()
        }
        Error::AlertReceived(alert) => {
            format!("the peer has refused the connection with the alert {alert:?}")
        }
        error => error.to_string(),
    };
    io::Error::new(io::ErrorKind::InvalidData, format!("TLS: {text}"))
}

#[cfg(test)]
mod tests;
