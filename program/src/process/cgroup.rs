//! The memory limit of the control group of this process, as containers and `MemoryMax=` of systemd set it.

use std::fs;
use std::path::Path;

/// The lowest limit of the group and its parents. `None` if there is none, or if it cannot be read.
pub(crate) fn memory_limit() -> Option<usize> {
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    lowest_limit(&groups, Path::new("/sys/fs/cgroup"))
}

/// `groups` has one line `ID:CONTROLLERS:PATH` for each hierarchy. Version 2 has one hierarchy, without controllers.
fn lowest_limit(groups: &str, mount: &Path) -> Option<usize> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let (folder, file, path) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", path] => ("", "memory.max", path),
            [_, "memory", path] => ("memory", "memory.limit_in_bytes", path),
            _ => continue,
        };
        // The limits of all parents apply, too. The root is included, because a container may only
        // see its own group, and sees it there.
        for group in Path::new(path.trim_start_matches('/')).ancestors() {
            let text = fs::read_to_string(mount.join(folder).join(group).join(file));
            // Without a limit, the text is `max`.
            limits.extend(text.ok().and_then(|text| text.trim().parse::<usize>().ok()));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_on_the_way_to_the_root_counts() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("site/proxy/memory.max", "max\n"),
            ("site/memory.max", "4000\n"),
            ("site/small/memory.max", "1000\n"),
            ("other/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "3000\n"),
        ] {
            let path = mount.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        for (groups, limit) in [
            ("0::/site/proxy\n", Some(4000)),
            ("0::/site/small\n", Some(1000)),
            ("0::/other\n", None),
            ("5:cpu,cpuacct:/site\n4:memory:/docker/1234\n", Some(3000)),
            ("", None),
        ] {
            assert_eq!(lowest_limit(groups, mount.path()), limit, "{groups}");
        }
    }
}
