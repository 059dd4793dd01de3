//! The command `CLIENT`.

use super::{Cut, Server, Work};
use crate::dashboards::Defect;
use crate::wire::Reply;

impl Server {
    /// `CLIENT GETNAME`, `SETNAME name`, `LIST`, `KILL addr`, `KILL TYPE slave` and `KILL TYPE normal`.
    pub(super) fn client(&self, conn: u64, request: &[String]) -> Reply {
        let order = request[1].to_ascii_uppercase();
        match (order.as_str(), &request[2..]) {
            ("GETNAME", []) => {
                let name = self.state.borrow().conns.get(&conn).map(|conn| conn.name.clone());
                Reply::Bulk(name.filter(|name| !name.is_empty()))
            }
            ("SETNAME", [name]) => {
                if let Some(conn) = self.state.borrow_mut().conns.get_mut(&conn) {
                    conn.name.clone_from(name);
                }
                Reply::ok()
            }
            ("LIST", []) => {
                let state = self.state.borrow();
                let line = |(id, conn): (&u64, &super::Conn)| {
                    format!("id={id} addr={} name={} db={}\n", addr(*id), conn.name, conn.database)
                };
                Reply::bulk(&state.conns.iter().map(line).collect::<String>())
            }
            ("KILL", [killed]) => {
                let found =
                    self.state.borrow().conns.keys().copied().find(|id| addr(*id) == *killed);
                let Some(id) = found else {
                    return Reply::error("ERR No such client");
                };
                self.kill(id);
                Reply::ok()
            }
            ("KILL", [_, kind]) if kind == "slave" => {
                if !self.has_defect(Defect::IgnoredParking) {
                    self.end_stream();
                }
                Reply::ok()
            }
            ("KILL", [_, _]) => {
                let all: Vec<_> = self.state.borrow().conns.keys().copied().collect();
                all.into_iter().filter(|id| *id != conn).for_each(|id| self.kill(id));
                Reply::ok()
            }
            _ => Reply::ok(),
        }
    }

    /// Closes a connection. Its requests that have not been executed are discarded.
    fn kill(&self, id: u64) {
        self.cut(id, Cut::BeforeExecution);
        let is_of_killed = |work: &Work| matches!(work, Work::Request { conn, .. } if *conn == id);
        self.state.borrow_mut().cycle.retain(|work| !is_of_killed(work));
    }
}

fn addr(conn: u64) -> String {
    format!("10.2.0.1:{conn}")
}
