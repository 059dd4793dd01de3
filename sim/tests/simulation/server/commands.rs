//! Executes commands, including those for the connection and the server.

use std::mem;
use std::rc::Rc;

use super::{Kind, Server};
use crate::store::is_write;
use crate::wire::Reply;

impl Server {
    /// Executes a request. `None` if the reply is sent later.
    pub(super) async fn execute(self: &Rc<Self>, conn: u64, request: &[String]) -> Option<Reply> {
        let name = request[0].to_ascii_uppercase();
        let (database, is_asking) = match self.state.borrow_mut().conns.get_mut(&conn) {
            Some(conn) => (conn.database, mem::replace(&mut conn.is_asking, name == "ASKING")),
            None => (0, false),
        };
        if let Some(queued) = self.queue(conn, &name, request) {
            return Some(queued);
        }
        if name == "EXEC" && self.hangs_in_exec.take() {
            self.become_frozen(true);
            self.wait_while_frozen().await;
        }
        let is_known = self.knows(&name);
        if is_write(&name) && self.is_replica() {
            return Some(Reply::error("READONLY You can't write against a read only replica."));
        }
        if is_write(&name) && self.lacks_replicas() {
            return Some(Reply::error("NOREPLICAS Not enough good replicas to write."));
        }
        Some(match name.as_str() {
            "PING" => Reply::Status("PONG".to_owned()),
            "AUTH" | "READONLY" | "ASKING" => Reply::ok(),
            "CLUSTER" => self.cluster(request),
            "CLIENT" => self.client(conn, request),
            "ACL" => self.acl(request),
            "CONFIG" => self.configure(request),
            // A Sentinel that never monitors anything.
            "SENTINEL" if request[1] == "MASTERS" => Reply::Array(Some(Vec::new())),
            "SENTINEL" => Reply::ok(),
            "EXEC" => self.execute_queued(conn),
            "SLAVEOF" => self.follow(&request[1], &request[2]),
            "SELECT" => {
                if let Some(entry) = self.state.borrow_mut().conns.get_mut(&conn) {
                    entry.database = request[1].parse().unwrap();
                }
                Reply::ok()
            }
            "INFO" if self.hides_info.get() && self.is_of_proxy(conn) => {
                Reply::error("NOPERM no permissions")
            }
            "INFO" => Reply::bulk(&self.info()),
            "COMMAND" => Reply::Array(Some(request[2..].iter().map(|n| self.about(n)).collect())),
            "MIGRATE" => self.migrate(conn, database, request).await,
            "PUBLISH" => Reply::count(0),
            "WAIT" => {
                self.wait_for_replica(conn, request);
                return None;
            }
            "SLOTSMGRTTAGONE" if is_known => self.migrate_tag(database, request).await,
            "SLOTSMGRT-EXEC-WRAPPER" if is_known => self.execute_here(database, request),
            "SLOTSMGRTTAGSLOT-ASYNC" if is_known => {
                self.migrate_slot(conn, database, request);
                return None;
            }
            _ => {
                if let Some(error) = self.redirection(request, is_asking) {
                    return Some(error);
                }
                if name == "UNLINK" {
                    let places = request[1..].iter().map(|key| (database, key.clone()));
                    places.for_each(|place| self.note_arrival(conn, &place));
                }
                let reply = self.state.borrow_mut().store.execute(database, request);
                reply.unwrap_or_else(|| Reply::error(&format!("ERR unknown command '{name}'")))
            }
        })
    }

    fn knows(&self, name: &str) -> bool {
        !name.starts_with("SLOTS") || self.kind == Kind::Codis
    }

    /// An entry of COMMAND INFO. The proxy only uses the name, and whether the command exists.
    fn about(&self, name: &str) -> Reply {
        if !self.knows(&name.to_ascii_uppercase()) {
            return Reply::Array(None);
        }
        let numbers = [-1, 0, 0, 0].map(Reply::Integer);
        let [arity, first, last, step] = numbers;
        let flags = Reply::Array(Some(Vec::new()));
        Reply::Array(Some(vec![
            Reply::bulk(&name.to_ascii_lowercase()),
            arity,
            flags,
            first,
            last,
            step,
        ]))
    }

    fn info(&self) -> String {
        let version = if self.kind == Kind::Codis { "3.2.11" } else { "7.0.15" };
        format!(
            "# Server\r\nredis_version:{version}\r\nrun_id:{:040}\r\n\
             # Replication\r\n{}\
             # Persistence\r\nloading:0\r\n# Keyspace\r\n{}",
            self.index,
            self.replication_info(),
            self.look(|store| store.info())
        )
    }
}
