//! The state of an import as text.

use admin_api::keys::{ImportFeed, ImportPhase, ImportReport};

use super::text::printable;

/// The progress of an import, as one line.
pub(crate) fn progress(import: &ImportReport) -> String {
    let left =
        import.seconds_left.map(|seconds| format!(", about {seconds} s left")).unwrap_or_default();
    let counted =
        |verb| format!("{} of about {} keys are {verb}{left}", import.keys, import.keys_total);
    match (import.phase, import.lag_ms) {
        (ImportPhase::Connecting, _) if import.is_stuck => "it has stopped".to_owned(),
        (ImportPhase::Connecting, _) => "it examines the sources".to_owned(),
        (ImportPhase::Copying, _) if import.keys == 0 => "it waits for the first keys".to_owned(),
        (ImportPhase::Copying, _) => counted("copied"),
        (ImportPhase::Following, Some(lag)) => {
            format!("all keys are copied, and the lag is {lag} ms")
        }
        (ImportPhase::Following, None) => "all keys are copied, and the lag is unknown".to_owned(),
        (ImportPhase::Finishing, _) if import.keys == 0 => "it takes the last changes".to_owned(),
        (ImportPhase::Verifying | ImportPhase::Finishing, _) => counted("compared"),
    }
}

/// The progress, sources, warnings and problems of an import, as several lines.
pub(crate) fn status(import: &ImportReport) -> String {
    let mut lines = vec![format!("import: {}", progress(import))];
    lines.extend(import.sources.iter().map(|(addr, feed)| match feed {
        ImportFeed::Replication => format!("source: {addr}, followed as a replica"),
        ImportFeed::Tracking => format!("source: {addr}, followed by client tracking"),
        ImportFeed::None => format!("source: {addr}, not followed: its writers must have stopped"),
    }));
    let clients = if import.serves_reads {
        "clients: can read; writes are refused until `import finish`"
    } else if import.phase == ImportPhase::Following {
        "clients: get LOADING until `import finish`"
    } else {
        "clients: get LOADING until all keys are copied"
    };
    lines.push(clients.to_owned());
    let reason =
        import.restart_reason.as_ref().filter(|reason| import.error.as_ref() != Some(reason));
    lines
        .extend(reason.map(|reason| {
            format!("full copies: {}; the last one because {reason}", import.copies)
        }));
    lines.extend(import.warnings.iter().map(|text| format!("warning: {text}")));
    lines.extend(import.error.as_ref().map(|error| format!("problem: {error}")));
    lines.iter().map(|line| printable(line) + "\n").collect()
}
