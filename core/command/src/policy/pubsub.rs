//! The commands for publishing and subscribing.

/// What a client can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TopicKind {
    /// A channel.
    Channel,
    /// A pattern for channels.
    Pattern,
    /// A shard channel (since Redis 7.0): in a cluster, it belongs to the slot of its name.
    SlotChannel,
}

impl TopicKind {
    /// The command that subscribes to topics of this kind, in lower case.
    #[must_use]
    pub const fn subscribe(self) -> &'static str {
        match self {
            Self::Channel => "subscribe",
            Self::Pattern => "psubscribe",
            Self::SlotChannel => "ssubscribe",
        }
    }

    /// The command that ends subscriptions of this kind, in lower case.
    #[must_use]
    pub const fn unsubscribe(self) -> &'static str {
        match self {
            Self::Channel => "unsubscribe",
            Self::Pattern => "punsubscribe",
            Self::SlotChannel => "sunsubscribe",
        }
    }
}

/// The commands of a subscriber, and those about subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PubSubCommand {
    /// `SUBSCRIBE`, `PSUBSCRIBE`, `SSUBSCRIBE`
    Subscribe(TopicKind),
    /// `UNSUBSCRIBE`, `PUNSUBSCRIBE`, `SUNSUBSCRIBE`
    Unsubscribe(TopicKind),
    /// `PUBSUB CHANNELS [pattern]`, `PUBSUB SHARDCHANNELS [pattern]`
    List(TopicKind),
    /// `PUBSUB NUMSUB [channel...]`, `PUBSUB SHARDNUMSUB [channel...]`
    CountClients(TopicKind),
    /// `PUBSUB NUMPAT`
    CountPatterns,
    /// `PUBSUB HELP`: [`crate::CommandTable::answer_help`].
    Help,
}
