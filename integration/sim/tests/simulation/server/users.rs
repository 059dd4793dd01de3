//! The command `ACL`, for the users as which other servers send keys.

use super::Server;
use crate::dashboards::Defect;
use crate::wire::Reply;

impl Server {
    /// `ACL USERS`, `SETUSER name rule...` and `DELUSER name`.
    pub(super) fn acl(&self, request: &[String]) -> Reply {
        let users = &mut self.state.borrow_mut().users;
        match (request[1].as_str(), &request[2..]) {
            ("USERS", []) => {
                Reply::Array(Some(users.keys().map(|name| Reply::bulk(name)).collect()))
            }
            ("SETUSER", [name, rules @ ..]) => {
                users.insert(name.clone(), rules.iter().any(|rule| rule == "+restore"));
                Reply::ok()
            }
            ("DELUSER", [name]) => Reply::count(users.remove(name).iter().count()),
            _ => panic!("unexpected request: {request:?}"),
        }
    }

    /// Whether a user may send keys. `None`: it does not exist, so its keys arrive as the default user.
    pub(super) fn admits(&self, user: Option<&str>) -> Option<bool> {
        let user = user.filter(|_| !self.has_defect(Defect::UncheckedSource));
        user.map_or(Some(true), |user| self.state.borrow().users.get(user).copied())
    }
}
