//! What clients subscribe to.

use bytes::Bytes;
use command::TopicKind;

/// Something to which clients can subscribe.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Topic {
    pub(crate) kind: TopicKind,
    pub(crate) name: Bytes,
}

impl Topic {
    /// A topic with a copy of its name.
    pub(crate) fn new(kind: TopicKind, name: &[u8]) -> Self {
        Self { kind, name: Bytes::copy_from_slice(name) }
    }
}
