//! Who a client is, and what it may do: passwords, ACL users and their checks.

pub(crate) mod grants;
pub(crate) mod login;
pub(crate) mod logins;
pub(crate) mod script_user;
pub mod script_user_removal;
pub(crate) mod secret_parameters;
pub(crate) mod verdict;
