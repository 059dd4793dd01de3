//! The sections `instance` and `dynamic_source_config`: services from a management server.
//!
//! Pure.

use super::host_and_port;
use crate::value::Value;

/// The management server, and the identity of the process there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    /// The address of the management server, `host:port`.
    pub endpoint: String,
    /// The unique id of the process. With `None`, its address is used.
    pub id: Option<String>,
    /// The service whose dependencies the process serves.
    pub belong: String,
}

/// Reads the section `instance`, and returns its `id` and `belong`.
pub(super) fn instance(value: Value<'_>) -> [Option<String>; 2] {
    let mut instance = value.section(&["id", "version", "belong"]);
    // `version` has no effect. It is only read so that a wrong type is reported.
    let [id, _, belong] = ["id", "version", "belong"]
        .map(|name| instance.take(name).and_then(|value| value.text()).map(str::to_owned));
    [id, belong]
}

/// Reads the section `dynamic_source_config`, which needs `instance.belong`.
pub(super) fn discovery(
    source: Value<'_>,
    id: Option<String>,
    belong: Option<String>,
    has_discovery: bool,
) -> Option<Discovery> {
    let Some(belong) = belong else {
        source.warn("has no effect without `instance.belong`: remove it");
        return None;
    };
    if !has_discovery {
        source.refuse(
            "is not supported by this keyway: build it with `--features samaritan-discovery`, or \
             add the services to `static_services` and remove this section",
        );
        return None;
    }
    let endpoint = source
        .section(&["endpoint"])
        .require("endpoint", " with the address of the management server, `host:port`")?;
    Some(Discovery { endpoint: host_and_port(&endpoint)?, id, belong })
}
