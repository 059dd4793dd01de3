//! Messages between the old and the new process, with file descriptors.
//!
//! ```text
//! ┌────────────────┬───────────────┬──────────────────┬─────────────┬───────┐
//! │ length of JSON │ length of data │ descriptors (u32) │ JSON        │ data  │
//! └────────────────┴───────────────┴──────────────────┴─────────────┴───────┘
//!   numbers: 4 bytes, little endian. The descriptors belong to the first byte.
//! ```
//!
//! Both processes run on one machine for the same user, which the caller checks ([`Link::check_peer`]).

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recv, recvmsg, sendmsg, sockopt,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;

use super::format::Format;

/// The most descriptors in one message: five sockets and the lock of the `state_dir`.
const DESCRIPTORS_MAX: usize = 6;

/// The length of the three numbers.
const HEADER_LEN: usize = 12;

/// The longest JSON text: that of a slot table with long host names.
const JSON_LEN_MAX: usize = 64 << 20;

/// A received message.
pub(super) struct Received<M> {
    pub(super) message: M,
    pub(super) data: Bytes,
    pub(super) descriptors: Vec<OwnedFd>,
}

/// One end of the connection.
pub(crate) struct Link(pub(super) UnixStream);

impl Link {
    pub(super) fn from_std(stream: std::os::unix::net::UnixStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        UnixStream::from_std(stream).map(Self)
    }

    /// The id of the process that has connected.
    pub(super) fn peer_pid(&self) -> io::Result<i32> {
        Ok(sockopt::socket_peercred(&self.0)?.pid.as_raw_nonzero().get())
    }

    /// Fails unless the same user or root runs the other process.
    pub(super) fn check_peer(&self) -> anyhow::Result<()> {
        let peer = sockopt::socket_peercred(&self.0).context("identify the other process")?;
        let own = rustix::process::geteuid();
        ensure!(
            peer.uid == own || peer.uid.is_root(),
            "user {} runs the other process, not user {}: both must have the same user",
            peer.uid.as_raw(),
            own.as_raw()
        );
        Ok(())
    }

    /// A second descriptor of this end, to send messages while this one receives.
    pub(super) fn duplicate(&self) -> io::Result<Self> {
        let socket = std::os::unix::net::UnixStream::from(self.0.as_fd().try_clone_to_owned()?);
        UnixStream::from_std(socket).map(Self)
    }

    /// Waits until a message has arrived, or the other process has ended.
    pub(super) async fn ready(&self) {
        // The byte is only peeked, so the message stays complete for `receive`.
        let peek = || Ok(recv(self.0.as_fd(), &mut [0; 1], RecvFlags::PEEK)?);
        let _ = self.0.async_io(Interest::READABLE, peek).await;
    }

    /// Sends a message.
    pub(super) async fn send(
        &mut self,
        message: &impl Serialize,
        data: &[u8],
        descriptors: &[BorrowedFd<'_>],
    ) -> anyhow::Result<()> {
        let json = serde_json::to_vec(message)?;
        let mut header = Vec::with_capacity(HEADER_LEN);
        for len in [json.len(), data.len(), descriptors.len()] {
            header.extend(u32::try_from(len)?.to_le_bytes());
        }
        let sent = self.0.async_io(Interest::WRITABLE, || {
            let mut space =
                [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            if !descriptors.is_empty()
                && !control.push(SendAncillaryMessage::ScmRights(descriptors))
            {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            let flags = SendFlags::NOSIGNAL;
            Ok(sendmsg(self.0.as_fd(), &[IoSlice::new(&header)], &mut control, flags)?)
        });
        ensure!(sent.await? == HEADER_LEN, "a message was sent only in part");
        self.0.write_all(&json).await?;
        self.0.write_all(data).await?;
        Ok(())
    }

    /// Receives a message; `None` when the other process has closed the connection.
    pub(super) async fn receive<M: DeserializeOwned>(
        &mut self,
    ) -> anyhow::Result<Option<Received<M>>> {
        let mut header = [0; HEADER_LEN];
        let mut descriptors = Vec::new();
        let received = self.0.async_io(Interest::READABLE, || {
            let mut space =
                [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let mut parts = [IoSliceMut::new(&mut header)];
            let flags = RecvFlags::CMSG_CLOEXEC;
            let received = recvmsg(self.0.as_fd(), &mut parts, &mut control, flags)?;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(rights) = message {
                    descriptors.extend(rights);
                }
            }
            Ok(received.bytes)
        });
        match received.await {
            Ok(HEADER_LEN) => {}
            Ok(0) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Ok(None),
            Ok(_) => bail!("a message arrived only in part"),
            Err(error) => return Err(error.into()),
        }
        let (numbers, _) = header.as_chunks();
        let mut numbers = numbers
            .iter()
            .map(|number| usize::try_from(u32::from_le_bytes(*number)).unwrap_or(usize::MAX));
        let json_len = numbers.next().unwrap_or(0);
        let data_len = numbers.next().unwrap_or(0);
        ensure!(json_len <= JSON_LEN_MAX, "a message is too long: {json_len} bytes");
        // The kernel drops the descriptors that exceed the limit of open files, so fewer arrive
        // than the header says.
        ensure!(numbers.next() == Some(descriptors.len()), "the limit of open files is reached");
        let json = self.read(json_len).await?;
        let data = self.read(data_len).await?.into();
        Format::check(&json)?;
        Ok(Some(Received { message: serde_json::from_slice(&json)?, data, descriptors }))
    }

    /// Discards everything until the other process has ended.
    pub(super) async fn closed(&mut self) {
        let _ = tokio::io::copy(&mut self.0, &mut tokio::io::sink()).await;
    }

    /// Reads bytes. Memory is only used for those that have arrived.
    async fn read(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&mut self.0).take(len as u64).read_to_end(&mut bytes).await?;
        if bytes.len() < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn messages_arrive_with_their_data_and_descriptors() {
        actix_rt::System::new().block_on(async {
            let (one, other) = UnixStream::pair().unwrap();
            let (mut one, mut other) = (Link(one), Link(other));
            one.check_peer().unwrap();
            let (mut reader, writer) = io::pipe().unwrap();
            let data = vec![7; 1 << 20];
            let sending = async {
                one.send(&"first", &data, &[writer.as_fd()]).await.unwrap();
                one.send(&"second", b"", &[]).await.unwrap();
                drop((one, writer));
            };
            let receiving = async {
                let first = other.receive::<String>().await.unwrap().unwrap();
                assert_eq!((first.message.as_str(), first.data.len()), ("first", 1 << 20));
                let mut writer = std::fs::File::from(first.descriptors.into_iter().next().unwrap());
                writer.write_all(b"x").unwrap();
                let second = other.receive::<String>().await.unwrap().unwrap();
                assert_eq!((second.message.as_str(), second.descriptors.len()), ("second", 0));
                assert!(other.receive::<String>().await.unwrap().is_none());
                other.closed().await;
            };
            tokio::join!(sending, receiving);
            let mut text = String::new();
            reader.read_to_string(&mut text).unwrap();
            assert_eq!(text, "x");
        });
    }
}
