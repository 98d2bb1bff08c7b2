//! How much memory and CPU time this process can use: those of the host, or less if a cgroup
//! (version 1 or 2) limits them. The kernel kills a process that uses more memory, and stops one
//! that uses more CPU time.

use std::{
    fmt, fs,
    path::{Component, Path, PathBuf},
};

pub use millrace_settings::MEMORY_MIN;

/// Default of the setting `memory` for a few shards on a host with enough, bytes.
pub(crate) const MEMORY_DEFAULT: u64 = 1 << 30;

/// A limit of memory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limit {
    /// The limit.
    pub bytes: u64,
    /// What sets it.
    pub by: String,
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB ({})", self.bytes >> 20, self.by)
    }
}

impl Limit {
    /// Half of the limit, in whole MiB. The rest is for the program, the kernel's memory for its
    /// sockets and files, and free memory of the allocator, which the setting `memory` does not count.
    pub(crate) fn safe_memory(&self) -> u64 {
        (((self.bytes / 2) >> 20) << 20).max(MEMORY_MIN)
    }

    /// Whether a broker with this value of `memory` would be killed when it uses all of it.
    #[must_use]
    pub(crate) fn is_exceeded_by(&self, memory: u64) -> bool {
        memory > self.bytes
    }

    /// Whether this value of `memory` leaves little for what it does not count.
    #[must_use]
    pub(crate) fn is_tight_for(&self, memory: u64) -> bool {
        memory > self.bytes / 4 * 3
    }
}

/// Where a controller of cgroups has its limits.
struct Controller {
    name: &'static str,
    /// Files of version 2.
    files: &'static [&'static str],
    /// Files of version 1.
    files_of_version_1: &'static [&'static str],
}

const MEMORY: Controller = Controller {
    name: "memory",
    files: &["memory.max", "memory.high"],
    files_of_version_1: &["memory.limit_in_bytes", "memory.stat"],
};
/// The line of version 1's `memory.stat` with the lowest limit of all parents, also of those that a container
/// cannot see.
const INHERITED_LIMIT: &str = "hierarchical_memory_limit ";
const CPU: Controller = Controller {
    name: "cpu",
    files: &["cpu.max"],
    files_of_version_1: &["cpu.cfs_quota_us"],
};

/// The lowest limit for this process; `None` if there is none to be found. `root` is `/` except in
/// tests.
#[must_use]
pub fn memory(root: &Path) -> Option<Limit> {
    let host = memory_of_host(&read(root, Path::new("proc/meminfo"))).map(|bytes| Limit {
        bytes,
        by: "this host".into(),
    });
    // There is no limit if the file has "max".
    let of_cgroups = limits(root, &MEMORY).into_iter().filter_map(|(path, text)| {
        let by = format!("cgroup, {}", path.display());
        let inherited = text.lines().find_map(|line| line.strip_prefix(INHERITED_LIMIT));
        let bytes = inherited.unwrap_or(&text).trim().parse().ok()?;
        Some(Limit { bytes, by })
    });
    host.into_iter().chain(of_cgroups).min_by_key(|limit| limit.bytes)
}

/// CPU time that cgroups allow this process, in cores; `None` without a quota. `root` is `/` except
/// in tests.
#[must_use]
pub(crate) fn cpu_quota(root: &Path) -> Option<f64> {
    let cores = limits(root, &CPU).into_iter().filter_map(|(path, text)| {
        // Version 2 has quota and period in one file, version 1 in two. Without a quota it is "max"
        // or -1.
        let period = read(root, &path.with_file_name("cpu.cfs_period_us"));
        let numbers = format!("{text} {period}");
        let mut numbers = numbers.split_whitespace().map(|n| n.parse::<u32>().ok());
        let (quota, period) = (numbers.next()??, numbers.next()??);
        (period > 0).then(|| f64::from(quota) / f64::from(period))
    });
    cores.min_by(f64::total_cmp)
}

/// Text of a file below `root`; empty if it cannot be read.
pub(super) fn read(root: &Path, path: &Path) -> String {
    let below: PathBuf = path
        .components()
        .filter(|c| matches!(c, Component::Normal(_)))
        .collect();
    fs::read_to_string(root.join(below)).unwrap_or_default()
}

/// The files with limits of a controller for this process's cgroup and its parents, with their
/// texts.
fn limits(root: &Path, controller: &Controller) -> Vec<(PathBuf, String)> {
    let of_proc = |name: &str| read(root, &Path::new("proc/self").join(name));
    let mut found = Vec::new();
    for group in groups(&of_proc("cgroup"), &of_proc("mountinfo"), controller) {
        let folder = group.mount.join(&group.below);
        for folder in folder.ancestors().take_while(|f| f.starts_with(&group.mount)) {
            found.extend(group.files.iter().map(|file| folder.join(file)));
        }
    }
    let with_text = found.into_iter().map(|path| {
        let text = read(root, &path);
        (path, text)
    });
    with_text.filter(|(_, text)| !text.is_empty()).collect()
}

/// Memory of the host, from `/proc/meminfo`.
fn memory_of_host(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|l| l.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// A cgroup that this process belongs to.
#[derive(PartialEq, Eq, Debug)]
struct Cgroup {
    /// Where its hierarchy is mounted.
    mount: PathBuf,
    /// Its path there. Its parents' limits apply, too.
    below: PathBuf,
    /// Files that can have a limit.
    files: &'static [&'static str],
}

/// The cgroups in `/proc/self/cgroup` that `/proc/self/mountinfo` has a mount for (cgroups(7),
/// proc_pid_mountinfo(5)).
fn groups(cgroup: &str, mountinfo: &str, controller: &Controller) -> Vec<Cgroup> {
    let mut found = Vec::new();
    for line in cgroup.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else {
            continue;
        };
        let (kind, files) = match controllers {
            "" => ("cgroup2", controller.files),
            _ if controllers.split(',').any(|c| c == controller.name) => ("cgroup", controller.files_of_version_1),
            _ => continue,
        };
        for mount in mountinfo.lines() {
            let Some((place, system)) = mount.split_once(" - ") else {
                continue;
            };
            let mut system = system.split(' ');
            let is_kind = system.next() == Some(kind);
            let options = system.nth(1).unwrap_or_default();
            if !is_kind || (kind == "cgroup" && !options.split(',').any(|o| o == controller.name)) {
                continue;
            }
            let mut place = place.split(' ').skip(3);
            let (Some(root), Some(point)) = (place.next(), place.next()) else {
                continue;
            };
            // A container can see a part of the hierarchy only: its own cgroup, or another.
            let below = Path::new(path).strip_prefix(unescape(root)).unwrap_or(Path::new(""));
            let is_inside = below.components().all(|c| matches!(c, Component::Normal(_)));
            found.push(Cgroup {
                mount: unescape(point).into(),
                below: if is_inside { below.into() } else { PathBuf::new() },
                files,
            });
        }
    }
    found
}

/// Replaces the octal escapes of mountinfo.
pub fn unescape(text: &str) -> String {
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")]
        .iter()
        .fold(text.to_owned(), |text, (code, is)| text.replace(code, is))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: &str = "MemTotal:       24684084 kB\nMemFree:        12669404 kB\n";
    const HOST: u64 = 24_684_084 << 10;

    /// The limit on a host with these files.
    fn host(files: &[(&str, &str)]) -> Option<Limit> {
        let root = tempfile::tempdir().expect("temporary folder");
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("below the root")).expect("made");
            fs::write(path, text).expect("written");
        }
        memory(root.path())
    }

    fn bytes(files: &[(&str, &str)]) -> Option<u64> {
        host(files).map(|limit| limit.bytes)
    }

    #[test]
    fn a_host_without_cgroups_has_all_its_memory() {
        assert_eq!(bytes(&[("proc/meminfo", MEMINFO)]), Some(HOST));
        assert_eq!(bytes(&[]), None);
        assert_eq!(bytes(&[("proc/meminfo", "MemTotal: x kB\n")]), None);
    }

    #[test]
    fn a_container_of_version_2_sees_its_own_cgroup_as_the_root() {
        let limited = |max| {
            host(&[
                ("proc/meminfo", MEMINFO),
                ("proc/self/cgroup", "0::/\n"),
                (
                    "proc/self/mountinfo",
                    "2041 2036 0:27 / /sys/fs/cgroup ro,nosuid,nodev,noexec,relatime - cgroup2 cgroup rw,nsdelegate\n",
                ),
                ("sys/fs/cgroup/memory.max", max),
            ])
            .expect("known")
        };
        let limit = limited("536870912\n");
        assert_eq!(limit.bytes, 512 << 20);
        assert!(limit.by.contains("/sys/fs/cgroup/memory.max"), "{limit}");
        assert_eq!(limited("max\n").bytes, HOST);
    }

    #[test]
    fn version_1_reports_the_limit_of_a_hidden_parent() {
        let found = bytes(&[
            ("proc/meminfo", MEMINFO),
            ("proc/self/cgroup", "4:memory:/task/c1\n"),
            (
                "proc/self/mountinfo",
                "31 24 0:27 /task/c1 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
            ),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
            (
                "sys/fs/cgroup/memory/memory.stat",
                "cache 4096\nhierarchical_memory_limit 419430400\nhierarchical_memsw_limit 1\n",
            ),
        ]);
        assert_eq!(found, Some(400 << 20));
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_applies() {
        let of = |outer, inner, high| {
            bytes(&[
                ("proc/meminfo", MEMINFO),
                ("proc/self/cgroup", "0::/kubepods/pod1/c1\n"),
                (
                    "proc/self/mountinfo",
                    "31 24 0:27 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n",
                ),
                ("sys/fs/cgroup/kubepods/pod1/memory.max", outer),
                ("sys/fs/cgroup/kubepods/pod1/c1/memory.max", inner),
                ("sys/fs/cgroup/kubepods/pod1/c1/memory.high", high),
            ])
        };
        assert_eq!(of("3000000000", "2000000000", "max"), Some(2_000_000_000));
        assert_eq!(of("1000000000", "max", "max"), Some(1_000_000_000));
        assert_eq!(of("1000000000", "max", "900000000"), Some(900_000_000));
        assert_eq!(of("", "rubbish", "-1"), Some(HOST));
    }

    #[test]
    fn version_1_is_read_where_its_memory_hierarchy_is_mounted() {
        let docker = |root, limit| {
            bytes(&[
                ("proc/meminfo", MEMINFO),
                (
                    "proc/self/cgroup",
                    "9:name=systemd:/docker/ab\n4:memory:/docker/ab\n1:cpu,cpuacct:/docker/ab\n0::/system.slice\n",
                ),
                (
                    "proc/self/mountinfo",
                    &format!(
                        "34 31 0:31 {root} /sys/fs/cgroup/cpu rw shared:1 - cgroup cgroup rw,cpu,cpuacct\n\
                         35 31 0:32 {root} /sys/fs/cgroup/memory rw shared:2 master:1 - cgroup cgroup rw,memory\n"
                    ),
                ),
                (limit, "402653184\n"),
            ])
        };
        // The mount shows the whole hierarchy, the container's own cgroup, or another one.
        assert_eq!(
            docker("/", "sys/fs/cgroup/memory/docker/ab/memory.limit_in_bytes"),
            Some(384 << 20)
        );
        assert_eq!(
            docker("/docker/ab", "sys/fs/cgroup/memory/memory.limit_in_bytes"),
            Some(384 << 20)
        );
        assert_eq!(
            docker("/docker/cd", "sys/fs/cgroup/memory/memory.limit_in_bytes"),
            Some(384 << 20)
        );
        // Hierarchies of other controllers do not limit memory.
        assert_eq!(
            docker("/", "sys/fs/cgroup/cpu/docker/ab/memory.limit_in_bytes"),
            Some(HOST)
        );
    }

    #[test]
    fn version_1_without_a_limit_has_a_large_number() {
        let files = [
            ("proc/meminfo", MEMINFO),
            ("proc/self/cgroup", "4:memory:/\n"),
            (
                "proc/self/mountinfo",
                "35 31 0:32 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n",
            ),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"),
        ];
        assert_eq!(host(&files).expect("known").by, "this host");
    }

    #[test]
    fn a_cpu_quota_is_read_of_both_versions() {
        let quota = |cgroup, mountinfo, files: &[(&str, &str)]| {
            let root = tempfile::tempdir().expect("temporary folder");
            let of_process = [("proc/self/cgroup", cgroup), ("proc/self/mountinfo", mountinfo)];
            for (path, text) in of_process.iter().chain(files) {
                let path = root.path().join(path);
                fs::create_dir_all(path.parent().expect("below the root")).expect("made");
                fs::write(path, text).expect("written");
            }
            cpu_quota(root.path())
        };
        let version_2 = |max| {
            let mount = "31 24 0:27 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n";
            quota("0::/\n", mount, &[("sys/fs/cgroup/cpu.max", max)])
        };
        assert_eq!(version_2("150000 100000\n"), Some(1.5));
        assert_eq!(version_2("max 100000\n"), None);
        let version_1 = |quota_us| {
            let mount = "34 31 0:31 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n";
            let files = [
                ("sys/fs/cgroup/cpu/a/cpu.cfs_quota_us", quota_us),
                ("sys/fs/cgroup/cpu/a/cpu.cfs_period_us", "100000\n"),
            ];
            quota("1:cpu,cpuacct:/a\n", mount, &files)
        };
        assert_eq!(version_1("200000\n"), Some(2.0));
        assert_eq!(version_1("-1\n"), None);
    }

    #[test]
    fn escaped_paths_and_cgroups_outside_the_mount_are_read() {
        let found = groups(
            "0::/../../other\n",
            "1 2 0:1 / /sys/my\\040groups rw - cgroup2 none rw\nhalf a line\n3 4 - cgroup2\n",
            &MEMORY,
        );
        assert_eq!(found.len(), 1);
        assert_eq!(
            (&*found[0].mount, &*found[0].below),
            (Path::new("/sys/my groups"), Path::new(""))
        );
    }

    #[test]
    fn the_default_memory_is_half_of_the_limit_and_at_most_a_gibibyte() {
        let limit = |mib: u64| Limit {
            bytes: mib << 20,
            by: String::new(),
        };
        for (mib, taken) in [(65_536, 1024), (2_048, 1024), (512, 256), (100, 64), (32, 64)] {
            assert_eq!(
                limit(mib).safe_memory().min(MEMORY_DEFAULT) >> 20,
                taken,
                "of {mib} MiB"
            );
        }
        assert!(limit(512).is_exceeded_by((512 << 20) + 1) && !limit(512).is_exceeded_by(512 << 20));
        assert!(limit(512).is_tight_for(400 << 20) && !limit(512).is_tight_for(384 << 20));
    }
}
