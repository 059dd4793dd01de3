//! RANDOMKEY: a key of a random server. Servers with more keys are chosen more often.
//!
//! A key of a slot that its server does not serve is skipped. If the servers return nothing else, they are scanned.
//!
//! Bounds: [`DRAWS_MAX`] random keys, then [`SCANS_MAX`] requests per server.

use routing::BackendAddr;

use super::super::elements::text_of;
use super::super::scan::Scan;
use super::super::{Failure, all_read, encoded};
use super::{KEEPS_CHANGING, KEY_PASSES_MAX, Missed, after_pass, sizes};
use crate::servers::survey::recent_survey;
use crate::servers::{ServerList, Servers};
use crate::session::commands::{Call, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;

/// How many keys of other slots the servers may return before they are scanned.
const DRAWS_MAX: usize = 32;

/// The most SCAN requests to one server. Each has [`SCAN_COUNT`] as its COUNT.
const SCANS_MAX: usize = 1000;
const SCAN_COUNT: usize = 1000;

const ONLY_OTHER_KEYS: &str =
    "ERR a server has too many keys of slots that it does not serve, use SCAN";

pub(in super::super) fn random_key(call: &mut Call<'_>) {
    let servers = call.servers();
    let format = call.format;
    call.merge(OnDisconnect::Finish, async move {
        let mut before = recent_survey(&servers).await?;
        let mut missed = Missed::default();
        for _ in 0..KEY_PASSES_MAX {
            let found = match draw(&servers, &before).await {
                Ok(Some(key)) => return Ok(key),
                other => other,
            };
            let (after, found) = after_pass(&servers, &before, found).await?;
            if found.is_some() && missed.is_complete_after(&before, &after) {
                let mut encoded = Vec::new();
                ReplyWriter::new(&mut encoded, format).null_bulk();
                return Ok(encoded);
            }
            before = after;
        }
        Err(Failure::Text(KEEPS_CHANGING))
    });
}

/// An encoded key, if the servers have any.
async fn draw(servers: &Servers, list: &ServerList) -> Result<Option<Vec<u8>>, Failure> {
    let all = list.all();
    // A single server needs no DBSIZE: any weight above 0 selects it.
    let mut sizes = if all.len() == 1 { vec![1] } else { sizes(servers, &all).await? };
    let mut draws = 0;
    while let Some(index) = weighted(&sizes) {
        let Some((server, size)) = all.get(index).zip(sizes.get_mut(index)) else { break };
        let reply = servers.ask(server, &encoded(&[b"RANDOMKEY"])).await;
        let reply = all_read(vec![reply])?.pop().unwrap_or_default();
        match text_of(&reply) {
            Some(key) if servers.is_served(list, server, key) => return Ok(Some(reply.to_vec())),
            Some(_) if draws < DRAWS_MAX => draws += 1,
            Some(_) => match search(servers, list, server).await? {
                Some(key) => return Ok(Some(key)),
                None => *size = 0,
            },
            // The keys of this server have expired or were deleted meanwhile.
            None => *size = 0,
        }
    }
    Ok(None)
}

/// Scans a server for an encoded key of its slots.
async fn search(
    servers: &Servers,
    list: &ServerList,
    server: &BackendAddr,
) -> Result<Option<Vec<u8>>, Failure> {
    let mut cursor = 0;
    for _ in 0..SCANS_MAX {
        let page = Scan::of_all().read(servers, server, cursor, Some(SCAN_COUNT)).await?;
        let keys = page.keys.served_by(servers, list, server);
        let key = fastrand::choice(keys.strings().collect::<Vec<_>>());
        if key.is_some() || page.next == 0 {
            return Ok(key.map(<[u8]>::to_vec));
        }
        cursor = page.next;
    }
    Err(Failure::Text(ONLY_OTHER_KEYS))
}

/// A random index, in proportion to the weights. `None` if all are zero.
fn weighted(weights: &[u64]) -> Option<usize> {
    let sum: u64 = weights.iter().sum();
    let mut chosen = if sum == 0 { return None } else { fastrand::u64(..sum) };
    weights.iter().position(|weight| match chosen.checked_sub(*weight) {
        Some(rest) => {
            chosen = rest;
            false
        }
        None => true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_chosen_in_proportion_to_their_keys() {
        assert_eq!(weighted(&[0, 0]), None);
        assert_eq!(weighted(&[]), None);
        let mut chosen = [0; 4];
        for _ in 0..4000 {
            chosen[weighted(&[0, 1, 3, 0]).unwrap()] += 1;
        }
        assert_eq!([chosen[0], chosen[3]], [0, 0]);
        assert!((800..1200).contains(&chosen[1]), "{chosen:?}");
    }
}
