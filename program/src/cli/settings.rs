//! Loads the settings from file, environment and flags.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context as _, anyhow};
use clap::CommandFactory as _;
use clap::error::ErrorKind;
use config::{Config, ConfigError, Loaded, Loader, Origin, ServeLoader, Served, Topology};
use routing::BackendAddr;

use crate::cli::{Cli, ProxyArgs};
use crate::process::output;
use crate::process::output::Failure;

/// The largest settings file.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// Loads the settings of a proxy: defaults, file, environment, flags.
pub(crate) fn load(args: &ProxyArgs) -> Result<Loaded, Failure> {
    let mut loader = Loader::from_config(defaults(args)).reading_secrets(read_secret);
    if let Some(path) = &args.config {
        loader.file(&path.display().to_string(), &read(path)?);
    }
    loader.environment(environment()?);
    for (flag, key, value) in args.settings.given() {
        loader.flag(flag, key, value);
    }
    if args.dashboard.iter().any(BackendAddr::is_tls) {
        loader.flag("--dashboard", "admin_tls", "true");
    }
    for (flag, key, value) in args.earlier.given() {
        loader.earlier_flag(flag, key, value);
    }
    loader.finish().map_err(refused)
}

/// The defaults of a proxy. reborn-agent starts `reborn-proxy` with an old file, and cannot pass `--topology`.
fn defaults(args: &ProxyArgs) -> Config {
    let program = std::env::args_os().next().unwrap_or_default();
    let is_reborn = Path::new(&program).ends_with("reborn-proxy")
        && args
            .config
            .as_ref()
            .and_then(|path| path.extension())
            .is_some_and(|end| end.eq_ignore_ascii_case("ini"));
    let config = Config::default();
    if is_reborn { Config { topology: Topology::Reborn, ..config } } else { config }
}

/// Loads the settings from the text of a file. `name` appears in errors; `topology` is for old files without
/// this setting.
pub(crate) fn load_text(name: &str, text: &str, topology: Option<&str>) -> Result<Loaded, Failure> {
    let mut loader = Loader::new().reading_secrets(read_secret);
    loader.file(name, text);
    if let Some(topology) = topology {
        loader.flag("--topology", "topology", topology);
    }
    loader.expect_id_flag();
    Ok(loader.finish().inspect_err(report_warnings)?)
}

/// Loads the text of a file for `keyway serve`.
pub(crate) fn load_served(name: &str, text: &str) -> Result<Loaded<Served>, Failure> {
    let mut loader = ServeLoader::new(read_secret);
    loader.file(name, text);
    Ok(loader.finish().inspect_err(report_warnings)?)
}

/// Reads a settings file.
pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    let name = path.display().to_string();
    read_from(&name, File::open(path).with_context(|| format!("read `{name}`"))?)
}

/// Reads settings. `name` appears in errors.
pub(crate) fn read_from(name: &str, input: impl Read) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let mut input = input.take(FILE_BYTES_MAX + 1);
    input.read_to_end(&mut bytes).with_context(|| format!("read `{name}`"))?;
    // The limit is one byte above the maximum, so reaching it means that the file is too large.
    if input.limit() == 0 {
        let error =
            anyhow!("`{name}` is larger than {FILE_BYTES_MAX} bytes: is it a settings file?");
        return Err(error.into());
    }
    config::file_text(name, &bytes).map_err(|problem| Failure::Settings(anyhow!("{problem}")))
}

/// Reads a file with a secret, without the end of its last line.
pub(crate) fn read_secret(path: &str) -> Result<String, String> {
    let text = read(Path::new(path)).map_err(|failure| match failure {
        Failure::Other(error) | Failure::Settings(error) => format!("{error:#}"),
        Failure::Usage(_) | Failure::Status(_) => format!("read `{path}`"),
    })?;
    match text.trim_end_matches(['\r', '\n']) {
        // An empty secret would mean "no password", and silently remove the protection.
        "" => Err(format!("`{path}` is empty")),
        secret => Ok(secret.to_owned()),
    }
}

/// The secret of the command line, or else the secret in the file that an environment variable names.
pub(crate) fn given_or_from_file(
    given: Option<&str>,
    variable: &str,
) -> anyhow::Result<Option<String>> {
    match (given, std::env::var(variable)) {
        (None | Some(""), Ok(path)) if !path.is_empty() => {
            read_secret(&path).map(Some).map_err(|error| anyhow!("{variable}: {error}"))
        }
        _ => Ok(given.map(str::to_owned)),
    }
}

/// The environment variables of Keyway.
pub(crate) fn environment() -> anyhow::Result<Vec<(String, String)>> {
    std::env::vars_os()
        .filter(|(name, _)| name.to_string_lossy().starts_with("KEYWAY_"))
        .map(|(name, value)| {
            let name = name.to_string_lossy().into_owned();
            let value = value.into_string().ok();
            let value = value.with_context(|| format!("environment variable {name}: not UTF-8"))?;
            Ok((name, value))
        })
        .collect()
}

/// Prints the warnings before the program ends with the errors.
pub(crate) fn report_warnings(error: &ConfigError) {
    for warning in &error.warnings {
        output::report("warning", &warning.to_string());
    }
}

/// Reports the warnings of invalid settings and returns their errors.
pub(crate) fn refused(error: ConfigError) -> Failure {
    report_warnings(&error);
    let by_flag =
        error.problems.iter().find(|problem| matches!(problem.origin, Origin::Flag { .. }));
    match by_flag {
        Some(problem) => Failure::Usage(usage_error(&problem.to_string())),
        None => Failure::Settings(error.into()),
    }
}

/// An error in the command line of `keyway proxy` that clap does not detect.
pub(crate) fn usage_error(text: &str) -> clap::Error {
    usage_error_of("proxy", text)
}

/// An error in the command line of a command that clap does not detect.
pub(crate) fn usage_error_of(name: &str, text: &str) -> clap::Error {
    let mut command = Cli::command();
    command.build();
    match command.find_subcommand_mut(name) {
        Some(command) => command.error(ErrorKind::ValueValidation, text),
        None => command.error(ErrorKind::ValueValidation, text),
    }
}
