//! The variables with which restic copies the backups of a site.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

const FILE_BYTES_MAX: u64 = 64 << 10;
const REQUIRED: [&str; 2] = ["RESTIC_REPOSITORY", "RESTIC_PASSWORD"];

/// Reads lines of the form `NAME=VALUE`, also after `export`. Errors never quote a line, because it may have a password.
pub(super) fn read(path: &Path) -> Result<String> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text))
        .with_context(|| format!("read `{}`", path.display()))?;
    ensure!(text.len() as u64 <= FILE_BYTES_MAX, "the file has more than {FILE_BYTES_MAX} bytes");
    variables_in(&text)
}

fn variables_in(text: &str) -> Result<String> {
    let mut variables = String::new();
    for (index, line) in text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let is_name = |name: &str| {
            !name.is_empty()
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        ensure!(
            line.split_once('=').is_some_and(|(name, _)| is_name(name)),
            "line {} is not NAME=VALUE",
            index + 1
        );
        variables += line;
        variables.push('\n');
    }
    for name in REQUIRED {
        ensure!(
            variables.lines().any(|line| line.starts_with(name)),
            "the file does not set {name}"
        );
    }
    Ok(variables)
}

/// The file `backup.env` of a machine. restic gets `--no-cache`, because the service has no home
/// directory for a cache.
pub(super) fn environment(variables: &str, product: &str) -> String {
    format!(
        "# Each backup is copied by restic. docs/operating/key-backups.md has the way back.\n\
         KEYWAY_BACKUP_THEN=\"restic backup --no-cache --tag {product}\"\n{variables}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_assignments_are_kept_and_a_repository_needs_its_password() {
        let text = "\u{feff}# S3\r\nexport RESTIC_REPOSITORY=s3:a/b\r\n\r\nRESTIC_PASSWORD='a b'";
        assert_eq!(
            variables_in(text).unwrap(),
            "RESTIC_REPOSITORY=s3:a/b\nRESTIC_PASSWORD='a b'\n"
        );
        let error = |text| variables_in(text).unwrap_err().to_string();
        assert_eq!(error("RESTIC_REPOSITORY=a\nsecret"), "line 2 is not NAME=VALUE");
        assert_eq!(error("RESTIC_REPOSITORY=a"), "the file does not set RESTIC_PASSWORD");
    }
}
