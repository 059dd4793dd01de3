//! Loads the settings file of any program as that program would, for commands that only read it.

use super::Loader;
use crate::{Origin, Problem};

impl Loader {
    /// Lets the settings lack `proxy_id`, which RebornDB passes on the command line.
    pub fn expect_id_flag(&mut self) {
        if self.config.topology.is_in_coordinator() && self.config.proxy_id.is_empty() {
            self.flag("--id", "proxy_id", "unknown");
            let text =
                "`proxy_id` is not set, so the proxy must be started with `--id NAME`".to_owned();
            self.warnings.push(Problem { origin: Origin::Default, text });
        }
    }
}
