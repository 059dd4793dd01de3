//! The error of a request to a proxy or a dashboard. Commands may only repeat a change that was refused.

use admin_api::client::ApiError;
use thiserror::Error;

/// Why a request to a proxy or a dashboard has failed. Each variant has the text for the operator.
#[derive(Debug, Error)]
pub(crate) enum RequestError {
    /// The server has answered, and has changed nothing.
    #[error("{0}")]
    Refused(String),
    /// The server has changed nothing, but would accept the request with a confirmation.
    #[error("{0}")]
    Unconfirmed(String),
    /// The server has changed nothing, but the request can succeed when another operation has
    /// ended.
    #[error("{0}")]
    Busy(String),
    /// The dashboard has changed nothing, because the login is missing or wrong.
    #[error("{0}")]
    Unauthorized(String),
    /// The dashboard has changed nothing, because its version is older than the order.
    #[error("{0}")]
    UnknownOrder(String),
    /// The request was not sent, or only reads.
    #[error("{0}")]
    Failed(String),
    /// A change may have happened, in whole or in part.
    #[error("{0}. The command may have had an effect: check the state before you repeat it")]
    Unknown(String),
}

impl RequestError {
    pub(crate) fn new(error: &ApiError, text: String, is_change: bool) -> Self {
        match error {
            _ if error.is_refusal() => Self::Refused(text),
            ApiError::Unfinished(_) => Self::Unknown(text),
            ApiError::Http(error) if !error.may_have_arrived() => Self::Failed(text),
            _ if is_change => Self::Unknown(text),
            _ => Self::Failed(text),
        }
    }

    /// The text of an error, if it is a refusal.
    pub(crate) fn refusal_of(error: &anyhow::Error) -> Option<String> {
        match error.downcast_ref()? {
            Self::Refused(_)
            | Self::Unconfirmed(_)
            | Self::Busy(_)
            | Self::Unauthorized(_)
            | Self::UnknownOrder(_) => Some(format!("{error:#}")),
            Self::Failed(_) | Self::Unknown(_) => None,
        }
    }

    /// Whether an error says that the dashboard is too old for the order.
    pub(crate) fn is_unknown_order(error: &anyhow::Error) -> bool {
        matches!(error.downcast_ref(), Some(Self::UnknownOrder(_)))
    }
}

#[cfg(test)]
mod tests {
    use admin_api::http::HttpError;

    use super::*;

    #[test]
    fn only_a_change_without_an_answer_has_an_unknown_outcome() {
        let cut = ApiError::Http(HttpError::Response(String::new()));
        for (error, is_change, expected) in [
            (ApiError::Refused(String::new()), true, (true, false)),
            (ApiError::Http(HttpError::Connect(String::new())), true, (false, false)),
            (ApiError::Unfinished(String::new()), true, (false, true)),
            (ApiError::Status(504), true, (false, true)),
            (cut.clone(), true, (false, true)),
            (cut, false, (false, false)),
        ] {
            let error = RequestError::new(&error, String::new(), is_change).into();
            assert_eq!(
                (
                    RequestError::refusal_of(&error).is_some(),
                    error.to_string().contains("may have")
                ),
                expected
            );
        }
    }
}
