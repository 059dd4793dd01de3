//! The rigs of the benchmarks that need other servers or settings than the comparison of loads.

use anyhow::{Context, Result};

use super::{Additions, Rig, TargetKind};
use crate::processes::Processes;
use crate::programs::Programs;
use crate::relay;

impl Rig {
    /// Starts only Keyway, with several workers, which have to be synchronized for a slot update.
    pub(crate) fn start_for_fills(processes: &Processes, programs: &Programs) -> Result<Self> {
        Self::with_workers(processes, programs, &[TargetKind::Keyway], 2, false)
    }

    /// Starts only Keyway, in callgrind, which does not count yet.
    pub(crate) fn start_in_callgrind(
        processes: &Processes,
        programs: &Programs,
        rules: &str,
    ) -> Result<Self> {
        let variables =
            Vec::from_iter((!rules.is_empty()).then(|| ("KEYWAY_PLACEMENT", rules.to_owned())));
        let mut rig = Self {
            additions: Additions { variables, ..Additions::default() },
            ..Self::empty(1, false)?
        };
        rig.start_backends(processes, programs, false)?;
        rig.start_targets(processes, programs, &[TargetKind::Keyway])?;
        Ok(rig)
    }

    /// Starts only Keyway, with a `state_dir`.
    pub(crate) fn start_for_moves(processes: &Processes, programs: &Programs) -> Result<Self> {
        Self::with_workers(processes, programs, &[TargetKind::Keyway], 1, true)
    }

    /// Starts these targets with further settings.
    pub(crate) fn start_with(
        processes: &Processes,
        programs: &Programs,
        kinds: &[TargetKind],
        additions: Additions,
    ) -> Result<Self> {
        let mut rig = Self { additions, ..Self::empty(1, false)? };
        rig.start_backends(processes, programs, false)?;
        rig.start_targets(processes, programs, kinds)?;
        Ok(rig)
    }

    /// Starts these targets in front of one server. If it is far, they reach it through a [`relay`].
    pub(crate) fn start_with_one_server(
        processes: &Processes,
        programs: &Programs,
        kinds: &[TargetKind],
        is_far: bool,
    ) -> Result<Self> {
        let mut rig = Self::empty(1, false)?;
        let mut backend = rig.start_backend(processes, programs, 1, false)?;
        if is_far {
            backend.addr = relay::start(backend.addr).context("start a relay")?;
        }
        rig.backends.push(backend);
        rig.start_targets(processes, programs, kinds)?;
        Ok(rig)
    }

    fn with_workers(
        processes: &Processes,
        programs: &Programs,
        kinds: &[TargetKind],
        workers: u32,
        keeps_state: bool,
    ) -> Result<Self> {
        let mut rig = Self::empty(workers, keeps_state)?;
        rig.start_backends(processes, programs, false)?;
        rig.start_targets(processes, programs, kinds)?;
        Ok(rig)
    }
}
