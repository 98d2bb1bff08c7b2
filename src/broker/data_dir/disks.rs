//! Whether the journals of a data folder share a disk with its segments.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use millrace_engine::{device::JournalPlace, format::layout};
use rustix::fs::{major, minor};

/// Where the journals of a data folder are.
pub(crate) fn journal_place(data_dir: &Path) -> JournalPlace {
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    match device(data_dir).zip(device(&layout::journal_dir(data_dir))) {
        Some((data, journal)) => place(Path::new("/sys"), data, journal),
        None => JournalPlace::SameFileSystem,
    }
}

/// A file system without a block device of its own, such as Btrfs or ZFS, may be on any disk.
fn place(sys: &Path, data: u64, journal: u64) -> JournalPlace {
    if data == journal {
        return JournalPlace::SameFileSystem;
    }
    let [data, journal] = [data, journal].map(|id| disks(&sys.join(format!("dev/block/{}:{}", major(id), minor(id)))));
    match !data.is_empty() && !journal.is_empty() && data.is_disjoint(&journal) {
        true => JournalPlace::OtherDisk,
        false => JournalPlace::SameDisk,
    }
}

/// The disks below a block device in sysfs: a partition's parent, or the members of a logical volume
/// or an array.
fn disks(device: &Path) -> BTreeSet<PathBuf> {
    let Ok(mut device) = device.canonicalize() else {
        return BTreeSet::new();
    };
    if device.join("partition").exists() {
        device.pop();
    }
    let members = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten();
    let below: BTreeSet<PathBuf> = members.flat_map(|member| disks(&member.path())).collect();
    if below.is_empty() { [device].into() } else { below }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::makedev;

    use super::*;

    #[test]
    fn partitions_and_volumes_of_one_disk_are_the_same_disk() -> std::io::Result<()> {
        let sys = tempfile::tempdir()?;
        let at = |path: &str| sys.path().join(path);
        fs::create_dir_all(at("dev/block"))?;
        for (number, device) in ["sda/sda1", "sda/sda2", "sdb", "dm-0"].into_iter().enumerate() {
            fs::create_dir_all(at(device).join("slaves"))?;
            symlink(at(device), at(&format!("dev/block/8:{number}")))?;
        }
        fs::write(at("sda/sda1/partition"), "1")?;
        fs::write(at("sda/sda2/partition"), "2")?;
        symlink(at("sda/sda2"), at("dm-0/slaves/sda2"))?;
        let places = [0, 1, 2, 3, 9].map(|journal| place(sys.path(), makedev(8, 0), makedev(8, journal)));
        let (same, other) = (JournalPlace::SameDisk, JournalPlace::OtherDisk);
        assert_eq!(places, [JournalPlace::SameFileSystem, same, other, same, same]);
        Ok(())
    }
}
