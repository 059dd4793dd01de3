//! WATCH: the server watches the keys, on the connection that the transaction will use.

use std::rc::Rc;

use bytes::Bytes;
use net::client::within;

use crate::message::client_error::RequestFailure;
use crate::servers::{DedicatedConn, Recall, RequestKeys, Servers, failed};
use crate::session::commands::dedicated::{open, reserve, serves, with_keys};
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;
use crate::session::transaction::{Watched, WatchedKeys};

pub(in crate::session::commands) fn watch(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    if call.client.transaction.is_open() {
        return reply.error("ERR WATCH inside MULTI is not allowed");
    }
    let servers = call.servers();
    let format = call.format;
    let keys: RequestKeys = call.args.iter().skip(1).collect();
    let watched = WatchedKeys::clone(&call.client.watched);
    call.defer(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        let mut reply = ReplyWriter::new(&mut encoded, format);
        match add_watched(&servers, &watched, keys).await {
            Ok(answer) => reply.buffer().extend_from_slice(&answer),
            Err(failure) => reply.error(failure.to_client(format.dialect)),
        }
        encoded
    });
}

/// Watches keys, in addition to those that are watched already. If this fails, EXEC fails, too.
async fn add_watched(
    servers: &Servers,
    watched: &WatchedKeys,
    mut keys: RequestKeys,
) -> Result<Bytes, RequestFailure> {
    let is_first = matches!(*watched.borrow(), Watched::Nothing);
    let request = with_keys(b"WATCH", &keys.names);
    // `Changed` stays in place if this function returns early, so that EXEC fails then.
    let mut conn = match watched.replace(Watched::Changed) {
        Watched::Changed => return Ok(Bytes::from_static(b"+OK\r\n")),
        Watched::Nothing => {
            *watched.borrow_mut() = Watched::Nothing;
            open(servers, &keys).await?
        }
        Watched::Keys { conn, keys: old } => {
            let Some(conn) = cover(servers, *conn, &old, &keys).await? else {
                return Ok(Bytes::from_static(b"+OK\r\n"));
            };
            keys.names.extend(old.names);
            conn
        }
    };
    let watch = async |conn: &mut DedicatedConn| {
        let answered = async {
            conn.change_mode(servers.mode()).await?;
            conn.send_asking().await?;
            conn.send(&request).await?;
            conn.read().await
        };
        within(servers.reply_timeout(), answered).await.map_err(|error| failed(&error))
    };
    let mut answer = match watch(&mut conn).await {
        // Nothing is watched yet, so WATCH can be repeated like any read.
        Err(RequestFailure::BackendLost) if is_first => {
            // ORDER: a change of the slot may wait for the old reservation.
            drop(conn);
            conn = open(servers, &keys).await?;
            watch(&mut conn).await?
        }
        answer => answer?,
    };
    if is_first && let Some(node) = conn.importing_node(&answer) {
        conn = conn.follow_ask(node).await?;
        answer = watch(&mut conn).await?;
    }
    if servers.is_redirected(&answer).await {
        // EXEC fails, so the client tries again.
        *watched.borrow_mut() = Watched::Changed;
        return Ok(Bytes::from_static(b"+OK\r\n"));
    }
    if answer.starts_with(b"-") {
        return Ok(answer);
    }
    let recalled = conn.reservation.recalled(Recall::Finish);
    *watched.borrow_mut() = Watched::Keys { conn: Box::new(conn), keys: shortened(servers, keys) };
    // The task holds a weak reference, because the watched keys contain the reservation for which it waits.
    let watched = Rc::downgrade(watched);
    net::spawn(async move {
        // `recalled` returns false if the connection is not used any more.
        if recalled.await
            && let Some(watched) = watched.upgrade()
            && matches!(*watched.borrow(), Watched::Keys { .. })
        {
            *watched.borrow_mut() = Watched::Changed;
        }
    });
    Ok(answer)
}

/// Extends the reservation of a connection to more slots. `None` if the slots are changing, or the keys
/// are on both nodes of a migration: the watched keys count as changed.
pub(super) async fn cover(
    servers: &Servers,
    mut conn: DedicatedConn,
    old: &RequestKeys,
    keys: &RequestKeys,
) -> Result<Option<DedicatedConn>, RequestFailure> {
    if servers.slots_of(keys).into_iter().all(|slot| conn.reservation.has_slot(slot)) {
        return Ok(serves(servers, &conn, &keys.names).await.then_some(conn));
    }
    let mut all = old.clone();
    all.append(servers.mode().database, keys);
    // The new reservation would wait for a change of the slots, which waits for the old reservation. So the
    // wait also ends when the old one is recalled.
    let recalled = conn.reservation.recalled(Recall::Finish);
    let reservation = tokio::select! {
        reservation = reserve(servers, &all) => reservation?,
        _ = recalled => return Ok(None),
    };
    if reservation.server() != conn.reservation.server() || conn.is_importing() {
        return Err(RequestFailure::KeysApart);
    }
    // ORDER: the old reservation only ends when the new one exists, so the watched slots cannot
    // change their server in between.
    conn.reservation = reservation;
    Ok(Some(conn))
}

/// Keeps one key of each slot, which is enough to reserve these slots again.
fn shortened(servers: &Servers, keys: RequestKeys) -> RequestKeys {
    let mut seen = std::collections::BTreeSet::new();
    servers
        .slots_of(&keys)
        .into_iter()
        .zip(keys.names)
        .filter(|(slot, _)| seen.insert(*slot))
        .map(|(_, key)| key)
        .collect()
}
