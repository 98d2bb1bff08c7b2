//! Provides the messages of the `raft` crate without `protoc`.
//!
//! The build script of `raft-proto` calls prost-build 0.11, which runs `protoc` and fails where that
//! is not installed. This crate has the three functions that the script calls, and writes the
//! committed `eraftpb.rs`. raft's other codec needs no installed `protoc`, but writes other bytes
//! and decodes with protobuf 2 (see deny.toml).

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

/// The version of `raft-proto` that `eraftpb.rs` is generated from.
const GENERATED_FROM: &str = "0.7.0";

/// Settings of the generator.
#[derive(Default)]
pub struct Config {
    out_dir: PathBuf,
}

impl Config {
    /// The defaults of prost-build.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the folder of the generated files.
    pub fn out_dir(&mut self, folder: impl Into<PathBuf>) -> &mut Self {
        self.out_dir = folder.into();
        self
    }

    /// Writes the messages.
    ///
    /// # Errors
    /// Another version of `raft-proto` is being built, or the file cannot be written.
    pub fn compile_protos(&mut self, _files: &[impl AsRef<Path>], _includes: &[impl AsRef<Path>]) -> io::Result<()> {
        if env::var("CARGO_PKG_VERSION").as_deref() != Ok(GENERATED_FROM) {
            return Err(io::Error::other(format!(
                "cluster/raft-codegen/eraftpb.rs is for raft-proto {GENERATED_FROM}: build the new version once with \
                 protoc and without the [patch] of Cargo.toml, and copy the file from its OUT_DIR"
            )));
        }
        fs::write(self.out_dir.join("eraftpb.rs"), include_str!("../eraftpb.rs"))
    }
}
