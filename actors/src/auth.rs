//! Who a client is, and what it may do: passwords, ACL users and their checks.

pub mod accounts;
mod created_users;
pub(crate) mod failed_logins;
pub(crate) mod grants;
pub(crate) mod login;
pub(crate) mod logins;
pub(crate) mod script_user;
pub mod script_user_removal;
pub(crate) mod secret_parameters;
pub mod users;
pub(crate) mod verdict;
