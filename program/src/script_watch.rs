//! Notices scripts that write keys on the wrong server, because they do not declare them.
//!
//! It only acts while clients run scripts on several servers. Bounds: those of [`transfer::misplaced_write`], first after
//! [`PERIOD_MIN`], and then less and less often, down to once in [`PERIOD_MAX`].

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::topology::{QuerySlots, TopologyActor};
use actors::worker::Shared;
use config::KeyNames;
use routing::BackendAddr;
use slog::{Logger, debug};
use tokio::time::{Instant, sleep};
use transfer::{SlotPrimaries, TransferContext, misplaced_write};

const PERIOD_MIN: Duration = Duration::from_secs(10);
const PERIOD_MAX: Duration = Duration::from_secs(600);

/// A server that refuses MONITOR logs each attempt.
const PERIOD_AFTER_ERROR: Duration = Duration::from_secs(3600);

/// A script may be rare, so its problem is shown for so long.
const PROBLEM_TIME: Duration = Duration::from_secs(3600);

/// Runs until the proxy stops.
pub(crate) async fn run(shared: Arc<Shared>, topology: Addr<TopologyActor>, log: Logger) {
    let (mut calls, mut epoch, mut period) = (0, 0, PERIOD_MIN);
    let (mut due, mut found_at) = (Instant::now(), Instant::now());
    loop {
        sleep(PERIOD_MIN).await;
        if found_at.elapsed() > PROBLEM_TIME {
            shared.placement.set_misplaced(None);
        }
        let earlier = std::mem::replace(&mut calls, shared.script_calls().values().sum::<u64>());
        if calls == earlier {
            continue;
        }
        let Ok(table) = topology.send(QuerySlots).await else { return };
        if std::mem::replace(&mut epoch, table.epoch()) != epoch && period < PERIOD_AFTER_ERROR {
            (period, due) = (PERIOD_MIN, Instant::now());
        }
        let addrs = table
            .assignments()
            .map(|(_, slot)| slot.primary.as_ref().map_or("", BackendAddr::as_str));
        let primaries = SlotPrimaries::of(addrs);
        let is_changing = table.assignments().any(|(_, slot)| slot.is_migrating())
            || table.rules().next.is_some();
        if Instant::now() < due || primaries.are_same() || is_changing {
            continue;
        }
        let settings = Arc::clone(&shared.settings);
        let credentials_of =
            Rc::new(move |addr: &BackendAddr| settings.credentials_of(addr).clone());
        let context = TransferContext {
            placement: table.placement(),
            credentials_of,
            name: String::new(),
            log: log.clone(),
        };
        let found = misplaced_write(&primaries, &context).await;
        period = if found.is_ok() { PERIOD_MAX.min(period * 2) } else { PERIOD_AFTER_ERROR };
        due = Instant::now() + period;
        match found {
            // With other slots, the key may have been in the right place.
            Ok(Some(key))
                if topology.send(QuerySlots).await.is_ok_and(|now| now.epoch() == epoch) =>
            {
                let is_shown = shared.settings.config.key_names == KeyNames::Show;
                let key = if is_shown { format!("the key `{key}`") } else { "a key".to_owned() };
                shared.placement.set_misplaced(Some(format!(
                    "a script writes {key} on a server that does not have its slot, so other commands do not find it and \
                     a migration leaves it behind: see `keyway admin placement suggest`"
                )));
                found_at = Instant::now();
            }
            Ok(_) => {}
            Err(error) => debug!(log, "cannot watch the keys of scripts"; "error" => error),
        }
    }
}
