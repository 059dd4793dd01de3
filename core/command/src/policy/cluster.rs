//! The commands with which clients of a Redis Cluster find its nodes.

/// A command that the proxy answers as the only node of a cluster, if the setting `cluster_clients` is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    /// `CLUSTER SLOTS`
    Slots,
    /// `CLUSTER SHARDS`
    Groups,
    /// `CLUSTER NODES`
    Nodes,
    /// `CLUSTER INFO`
    Info,
    /// `CLUSTER MYID`, and `CLUSTER MYSHARDID` with the same id
    MyId,
    /// `CLUSTER KEYSLOT key`
    KeySlot,
    /// `READONLY`, `READWRITE` and `ASKING`, which have no effect
    Mode,
    /// `CLUSTER HELP`: [`crate::CommandTable::answer_help`].
    Help,
}
