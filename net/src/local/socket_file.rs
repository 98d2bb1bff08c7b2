//! A listening Unix socket and its file.

use std::{
    fs::{self, Permissions},
    io,
    os::{
        fd::{AsFd, BorrowedFd},
        unix::fs::{FileTypeExt, MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

use socket2::{Domain, SockAddr, Socket, Type};
use thiserror::Error;

/// Connections that wait to be accepted. Further clients stay on TCP.
const BACKLOG: i32 = 128;
/// Longest path of a socket: `sun_path` without its final zero.
const PATH_BYTES_MAX: usize = 107;

/// Why a socket's file cannot be made.
#[derive(Debug, Error)]
pub enum SocketFileError {
    /// The kernel takes no such path.
    #[error("the path has {bytes} bytes, and that of a socket may have {PATH_BYTES_MAX}")]
    TooLong {
        /// Length of the path.
        bytes: usize,
    },
    /// Another process listens on the path.
    #[error("another process listens there, probably a broker with the same node.id")]
    InUse,
    /// Another kind of file has the name.
    #[error("a file that is not a socket has this name")]
    NotSocket,
    /// The system's error.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A socket that listens. Its file is removed on drop.
#[derive(Debug)]
pub struct SocketFile {
    socket: Socket,
    path: PathBuf,
    /// Device and inode of the file.
    identity: (u64, u64),
}

fn new_socket() -> io::Result<Socket> {
    Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

/// Removes the file of a socket on which nobody listens, as a killed process leaves it.
fn remove_stale(path: &Path, address: &SockAddr) -> Result<(), SocketFileError> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
        Ok(file) if !file.file_type().is_socket() => return Err(SocketFileError::NotSocket),
        Ok(_) => {}
    }
    match new_socket()?.connect(address) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(fs::remove_file(path)?),
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error.into()),
        _ => Err(SocketFileError::InUse),
    }
}

impl SocketFile {
    /// Listens at `path`, for the users that `mode` lets write. It replaces a stale socket, and
    /// nothing else.
    ///
    /// # Errors
    /// [`SocketFileError`] if the path is too long or is in use, or a system call fails.
    pub fn bind(path: &Path, mode: u32) -> Result<Self, SocketFileError> {
        let bytes = path.as_os_str().len();
        if bytes > PATH_BYTES_MAX {
            return Err(SocketFileError::TooLong { bytes });
        }
        let address = SockAddr::unix(path)?;
        remove_stale(path, &address)?;
        let socket = new_socket()?;
        socket.bind(&address)?;
        let file = Self {
            socket,
            path: path.to_owned(),
            identity: identity(path)?,
        };
        // Nobody can connect before `listen`, so the umask's mode is never in force.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        file.socket.listen(BACKLOG)?;
        Ok(file)
    }
}

impl AsFd for SocketFile {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Another process may have put its own socket there. A file that stays is stale, and harmless.
        if identity(&self.path).is_ok_and(|found| found == self.identity) {
            let _ = fs::remove_file(&self.path);
        }
    }
}
