//! An ext4 file system on a loop device, which can be frozen. No other file system ever is.

use std::{
    fs::{self, File},
    os::{fd::AsRawFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use tempfile::TempDir;

use super::host;
use crate::Outcome;

/// The kernel closes the files of a killed process's io_uring a moment after the process has ended.
/// With [`host::POLL`] between attempts, this allows 5 s.
const UNMOUNT_ATTEMPTS: usize = 100;

/// A mounted image. The kernel detaches the loop device when it is unmounted.
struct Mount {
    point: PathBuf,
    /// Holds the image and the mount point.
    _folder: TempDir,
}

impl Drop for Mount {
    fn drop(&mut self) {
        for _ in 0..UNMOUNT_ATTEMPTS {
            if host::run(Command::new("umount").arg(&self.point)).is_ok() {
                return;
            }
            thread::sleep(host::POLL);
        }
        host::warn(host::run(Command::new("umount").arg("--lazy").arg(&self.point)));
    }
}

/// A node's disk.
pub(crate) struct Disk {
    /// The open root folder, which must be closed before `mount` is dropped.
    root: File,
    mount: Mount,
    is_frozen: bool,
}

impl Disk {
    /// Makes a disk whose sparse image is in a new folder below `dir`.
    pub(crate) fn new(dir: &Path, size_bytes: u64) -> Outcome<Self> {
        let folder = TempDir::with_prefix_in("disk-", dir.canonicalize()?)?;
        let (image, point) = (folder.path().join("image"), folder.path().join("mount"));
        File::create(&image)?.set_len(size_bytes)?;
        fs::create_dir(&point)?;
        let host_device = fs::metadata(&point)?.dev();
        host::run(Command::new("mkfs.ext4").arg("-q").arg(&image))?;
        // Otherwise ext4 would write its inode tables during the measurement.
        let options = ["-t", "ext4", "-o", "loop,noinit_itable"];
        host::run(Command::new("mount").args(options).args([&image, &point]))?;
        let mount = Mount { point, _folder: folder };
        let root = File::open(&mount.point)?;
        if root.metadata()?.dev() == host_device {
            return Err(format!("mount succeeded, but {} is not mounted", mount.point.display()).into());
        }
        Ok(Self {
            root,
            mount,
            is_frozen: false,
        })
    }

    /// A folder on the disk, which does not exist yet.
    pub(crate) fn data_dir(&self) -> PathBuf {
        self.mount.point.join("data")
    }

    /// Sends the device no flushes, as to a cloud volume, which has no write cache.
    pub(crate) fn omit_flushes(&self) -> Outcome<()> {
        host::run(
            Command::new("mount")
                .args(["-o", "remount,barrier=0,discard"])
                .arg(&self.mount.point),
        )
    }

    /// The loop device, as MAJOR:MINOR.
    pub(crate) fn device(&self) -> Outcome<String> {
        let device = self.root.metadata()?.dev();
        Ok(format!("{}:{}", rustix::fs::major(device), rustix::fs::minor(device)))
    }

    /// Writes the page cache back, and returns all bytes that the device has written.
    pub(crate) fn written_bytes(&self) -> Outcome<u64> {
        rustix::fs::syncfs(&self.root)?;
        let stat = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.device()?))?;
        let sectors = stat
            .split_whitespace()
            .nth(6)
            .ok_or("a device's statistics are cut short")?;
        Ok(sectors.parse::<u64>()? * 512)
    }

    /// Makes every write wait.
    pub(crate) fn freeze(&mut self) -> Outcome<()> {
        self.fsfreeze("--freeze")?;
        self.is_frozen = true;
        Ok(())
    }

    pub(crate) fn thaw(&mut self) -> Outcome<()> {
        if self.is_frozen {
            self.fsfreeze("--unfreeze")?;
            self.is_frozen = false;
        }
        Ok(())
    }

    /// Names the file system by its open root. The mount point's path would name the host's file
    /// system if someone had unmounted the disk.
    fn fsfreeze(&self, action: &str) -> Outcome<()> {
        let root = Path::new("/proc/self")
            .canonicalize()?
            .join(format!("fd/{}", self.root.as_raw_fd()));
        host::run(Command::new("fsfreeze").arg(action).arg(root))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        host::warn(self.thaw());
    }
}
