//! What a group would lose if all its servers lost power at once.

use std::fmt;

use crate::control::Control;
use crate::product::Comparison;

/// The loss of one group.
#[derive(PartialEq, Eq)]
pub(crate) enum PowerLoss {
    /// A server has each acknowledged write on its disk.
    Nothing {
        /// Whether writes are durable. If not, only the primary has them all on its disk.
        is_durable: bool,
    },
    /// No server is in sync.
    Unknown,
    /// What each server with the acknowledged writes may lose.
    Possible(Vec<String>),
}

impl PowerLoss {
    pub(crate) fn of(control: &Control, compared: &Comparison) -> Self {
        let lineage = &compared.lineage;
        let members = control.read(|product| product.durability().members(lineage.group));
        // Without durable writes, only the primary is known to have each acknowledged write.
        let holders = match members {
            Some(members) => members.into_keys().collect(),
            None => vec![lineage.primary.clone()],
        };
        let has_each_write = |addr: &String| {
            let record = lineage.files.get(addr).zip(control.servers.last_state(addr));
            record.is_some_and(|(record, state)| record.has_each_write && record.is_file_of(&state))
        };
        let loss = |addr: &String| match control.servers.last_state(addr) {
            None => format!("{addr} does not answer, so its loss is unknown"),
            Some(state)
                if state.persistence.has_each_write()
                    || lineage.is_in_first_rewrite(addr, &state.run_id) =>
            {
                format!("{addr} has not written its file since its last synchronization")
            }
            Some(state) => format!("{addr} may lose {}", state.persistence),
        };
        if holders.iter().any(has_each_write) {
            Self::Nothing { is_durable: control.is_durable() }
        } else if holders.is_empty() {
            Self::Unknown
        } else {
            Self::Possible(holders.iter().map(loss).collect())
        }
    }

    /// What one of the servers may lose.
    pub(crate) fn example(&self) -> Option<&String> {
        match self {
            Self::Possible(losses) => losses.first(),
            Self::Nothing { .. } | Self::Unknown => None,
        }
    }
}

impl fmt::Display for PowerLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NOTHING: &str = "no acknowledged write would be lost (appendfsync always)";
        match self {
            Self::Nothing { is_durable: true } => f.write_str(NOTHING),
            Self::Nothing { is_durable: false } => {
                write!(
                    f,
                    "{NOTHING}, if the primary returns. Without durable writes, a replica may lack \
                     some"
                )
            }
            Self::Unknown => f.write_str("the loss is unknown, because no server is in sync yet"),
            Self::Possible(losses) => {
                write!(f, "acknowledged writes could be lost: {}", losses.join("; "))
            }
        }
    }
}
