//! Passwords that the operator has changed in the folders of the machines.

use anyhow::{Result, ensure};

use super::directory::{Directory, checksum};
use super::rotation::Rotation;
use super::settings_text::{SettingsText, Syntax};
use super::site::Site;

/// The content of one file in the folder of each machine. Missing files are left out.
fn files_of_machines(directory: &Directory, site: &Site, name: &str) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for host in site.hosts() {
        if let Some(bytes) = directory.read(&format!("{host}/etc/keyway/{name}"))? {
            texts.push(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned());
        }
    }
    Ok(texts)
}

/// The value of a setting in `keyway.toml`, if all machines have the same one.
fn common_value(settings_files: &[String], name: &str) -> Option<String> {
    let value_in = |text: &String| {
        let table: toml::Table = text.parse().ok()?;
        Some(table.get(name)?.as_str()?.to_owned())
    };
    let first = value_in(settings_files.first()?)?;
    settings_files.iter().all(|text| value_in(text).as_ref() == Some(&first)).then_some(first)
}

/// Whether a password needs no quotes in any file.
fn is_plain(password: &str) -> bool {
    !password.is_empty()
        && password
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "+-./=_".contains(letter))
}

/// Takes over the passwords that all folders have. Otherwise `setup` would write the old ones into the files of the operator and
/// of the applications.
pub(super) fn adopt_edited(directory: &Directory, site: &mut Site) -> Result<()> {
    let files = files_of_machines(directory, site, "keyway.toml")?;
    let is_unedited = |text: &String| {
        let own = checksum(text.as_bytes());
        site.checksums.values().any(|known| known.contains(&own))
    };
    // If one machine has an unedited file, the machines cannot share an edited password.
    if files.iter().any(is_unedited) {
        return Ok(());
    }
    if let Some(password) = common_value(&files, "client_password") {
        site.client_password = password;
    }
    for (name, own) in [
        ("server_password", &mut site.server_password),
        ("admin_password", &mut site.admin_password),
        ("admin_read_token", &mut site.read_token),
    ] {
        if let Some(password) = common_value(&files, name).filter(|password| is_plain(password)) {
            *own = password;
        }
    }
    Ok(())
}

/// Refuses a change that could not be finished, because the machines have other secrets than `setup` knows.
pub(super) fn check_rotation(directory: &Directory, site: &Site, new: &Rotation) -> Result<()> {
    let files = files_of_machines(directory, site, "keyway.toml")?;
    for (name, own, changes) in [
        ("server_password", &site.server_password, new.server_password.is_some()),
        ("client_password", &site.client_password, new.client_password.is_some()),
        ("admin_password", &site.admin_password, new.admin_password.is_some()),
        ("admin_read_token", &site.read_token, new.read_token.is_some()),
    ] {
        ensure!(
            !changes || common_value(&files, name).as_ref() == Some(own),
            "nothing was changed, because you have edited `{name}` in a way that `setup` cannot \
             follow. Leave it out of the list of --rotate"
        );
    }
    let defines_default_user = |text: &String| {
        let settings = SettingsText::parse(Syntax::Server, text).map(|text| text.settings());
        let settings = settings.unwrap_or_default();
        let mut users = settings.get("user").into_iter().flatten();
        settings.contains_key("aclfile") || users.any(|rules| rules.starts_with("default "))
    };
    ensure!(
        new.server_password.is_none()
            || !files_of_machines(directory, site, "server.conf")?.iter().any(defines_default_user),
        "nothing was changed, because your server.conf defines the user `default`, or has an \
         `aclfile`. Leave `servers` out of the list of --rotate"
    );
    Ok(())
}
