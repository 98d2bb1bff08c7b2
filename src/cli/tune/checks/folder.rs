//! The checks of the file systems that the data folder and the journals are on.

use crate::tune::{
    facts::Folder,
    finding::{Check, Finding},
};

/// Free disk at which segments are still preallocated by 8 MiB, a 64th of it, with
/// `disk.free.bytes.min` (256 MiB) to spare. Rounded up.
const FREE_BYTES_MIN: u64 = 1 << 30;

const MOUNTS: &str = "/proc/self/mountinfo";

fn kind(folder: &Folder, name: &str) -> Finding {
    const KIND: Check = Check {
        check: "file system",
        why: "durable writes were measured on ext4; a file system that copies on write places each of them anew",
        notes: "kernel-notes.md#growing-files",
    };
    let kind = KIND.found(MOUNTS, &folder.kind, "ext4 or xfs");
    match &*folder.kind {
        "ext4" | "xfs" => kind,
        _ => kind.by_hand(format!("move {name} to ext4 or xfs")),
    }
}

fn own(folder: &Folder, name: &str) -> Finding {
    const OWN: Check = Check {
        check: "own file system",
        why: "the journal's next write waits for what other programs write to the same disk, up to 48 ms",
        notes: "kernel-notes.md#other-programs-on-the-disk",
    };
    let own = OWN.found(MOUNTS, &folder.mount, "not that of the system");
    match &*folder.mount {
        "/" => own.by_hand(format!("give {name} a file system on a disk of its own")),
        _ => own,
    }
}

/// Journal files are neither deleted nor lengthened, so discard and free space do not slow them down.
pub(super) fn examine_journal(folder: &Folder) -> [Finding; 2] {
    [kind(folder, "the journal"), own(folder, "the journal")].map(|finding| finding.of("journal.dir"))
}

pub(super) fn examine(folder: &Folder) -> Vec<Finding> {
    const DISCARD: Check = Check {
        check: "mount options",
        why: "with discard the disk is told of each deleted segment while the journal waits: 90 ms for 512 MiB",
        notes: "kernel-notes.md#deleting-files",
    };
    const SPACE: Check = Check {
        check: "free disk",
        why: "with less, segments grow in small steps; below disk.free.bytes.min producers get errors, and that \
              reserve is the ballast",
        notes: "kernel-notes.md#growing-files",
    };
    let mut found = Vec::new();
    if !folder.mount.is_empty() {
        found.push(kind(folder, "the data folder"));
        let has_discard = folder
            .options
            .iter()
            .any(|o| o == "discard" || o.starts_with("discard="));
        let present = if has_discard { "discard" } else { "no discard" };
        let options = DISCARD.found(MOUNTS, present, "no discard");
        found.push(match has_discard {
            true => options.by_hand(format!(
                "`mount -o remount,nodiscard {}`, the same in /etc/fstab, and `systemctl enable --now fstrim.timer`",
                folder.mount
            )),
            false => options,
        });
        found.push(own(folder, "the data folder"));
    }
    if let Some(free) = folder.free_bytes {
        let (present, wanted) = (
            format!("{} MiB", free >> 20),
            format!("at least {} MiB", FREE_BYTES_MIN >> 20),
        );
        let space = SPACE.found("statvfs", present, wanted);
        found.push(match free < FREE_BYTES_MIN {
            true => space.by_hand("free space, or lower the retention of topics"),
            false => space,
        });
    }
    found
}
