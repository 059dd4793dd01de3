use super::*;
use crate::DashboardConfig;
use crate::table::keys;

/// Compares the tables in a document with the settings. With UPDATE_DOCS=1 in the environment, writes them instead.
fn check_document<C: Table>(name: &str, what: &str) {
    let path = format!("{}/../docs/{name}", env!("CARGO_MANIFEST_DIR"));
    let begin = format!("<!-- {what}: written by the tests of `config` -->\n");
    let end = format!("<!-- end of {what} -->\n");
    let document = std::fs::read_to_string(&path).unwrap();
    let (head, rest) = document.split_once(&begin).unwrap();
    let (tables, tail) = rest.split_once(&end).unwrap();
    let expected = format!("\n{}", reference::<C>());
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{head}{begin}{expected}{end}{tail}")).unwrap();
    } else {
        let help = "run: UPDATE_DOCS=1 cargo test -p keyway-config";
        assert!(tables == expected, "docs/{name} is out of date, {help}");
    }
}

#[test]
fn the_documents_describe_every_setting() {
    check_document::<crate::ServeConfig>("reference/serve.md", "plain settings");
    check_document::<Config>("reference/settings.md", "settings");
    check_document::<DashboardConfig>("reference/dashboard-settings.md", "dashboard settings");
}

#[test]
fn the_default_files_document_every_setting() {
    check_default_file::<Config>();
    check_default_file::<DashboardConfig>();
}

fn check_default_file<C: Table>() {
    let file = default_file::<C>();
    let mut loader = crate::Loader::<C>::new();
    loader.file("default.toml", &file);
    assert!(loader.finish().unwrap().warnings.is_empty());
    for key in keys::<C>() {
        assert!(file.contains(&format!("\n{} = ", key.name)), "{}", key.name);
        assert!(!meaning(key).is_empty(), "{}", key.name);
    }
    let names = file.lines().filter(|line| !line.starts_with('#'));
    let names: Vec<_> = names.filter_map(|line| Some(line.split_once(" = ")?.0)).collect();
    assert!(names.starts_with(C::COMMON) && names.len() == keys::<C>().count(), "{names:?}");
    for line in file.lines() {
        assert!(line.chars().count() <= 100, "{line}");
    }
}

#[test]
fn setting_names_are_unique() {
    let mut names: Vec<&str> = keys::<Config>().map(|key| key.name).collect();
    names.sort_unstable();
    let count = names.len();
    names.dedup();
    assert_eq!(names.len(), count);
}

#[test]
fn the_public_json_has_units_and_no_secrets() {
    let json = Config::default().to_public_json();
    let value = |name: &str| json.get(name).cloned().unwrap_or_default();
    assert_eq!(value("session_recv_timeout"), "30m");
    assert_eq!(value("backend_keepalive_period"), "75s");
    assert_eq!(value("backend_recv_bufsize"), "128kb");
    assert_eq!(value("proxy_max_offheap_size"), "1gb");
    assert_eq!(value("proxy_max_clients"), 1000);
    assert_eq!(value("backend_primary_only"), false);
    assert_eq!(value("proto_type"), "tcp4");
    for secret in ["product_auth", "session_auth", "metrics_report_influxdb_password"] {
        assert!(!json.contains_key(secret), "{secret}");
    }
}

#[test]
fn the_query_of_a_url_is_not_public() {
    let url = "http://h:1/path?token=s3cret".to_owned();
    let config = Config { metrics_report_server: url, ..Config::default() };
    assert_eq!(config.to_public_json()["metrics_report_server"], "http://h:1/path?***");
    assert_eq!(config.to_public_json()["metrics_report_influxdb_server"], "");
}

// The admin API returns all settings of Codis, including those without effect.
#[test]
fn codis_settings_without_effect_are_public() {
    let silent = Config::sections().last().into_iter();
    let json = Config::default().to_public_json();
    for key in silent.flat_map(|section| section.keys) {
        assert!(json.contains_key(key.name), "{}", key.name);
    }
}
