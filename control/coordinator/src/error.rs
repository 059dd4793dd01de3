//! The errors of coordinators, by what the caller can do about them.

use std::time::Duration;

use thiserror::Error;

use crate::NodePath;

/// Why a call to a coordinator failed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CoordinatorError {
    /// The text is not a valid path.
    #[error("`{text}` is not a valid path: {why}")]
    Path {
        /// The text.
        text: String,
        /// The rule that the text violates.
        why: &'static str,
    },
    /// The node, or the parent of a node to create, does not exist.
    #[error("node `{path}` does not exist")]
    NoNode {
        /// The node.
        path: NodePath,
    },
    /// The node already exists.
    #[error("node `{path}` already exists")]
    NodeExists {
        /// The node.
        path: NodePath,
    },
    /// Another client has changed the node since it was read: read it again.
    #[error("another client has changed node `{path}` since it was read")]
    StaleVersion {
        /// The node.
        path: NodePath,
    },
    /// The node has children, so it cannot be deleted.
    #[error("node `{path}` has children: delete them first")]
    NotEmpty {
        /// The node.
        path: NodePath,
    },
    /// The node belongs to a session, so it cannot have children.
    #[error("node `{path}` cannot have children, because it belongs to a session")]
    NoChildren {
        /// The parent.
        path: NodePath,
    },
    /// The node's access list or the coordinator's rules forbid the call.
    #[error("no permission for node `{path}`; check the coordinator's user and password")]
    Denied {
        /// The node.
        path: NodePath,
    },
    /// The data is larger than the limit.
    #[error("{bytes} bytes are too large for node `{path}`: the limit is 1000000")]
    TooLarge {
        /// The node.
        path: NodePath,
        /// The size of the data.
        bytes: usize,
    },
    /// No answer in time. A change may have been made.
    #[error(
        "no answer from the coordinator within {after:?} to {action} node `{path}`; a change may \
         have been made, read the node again"
    )]
    Deadline {
        /// The operation.
        action: &'static str,
        /// The node.
        path: NodePath,
        /// The time limit.
        after: Duration,
    },
    /// The connection was lost. A change may have been made.
    #[error(
        "lost the connection to the coordinator while asking to {action} node `{path}` ({cause}); \
         a change may have been made, read the node again"
    )]
    Interrupted {
        /// The operation.
        action: &'static str,
        /// The node.
        path: NodePath,
        /// The error of the connection.
        cause: String,
    },
    /// The session is over: connect again, and create its nodes again.
    #[error("the session with the coordinator is over, connect again")]
    SessionOver,
    /// The coordinator is not reachable.
    #[error("cannot connect to the coordinator at `{at}`: {cause}")]
    Unreachable {
        /// Its addresses or its directory.
        at: String,
        /// Why the connection has failed.
        cause: String,
    },
    /// The coordinator refuses the user or the password.
    #[error("the coordinator at `{at}` refuses the user or the password")]
    Refused {
        /// Its addresses.
        at: String,
    },
    /// The coordinator returned an unexpected answer, or its files are damaged.
    #[error("the coordinator failed: {cause}")]
    Broken {
        /// The details.
        cause: String,
    },
    /// A newer version wrote the data.
    #[error(
        "{what} has format {format}, and this version of Keyway only reads formats up to {known}: \
         use the newer version that wrote it"
    )]
    Newer {
        /// The file or the nodes.
        what: String,
        /// Its format.
        format: u64,
        /// The newest format of this version.
        known: u64,
    },
    /// The store only has an old copy of the product.
    #[error("the product has moved to {place}: start with that coordinator")]
    Moved {
        /// Where the product is now.
        place: String,
    },
    /// The data of the node is invalid.
    #[error("node `{path}` does not hold {expected}: {cause}")]
    Value {
        /// The node.
        path: NodePath,
        /// The expected type.
        expected: &'static str,
        /// Why the data is invalid.
        cause: String,
    },
}

impl CoordinatorError {
    /// Whether the coordinator has sent this error, so it is reachable.
    pub(crate) fn is_answer(&self) -> bool {
        match self {
            Self::NoNode { .. }
            | Self::NodeExists { .. }
            | Self::StaleVersion { .. }
            | Self::NotEmpty { .. }
            | Self::NoChildren { .. }
            | Self::Denied { .. } => true,
            Self::Path { .. }
            | Self::TooLarge { .. }
            | Self::Deadline { .. }
            | Self::Interrupted { .. }
            | Self::SessionOver
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Broken { .. }
            | Self::Moved { .. }
            | Self::Newer { .. }
            | Self::Value { .. } => false,
        }
    }

    /// Whether the same call may succeed later in the same session.
    #[must_use]
    pub fn is_passing(&self) -> bool {
        matches!(self, Self::Deadline { .. } | Self::Interrupted { .. } | Self::Broken { .. })
    }
}
