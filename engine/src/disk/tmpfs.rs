//! Files on a tmpfs, which outlive the process and end with the kernel. Calls on them never wait for
//! a disk, unless the host swaps.
#![expect(clippy::disallowed_methods, reason = "this is the machine that others ask for")]

use std::{
    fs::{self, File, OpenOptions},
    io::{self, IoSlice, Read},
    os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt},
    path::Path,
};

use rustix::fs::FallocateFlags;

use crate::host::MemoryFile;

/// `f_type` of a tmpfs (statfs(2)).
const TMPFS_MAGIC: u64 = 0x0102_1994;
/// Bytes that are zeroed with one call.
const PIECE: u64 = 64 << 10;
/// How the names of our files begin.
const PREFIX: &str = "millrace-";

pub(super) struct TmpfsFile {
    file: File,
    len: u64,
}

impl MemoryFile for TmpfsFile {
    fn write_at(&self, parts: [&[u8]; 2], position: u64) -> io::Result<()> {
        let written = rustix::io::pwritev(&self.file, &parts.map(IoSlice::new), position)?;
        let is_whole = written == parts[0].len() + parts[1].len();
        is_whole.then_some(()).ok_or(io::ErrorKind::StorageFull.into())
    }

    fn is_intact(&self) -> bool {
        (self.file.metadata()).is_ok_and(|found| found.nlink() > 0 && found.len() == self.len)
    }
}

/// Makes a new file of `len` zeros that only this user can open.
pub(super) fn create(path: &Path, len: u64) -> io::Result<TmpfsFile> {
    let dir = path.parent().unwrap_or(path);
    if rustix::fs::statfs(dir)?.f_type as u64 != TMPFS_MAGIC {
        return Err(io::Error::new(
            io::ErrorKind::Unsupported,
            "its folder is not on a tmpfs",
        ));
    }
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    let fill = || {
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, len)?;
        // An allocated page is only cleared at its first write, which would be that of an append.
        let zeros = vec![0; PIECE as usize];
        let mut places = (0..len).step_by(PIECE as usize);
        places.try_for_each(|at| file.write_all_at(&zeros[..PIECE.min(len - at) as usize], at))
    };
    fill().inspect_err(|_| remove(path))?;
    Ok(TmpfsFile { file, len })
}

/// Reads a file that must have `len` bytes, and be private to one of the users in `owners`. After a
/// reboot anyone may have put anything at its path.
pub(super) fn read(path: &Path, len: u64, owners: &[u32]) -> io::Result<Vec<u8>> {
    let mut options = OpenOptions::new();
    let file = (options.read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)).open(path)?;
    let found = file.metadata()?;
    if !found.is_file() || found.len() != len {
        return Err(io::Error::other(format!("it is not a file of {len} bytes")));
    }
    if !owners.contains(&found.uid()) || found.mode() & 0o077 != 0 {
        return Err(io::Error::other("it belongs to another user, or others may use it"));
    }
    let mut bytes = Vec::new();
    file.take(len).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Removes a file if its name is one of ours. The path may come from a disk.
pub(super) fn remove(path: &Path) {
    let is_ours = (path.file_name()).is_some_and(|name| name.as_encoded_bytes().starts_with(PREFIX.as_bytes()));
    if is_ours
        && let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(file = %path.display(), %error, "cannot remove a memory journal; it takes memory until a reboot");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_file_is_private_and_its_removal_or_truncation_is_noticed() -> io::Result<()> {
        let path = Path::new("/dev/shm").join(format!("{PREFIX}{}", Uuid::new_v4()));
        let file = create(&path, 8192)?;
        assert_eq!(fs::metadata(&path)?.mode() & 0o777, 0o600);
        assert!(create(&path, 8192).is_err(), "a file that exists is never used");
        file.write_at([b"ab", b"c"], 4095)?;
        let me = rustix::process::geteuid().as_raw();
        assert_eq!(read(&path, 8192, &[me])?[4094..4099], *b"\0abc\0");
        assert!(file.is_intact() && read(&path, 4096, &[me]).is_err());
        assert!(read(&path, 8192, &[me + 1]).is_err(), "another user's");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o620))?;
        assert!(read(&path, 8192, &[me]).is_err(), "the group may write it");
        file.file.set_len(0)?;
        assert!(!file.is_intact());
        file.write_at([b"no signal", b""], 8183)?;
        remove(&path);
        assert!(!file.is_intact() && !path.exists());
        Ok(())
    }

    #[test]
    fn only_a_tmpfs_is_used() {
        let refused = create(Path::new("/proc/millrace-1"), 8192).err().expect("procfs");
        assert_eq!(refused.kind(), io::ErrorKind::Unsupported);
    }
}
