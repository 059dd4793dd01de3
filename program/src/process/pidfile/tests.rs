use super::*;

fn path(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("keyway-{}-{name}.pid", std::process::id()))
}

#[test]
fn the_file_contains_only_the_process_id_until_it_is_removed() {
    let path = path("own");
    std::fs::write(&path, "an old file\n").unwrap();
    let file = PidFile::create(&path).unwrap();
    let content = std::fs::read_to_string(&path).unwrap();
    assert_eq!(content, std::process::id().to_string());
    drop(file);
    assert!(!path.exists());
}

#[test]
fn the_file_of_another_process_is_not_removed() {
    let path = path("other");
    let file = PidFile::create(&path).unwrap();
    std::fs::write(&path, "1").unwrap();
    drop(file);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "1");
    std::fs::remove_file(&path).unwrap();
}

#[test]
fn the_error_contains_the_path_of_the_file() {
    let error = PidFile::create(Path::new("/no/such/folder/pid")).expect_err("no such folder");
    assert_eq!(error.to_string(), "write pidfile `/no/such/folder/pid`");
}

#[test]
fn a_symbolic_link_is_not_followed() {
    let (link, target) = (path("link"), path("target"));
    std::fs::write(&target, "precious").unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let error = PidFile::create(&link).expect_err("a link");
    assert!(error.to_string().contains("it is a symbolic link, remove it"), "{error}");
    assert_eq!(std::fs::read_to_string(&target).unwrap(), "precious");
    std::fs::remove_file(&link).unwrap();
    std::fs::remove_file(&target).unwrap();
}

#[test]
fn the_file_of_a_running_proxy_is_refused() {
    let path = path("running");
    let file = PidFile::create(&path).unwrap();
    let error = PidFile::create(&path).expect_err("it is in use");
    assert!(error.to_string().contains("belongs to a running proxy"), "{error}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), std::process::id().to_string());
    drop(file);
    PidFile::create(&path).unwrap();
}
