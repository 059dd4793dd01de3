//! Why requests were refused before they were routed, as the metrics distinguish it.

use command::Rejection;

/// Why a request was refused before it was routed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectReason {
    /// The bytes of the client are not a valid request.
    Protocol,
    /// The client sent an HTTP request.
    Http,
    /// The client has not authenticated.
    NoPassword,
    /// The command or its subcommand does not exist.
    UnknownCommand,
    /// The number of arguments or an argument is invalid.
    Arguments,
    /// The keys are in several slots, and the command cannot be split.
    CrossSlot,
    /// The proxy does not support the command.
    Unsupported,
    /// The request follows a MULTI that was refused.
    Transaction,
    /// The client has subscriptions and uses RESP2.
    Subscriber,
    /// The servers have not allowed the request for the ACL user of the client.
    NoPermission,
}

impl RejectReason {
    /// Every reason, in the order of the variants.
    pub const ALL: [Self; 10] = [
        Self::Protocol,
        Self::Http,
        Self::NoPassword,
        Self::UnknownCommand,
        Self::Arguments,
        Self::CrossSlot,
        Self::Unsupported,
        Self::Transaction,
        Self::Subscriber,
        Self::NoPermission,
    ];

    /// A stable label for metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Protocol => "protocol",
            Self::Http => "http",
            Self::NoPassword => "no_password",
            Self::UnknownCommand => "unknown_command",
            Self::Arguments => "arguments",
            Self::CrossSlot => "cross_slot",
            Self::Unsupported => "unsupported",
            Self::Transaction => "transaction",
            Self::Subscriber => "subscriber",
            Self::NoPermission => "no_permission",
        }
    }
}

impl From<&Rejection> for RejectReason {
    fn from(rejection: &Rejection) -> Self {
        match rejection {
            Rejection::Undescribed
            | Rejection::UnknownCommand { .. }
            | Rejection::UnknownSubcommand { .. } => Self::UnknownCommand,
            Rejection::WrongArity { .. }
            | Rejection::NamedSlot { .. }
            | Rejection::Syntax
            | Rejection::GetKeysUnknownCommand
            | Rejection::GetKeysNoKeys
            | Rejection::GetKeysWrongArity
            | Rejection::GetKeysInvalidArguments => Self::Arguments,
            Rejection::CrossSlot
            | Rejection::SortBy
            | Rejection::SortGet
            | Rejection::UncoveredScript => Self::CrossSlot,
            Rejection::ClusterDisabled
            | Rejection::UnknownKeys { .. }
            | Rejection::UnnamedKeys { .. }
            | Rejection::Refused { .. } => Self::Unsupported,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The counters are indexed by the number of the variant.
    #[test]
    fn all_reasons_are_in_the_order_of_the_variants() {
        for (index, reason) in RejectReason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, index);
        }
    }
}
