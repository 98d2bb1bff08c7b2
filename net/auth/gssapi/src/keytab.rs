//! A file with the keys of a principal.

use std::{
    fs::{self, File},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use crate::error::GssError;

#[derive(Clone, Debug)]
pub(crate) struct Keytab {
    path: PathBuf,
    pub(crate) principal: String,
}

impl Keytab {
    /// `path` may begin with `FILE:` or `file:`, as in krb5.conf and JAAS.
    pub(crate) fn new(path: &Path, principal: &str) -> Self {
        let without_type = |text: &str| {
            text.strip_prefix("FILE:")
                .or(text.strip_prefix("file:"))
                .map(PathBuf::from)
        };
        Self {
            path: path.to_str().and_then(without_type).unwrap_or_else(|| path.to_owned()),
            principal: principal.to_owned(),
        }
    }

    /// The name for the library. The file is opened first, because the library reports one that it
    /// cannot read as one without the key.
    pub(crate) fn checked_name(&self) -> Result<Vec<u8>, GssError> {
        self.open().map_err(|source| GssError::Keytab {
            path: self.path.clone(),
            source,
        })?;
        Ok([b"FILE:", self.path.as_os_str().as_bytes()].concat())
    }

    fn open(&self) -> io::Result<File> {
        // Opening a pipe would block.
        if !fs::metadata(&self.path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        File::open(&self.path)
    }

    pub(crate) fn lacks_key(&self) -> GssError {
        GssError::NoKey {
            path: self.path.clone(),
            principal: self.principal.clone(),
        }
    }
}
