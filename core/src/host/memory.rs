//! Finds out how much memory this process may use.

use std::path::Path;

/// Returns the memory that the process may use, in bytes. This is the configured value if there is one, and otherwise the memory
/// of the host or the limit of its cgroups, whichever is smaller. Returns `u64::MAX` if the system reports neither.
pub(crate) fn available(configured: Option<u64>) -> u64 {
    if let Some(bytes) = configured {
        return bytes;
    }
    let host = crate::system::memory_bytes();
    let groups = text(Path::new("/proc/self/cgroup"));
    let group = cgroup_limit(Path::new("/sys/fs/cgroup"), &groups);
    host.into_iter().chain(group).min().unwrap_or(u64::MAX)
}

/// Returns the smallest memory limit among the cgroups in `groups`, which is the text of `/proc/self/cgroup`, and their
/// ancestors. A container may see only the directory of its own cgroup, which then appears as `root`.
fn cgroup_limit(root: &Path, groups: &str) -> Option<u64> {
    let limits = groups.lines().flat_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next().unwrap_or_default();
        let path = fields.next().unwrap_or_default().trim_start_matches('/');
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            _ => (root.join("memory"), "memory.limit_in_bytes"),
        };
        let is_memory =
            controllers.is_empty() || controllers.split(',').any(|name| name == "memory");
        let path = Path::new(if is_memory { path } else { "" });
        let limits = path
            .ancestors()
            .map(|group| text(&root.join(group).join(file)).trim().parse().ok());
        limits.collect::<Vec<Option<u64>>>()
    });
    limits.flatten().min()
}

/// Returns the content of a file, or an empty text if it cannot be read.
fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the files of cgroups, and returns the limit that applies to these groups.
    fn limit(files: &[(&str, &str)], groups: &str) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        cgroup_limit(root.path(), groups)
    }

    #[test]
    fn the_smallest_limit_of_nested_cgroups_applies() {
        let v2 = [("a/memory.max", "300\n"), ("a/b/memory.max", "max\n")];
        assert_eq!(limit(&v2, "0::/a/b\n"), Some(300));
        assert_eq!(limit(&v2, "0::/\n"), None);
        let v1 = [
            ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
            ("memory/a/memory.limit_in_bytes", "200\n"),
        ];
        let groups = "5:cpu,cpuacct:/a\n4:memory:/a\n0::/\n";
        assert_eq!(limit(&v1, groups), Some(200));
    }

    /// `/proc/self/cgroup` can contain a path of the host that does not exist in the container.
    #[test]
    fn the_limit_of_a_container_is_that_of_the_visible_root() {
        let v1 = [("memory/memory.limit_in_bytes", "200\n")];
        assert_eq!(limit(&v1, "4:memory:/docker/1f\n"), Some(200));
        assert_eq!(limit(&[("memory.max", "100\n")], "0::/../x\n"), Some(100));
    }

    #[test]
    fn the_memory_of_this_host_is_known() {
        assert!((64 << 20..u64::MAX).contains(&available(None)));
    }
}
