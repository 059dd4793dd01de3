//! Executes commands, including those for the connection and the server.

use std::mem;
use std::rc::Rc;

use super::{Kind, Sender, Server};
use crate::store::is_write;
use crate::wire::Reply;

const LOADING: &str = "LOADING Redis is loading the dataset in memory";

impl Server {
    /// Executes a request. `None` if the reply is sent later.
    pub(super) async fn execute(self: &Rc<Self>, conn: u64, request: &[String]) -> Option<Reply> {
        let name = request[0].to_ascii_uppercase();
        let (database, is_asking) = self.begin_request(conn, &name);
        if self.is_loading() && !is_allowed_while_loading(&name) {
            self.queue(conn, "", &[]);
            return Some(Reply::error(LOADING));
        }
        if let Some(queued) = self.queue(conn, &name, request) {
            let refusal = self.redirection(request, is_asking);
            return Some(refusal.inspect(|_| drop(self.queue(conn, "", &[]))).unwrap_or(queued));
        }
        self.delay_role(conn, request).await;
        let is_known = self.knows(&name);
        if is_write(&name) && self.is_replica() {
            return Some(Reply::error("READONLY You can't write against a read only replica."));
        }
        if is_write(&name) && self.lacks_replicas() {
            return Some(Reply::error("NOREPLICAS Not enough good replicas to write."));
        }
        if self.note_acknowledgement(conn) {
            return None;
        }
        if let Some(reply) = self.execute_for_copy(conn, database, request) {
            return Some(reply);
        }
        Some(match name.as_str() {
            "SYNC" => return self.feed(conn),
            "PING" => Reply::Status("PONG".to_owned()),
            "CLUSTER" => self.cluster(request),
            "CLIENT" => self.client(conn, request),
            "ACL" => self.acl(request),
            "CONFIG" => self.configure(request),
            // A Sentinel that never monitors anything.
            "SENTINEL" if request[1] == "MASTERS" => Reply::Array(Some(Vec::new())),
            "AUTH" | "READONLY" | "ASKING" | "SENTINEL" => Reply::ok(),
            "HELLO" if request.len() == 1 && self.kind != Kind::Codis => {
                Reply::Array(Some(Vec::new()))
            }
            "EXEC" => self.execute_queued(conn, database, is_asking),
            "SLAVEOF" | "REPLICAOF" => {
                self.change_role(&request[1], &request[2], Sender::Dashboard)
            }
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
            _ => self
                .redirection(request, is_asking)
                .unwrap_or_else(|| self.execute_in_store(conn, database, request)),
        })
    }

    /// The database of a connection, and whether ASKING counts for this command.
    fn begin_request(&self, conn: u64, name: &str) -> (u16, bool) {
        match self.state.borrow_mut().conns.get_mut(&conn) {
            Some(conn) => {
                // ASKING counts for a whole transaction.
                let stays = name == "MULTI" || (conn.transaction.is_some() && name != "EXEC");
                let is_asking = name == "ASKING" || (conn.is_asking && stays);
                (conn.database, mem::replace(&mut conn.is_asking, is_asking))
            }
            None => (0, false),
        }
    }

    fn execute_in_store(&self, conn: u64, database: u16, request: &[String]) -> Reply {
        let name = request[0].to_ascii_uppercase();
        if name == "UNLINK" {
            let places = request[1..].iter().map(|key| (database, key.clone()));
            places.for_each(|place| self.note_arrival(conn, &place));
        }
        let reply = self.state.borrow_mut().store.execute(database, request);
        reply.unwrap_or_else(|| Reply::error(&format!("ERR unknown command '{name}'")))
    }

    /// Notes a request of a transaction; an empty one for a request that was refused. `None`: it is to be executed.
    fn queue(&self, conn: u64, name: &str, request: &[String]) -> Option<Reply> {
        let mut state = self.state.borrow_mut();
        let transaction = &mut state.conns.get_mut(&conn)?.transaction;
        if name == "MULTI" {
            *transaction = Some(Vec::new());
            return Some(Reply::ok());
        }
        transaction.as_mut().filter(|_| name != "EXEC")?.push(request.to_vec());
        Some(Reply::Status("QUEUED".to_owned()))
    }

    /// `EXEC`, for the requests of clients and the commands that change the role of a server.
    fn execute_queued(self: &Rc<Self>, conn: u64, database: u16, is_asking: bool) -> Reply {
        let mut state = self.state.borrow_mut();
        let queued = state.conns.get_mut(&conn).and_then(|conn| conn.transaction.take());
        let queued = queued.unwrap_or_default();
        drop(state);
        if queued.iter().any(Vec::is_empty) {
            return Reply::error("EXECABORT Transaction discarded because of previous errors.");
        }
        if let Some(refusal) = queued.iter().find_map(|it| self.redirection(it, is_asking)) {
            return refusal;
        }
        let execute = |request: Vec<String>| match request[0].as_str() {
            "SLAVEOF" | "REPLICAOF" => {
                self.change_role(&request[1], &request[2], Sender::Dashboard)
            }
            "CLIENT" => self.client(conn, &request),
            "CONFIG" => self.configure(&request),
            "INFO" => Reply::bulk(&self.info()),
            _ => self.execute_in_store(conn, database, &request),
        };
        Reply::Array(Some(queued.into_iter().map(execute).collect()))
    }

    /// Applies the faults for a request that changes the role.
    async fn delay_role(&self, conn: u64, request: &[String]) {
        {
            let mut state = self.state.borrow_mut();
            let Some(entry) = state.conns.get_mut(&conn) else { return };
            let mut queued = entry.transaction.iter().flatten();
            if !is_role_change(request) && !queued.any(|request| is_role_change(request)) {
                return;
            }
            entry.reply_delay_ms = self.role_reply_delay_ms.take();
        }
        if self.hangs_before_role.take() {
            self.become_frozen(true);
            self.wait_while_frozen().await;
        }
    }

    /// `CONFIG GET`, `SET` and `REWRITE`. Of the settings, only `min-replicas-to-write` can be changed.
    fn configure(&self, request: &[String]) -> Reply {
        let is_limit = |name: &str| matches!(name, "min-slaves-to-write" | "min-replicas-to-write");
        let value = |name: &str| match name {
            "maxmemory" => Some("0".to_owned()),
            "repl-diskless-sync" => Some("yes".to_owned()),
            "repl-diskless-sync-delay" => Some(self.sync_delay.get().to_string()),
            "masterauth" | "masteruser" | "save" => Some(String::new()),
            _ => is_limit(name).then(|| self.state.borrow().replicas_min.to_string()),
        };
        match (request[1].to_ascii_uppercase().as_str(), &request[2..]) {
            ("GET", names) => {
                let pair = |name: &String| Some([Reply::bulk(name), Reply::bulk(&value(name)?)]);
                return Reply::Array(Some(names.iter().filter_map(pair).flatten().collect()));
            }
            ("SET", [name, value]) if is_limit(name) => {
                self.state.borrow_mut().replicas_min = value.parse().unwrap();
            }
            ("REWRITE", []) => self.rewrite_configuration(),
            _ => {}
        }
        Reply::ok()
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
}

fn is_allowed_while_loading(name: &str) -> bool {
    matches!(
        name,
        "INFO" | "CONFIG" | "AUTH" | "SELECT" | "CLIENT" | "COMMAND" | "ACL" | "MULTI" | "EXEC"
    )
}

/// Whether a request is a valid `SLAVEOF`.
fn is_role_change(request: &[String]) -> bool {
    matches!(request, [name, _, port] if matches!(name.as_str(), "SLAVEOF" | "REPLICAOF") && port != "-")
}
