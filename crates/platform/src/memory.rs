//! The memory available to this process: the machine's RAM, or the container's limit if that is lower.

use std::path::{Path, PathBuf};

/// Bytes of main memory that this process may use.
pub fn memory_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    let machine = info.totalram * u64::from(info.mem_unit);
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    cgroup_limit(Path::new("/sys/fs/cgroup"), &cgroups).map_or(machine, |limit| limit.min(machine))
}

/// Returns the smallest memory limit among the process's cgroups and their ancestors. `cgroups` is the
/// contents of `/proc/self/cgroup`.
///
/// Inside a container, those paths may refer to the host while only the container's own cgroup is mounted, so
/// the root is always checked.
fn cgroup_limit(root: &Path, cgroups: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        let (_, rest) = line.split_once(':')?;
        let (controllers, path) = rest.split_once(':')?;
        // cgroup v2 has a single hierarchy with no controller names.
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ if controllers.split(',').any(|controller| controller == "memory") => {
                (root.join("memory"), "memory.limit_in_bytes")
            }
            _ => return None,
        };
        let dir = root.join(path.trim_start_matches('/'));
        let up_to_root = dir.ancestors().take_while(|dir| dir.starts_with(&root));
        let paths: Vec<PathBuf> = up_to_root.map(|dir| dir.join(file)).collect();
        // An unlimited cgroup reports `max`, or a number larger than any RAM.
        paths.iter().filter_map(|path| read(path)?.trim().parse::<u64>().ok()).min()
    };
    cgroups.lines().filter_map(limit_of).min()
}

#[expect(clippy::disallowed_methods, reason = "reads kernel pseudo-files")]
fn read(path: &Path) -> Option<String> {
    String::from_utf8(std::fs::read(path).ok()?).ok()
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the test fakes the kernel's files")]
mod tests {
    use super::*;

    #[test]
    fn smallest_enclosing_cgroup_limit_applies() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        let put = |path: &str, text: &str| {
            let path = root.join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        let v2 = "0::/pod/box\n";
        assert_eq!(cgroup_limit(root, v2), None, "no control groups");
        put("pod/box/memory.max", "max\n");
        assert_eq!(cgroup_limit(root, v2), None);
        put("pod/memory.max", "536870912\n");
        assert_eq!(cgroup_limit(root, v2), Some(512 << 20));
        put("pod/box/memory.max", "268435456\n");
        assert_eq!(cgroup_limit(root, v2), Some(256 << 20));
        put("memory.max", "134217728\n");
        assert_eq!(
            cgroup_limit(root, "0::/../../outside\n"),
            Some(128 << 20),
            "a container sees its own group as the root"
        );
        let v1 = "11:cpu,cpuacct:/docker/ab\n4:memory:/docker/ab\n";
        put("memory/memory.limit_in_bytes", "9223372036854771712\n");
        put("memory/docker/ab/memory.limit_in_bytes", "1048576\n");
        assert_eq!(cgroup_limit(root, v1), Some(1 << 20));
        assert_eq!(cgroup_limit(root, "what is this"), None);
    }
}
