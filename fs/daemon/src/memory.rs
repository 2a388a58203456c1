//! The smaller default budgets of a host or container with little memory.

use std::path::Path;

use procfs_core::{FromRead, Meminfo, ProcessCGroups};
use toml::Table;

/// Below this, three masters, four nodes, a gateway and a mount with the usual budgets would leave no page cache.
const SMALL_BELOW_BYTES: u64 = 6 << 30;
/// Each daemon's settings whose defaults are halved, with those halves.
const SMALL_DEFAULTS: [(&str, &str, &str); 5] = [
    ("master", "memory", "512MiB"),
    ("node", "memory", "128MiB"),
    ("s3", "write_memory", "48MiB"),
    ("s3", "read_memory", "32MiB"),
    ("s3", "cache_size", "32MiB"),
];

/// Returns whether the machine or a cgroup of this process has so little memory that the default budgets are halved.
pub fn is_small() -> bool {
    // A missing file means that the kernel lacks that kind of limit.
    let total = Meminfo::from_file("/proc/meminfo").ok().map(|memory| memory.mem_total);
    available_bytes(total, |path| std::fs::read_to_string(path).ok()).is_some_and(|bytes| bytes < SMALL_BELOW_BYTES)
}

/// Returns the lowest of the machine's `total` memory and the limits of this process's cgroups.
fn available_bytes(total: Option<u64>, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup")).and_then(|text| ProcessCGroups::from_read(text.as_bytes()).ok());
    let mut limits = Vec::from_iter(total);
    for group in groups.into_iter().flatten() {
        let (root, files): (_, &[_]) = match group.controllers.concat().as_str() {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        // A container may see its own group at the root, whatever its path is.
        for directory in
            Path::new(group.pathname.trim_start_matches('/')).ancestors().map(|group| Path::new(root).join(group))
        {
            limits.extend(files.iter().filter_map(|file| read(&directory.join(file))?.trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

/// Adds the halved defaults that the `settings` of `daemon` do not override.
pub(crate) fn add_small_defaults(settings: &mut Table, daemon: &str) {
    // A node's minimum grows with its devices.
    if !settings.contains_key("devices") {
        for (_, name, value) in SMALL_DEFAULTS.into_iter().filter(|(owner, ..)| *owner == daemon) {
            settings.entry(name).or_insert_with(|| value.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Table, add_small_defaults, available_bytes};

    #[test]
    fn lowest_limit_of_the_machine_and_its_cgroups_applies() {
        let available = |groups, files: &[(&str, &str)]| {
            let all = [&[("/proc/self/cgroup", groups)], files];
            available_bytes(Some(8192), |path| {
                all.concat().iter().find(|it| Path::new(it.0) == path).map(|it| it.1.to_owned())
            })
        };
        let unlimited = ("/sys/fs/cgroup/slice/unit/memory.max", "max\n");
        assert_eq!(available("0::/slice/unit\n", &[unlimited]), Some(8192));
        assert_eq!(available("0::/slice/unit\n", &[unlimited, ("/sys/fs/cgroup/slice/memory.high", "7\n")]), Some(7));
        assert_eq!(available("0::/\n", &[("/sys/fs/cgroup/memory.max", "9000\n")]), Some(8192));
        let container = ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "5\n");
        assert_eq!(available("4:memory:/docker/1\n1:cpu:/\n0::/\n", &[container]), Some(5));
    }

    #[test]
    fn small_defaults_replace_no_setting() {
        let with_defaults = |text: &str, daemon| {
            let mut settings: Table = text.parse().unwrap();
            add_small_defaults(&mut settings, daemon);
            settings
        };
        assert_eq!(with_defaults("", "node"), "memory = '128MiB'".parse().unwrap());
        for (text, daemon) in [("memory = '2GiB'", "master"), ("devices = []", "node"), ("", "server")] {
            assert_eq!(with_defaults(text, daemon), text.parse().unwrap(), "{daemon}");
        }
    }
}
