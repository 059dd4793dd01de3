//! What the HTTP servers have in common: connections and their limits, access control, the audit log, responses and static files.

pub(crate) mod audit;
pub(crate) mod body;
pub(crate) mod foreign_pages;
mod host_header;
pub(crate) mod hosts;
pub(crate) mod page;
pub(crate) mod reply;
pub(crate) mod security;
pub(crate) mod server;
pub(crate) mod throttle;
