//! What the actors send each other for requests and replies.

pub mod client_error;
pub(crate) mod conn_mode;
pub(crate) mod expected_reply;
pub(crate) mod level;
pub mod reply;
pub(crate) mod request;
pub(crate) mod request_keys;
pub(crate) mod route_batch;
pub mod unit;
