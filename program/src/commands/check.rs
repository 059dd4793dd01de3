//! `keyway check`: checks a configuration file.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use config::{Config, DashboardConfig, Loader};

use crate::cli::settings;
use crate::process::output;
use crate::process::output::Failure;
use crate::process::security::Security;
use crate::samaritan_services;

/// Prints warnings and errors to standard error, and one line to standard output if the file is valid.
pub(crate) fn run(file: &Path, topology: Option<&str>, is_dashboard: bool) -> Result<(), Failure> {
    let is_stdin = file == Path::new("-");
    let name = if is_stdin { "<stdin>".to_owned() } else { file.display().to_string() };
    let text =
        if is_stdin { settings::read_from(&name, io::stdin()) } else { settings::read(file) };
    // A file that cannot be read gets exit status 1, like every other invalid file, and not the 2
    // of invalid settings.
    let text = text.map_err(|failure| match failure {
        Failure::Settings(error) => Failure::Other(error),
        other => other,
    })?;
    let mut risks = Vec::new();
    let (warnings, has_secrets) = if is_dashboard {
        let mut loader = Loader::<DashboardConfig>::new().reading_secrets(settings::read_secret);
        loader.file(&name, &text);
        let loaded = loader.finish().inspect_err(settings::report_warnings)?;
        Security::of_dashboard(&loaded.config)?;
        risks.extend(loaded.config.open_port());
        (loaded.warnings, config::has_secrets::<DashboardConfig>(&name, &text))
    } else if samaritan_services::is_services_file(file) {
        (
            samaritan_services::read(&name, &text, None).inspect_err(settings::report_warnings)?.1,
            false,
        )
    } else if topology.is_none() && config::ServeLoader::is_for(&text) {
        config::use_names_of_serve();
        let config::Loaded { config, warnings, .. } = settings::load_served(&name, &text)?;
        risks = risks_of_served(&config)?;
        (
            warnings,
            config::has_secrets::<config::ServeConfig>(&name, &text)
                || config::has_secrets::<Config>(&name, &text),
        )
    } else {
        let loaded = settings::load_text(&name, &text, topology)?;
        risks = risks_of_proxy(&loaded.config)?;
        (loaded.warnings, config::has_secrets::<Config>(&name, &text))
    };
    for warning in &warnings {
        output::report("warning", &warning.to_string());
    }
    if has_secrets && is_readable_by_all(file) {
        risks.push(format!("other users of this machine can read the passwords: chmod 600 {name}"));
    }
    for risk in &risks {
        output::report("warning", &format!("{name}: {risk}"));
    }
    let result = match warnings.len() + risks.len() {
        0 => "ok".to_owned(),
        1 => "ok, with 1 warning".to_owned(),
        count => format!("ok, with {count} warnings"),
    };
    let line = format!("{name}: {result}\n");
    Ok(output::print(line.as_bytes())?)
}

/// The open ports of both parts. Fails if a file or a hash is invalid.
pub(super) fn risks_of_served(served: &config::Served) -> anyhow::Result<Vec<String>> {
    Security::of_dashboard(&served.dashboard)?;
    let risks = risks_of_proxy(&served.proxy)?.into_iter().chain(served.dashboard.open_port());
    Ok(risks.collect())
}

fn risks_of_proxy(config: &Config) -> anyhow::Result<Vec<String>> {
    Ok(config.open_ports(Security::of_proxy(config)?.restricts_clients(config)))
}

/// Whether other users can read the file. False for standard input.
fn is_readable_by_all(file: &Path) -> bool {
    const READ_BY_OTHERS: u32 = 0o004;
    file != Path::new("-")
        && file.metadata().is_ok_and(|metadata| metadata.mode() & READ_BY_OTHERS != 0)
}
