//! The documented build commands keep their coordinators, and need no other tools.

/// The definition of a feature of the program.
fn feature(name: &str) -> &'static str {
    let mut lines = include_str!("../../../Cargo.toml").lines();
    lines.find(|line| line.starts_with(&format!("{name} = ["))).expect("the feature")
}

#[test]
fn the_builds_of_releases_keep_their_coordinators() {
    assert!(
        feature("default").contains("\"etcd\"") && feature("default").contains("\"zookeeper\"")
    );
    assert!(feature("mimalloc").contains("\"zookeeper\""));
}

#[test]
fn no_dependency_runs_protoc() {
    assert!(!include_str!("../../../Cargo.lock").contains("name = \"prost-build\""));
}
