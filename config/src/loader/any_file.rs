//! Loads the settings file of any program as that program would, for commands that only read it.

use std::cmp::Ordering;

use super::serve::{ServeLoader, Served};
use super::{Loader, ReadSecret, is_setting, setting_name};
use crate::{Config, ConfigError, DashboardConfig, Origin, Problem, Table};

/// The settings of one of the programs.
#[derive(Clone, Debug)]
pub enum AnySettings {
    /// The settings of `keyway serve`.
    Served(Box<Served>),
    /// The settings of `keyway proxy`. If both programs know all its names, the file may also belong to a
    /// dashboard.
    Proxy(Box<Config>),
    /// The settings of `keyway dashboard`.
    Dashboard(Box<DashboardConfig>),
}

impl AnySettings {
    /// Loads a file and the environment. The names in the file show its program, which itself reports the warnings.
    ///
    /// # Errors
    /// The errors that the program would report.
    pub fn load(
        name: &str,
        text: &str,
        variables: &[(String, String)],
        read: ReadSecret,
    ) -> Result<Self, ConfigError> {
        if ServeLoader::is_for(text) {
            let mut loader = ServeLoader::new(read);
            loader.file(name, text);
            loader.environment(variables);
            return Ok(Self::Served(loader.finish()?.config.into()));
        }
        let as_proxy = || {
            let mut loader = loader_of::<Config>(name, text, variables, read);
            loader.expect_id_flag();
            Ok(Self::Proxy(loader.finish()?.config.into()))
        };
        let as_dashboard = || {
            let loader = loader_of::<DashboardConfig>(name, text, variables, read);
            Ok(Self::Dashboard(loader.finish()?.config.into()))
        };
        let table: toml::Table = text.parse().unwrap_or_default();
        let count = |is_known: fn(&str) -> bool| {
            table.keys().filter(|key| is_known(&setting_name(key))).count()
        };
        // The file belongs to the program that knows more of its names.
        match count(is_setting::<DashboardConfig>).cmp(&count(is_setting::<Config>)) {
            Ordering::Greater if !table.contains_key("servers") => as_dashboard(),
            // Some values only fit a dashboard, such as `filesystem`.
            Ordering::Equal if !table.is_empty() => {
                as_proxy().or_else(|error| as_dashboard().map_err(|_| error))
            }
            _ => as_proxy(),
        }
    }
}

fn loader_of<C: Table>(
    name: &str,
    text: &str,
    variables: &[(String, String)],
    read: ReadSecret,
) -> Loader<C> {
    let mut loader = Loader::new().reading_secrets(read);
    loader.file(name, text);
    loader.environment(variables.iter().cloned());
    loader
}

impl Loader {
    /// Lets the settings lack `proxy_id`, which RebornDB passes on the command line.
    pub fn expect_id_flag(&mut self) {
        if self.config.topology.is_in_coordinator() && self.config.proxy_id.is_empty() {
            // A placeholder, so that the validation does not refuse the missing id.
            self.flag("--id", "proxy_id", "unknown");
            let text =
                "`proxy_id` is not set, so the proxy must be started with `--id NAME`".to_owned();
            self.warnings.push(Problem { origin: Origin::Default, text });
        }
    }
}
