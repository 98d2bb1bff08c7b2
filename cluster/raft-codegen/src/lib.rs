//! Generates the messages of the `raft` crate without `protoc`.
//!
//! The build script of `raft-proto` calls prost-build 0.11, which runs `protoc` and fails where that
//! is not installed. This crate has the three functions that the script calls, and parses with
//! `protox`, which is Rust. raft's other codec needs no installed `protoc`, but writes other bytes
//! and decodes with protobuf 2 (see deny.toml).

use std::{
    io,
    path::{Path, PathBuf},
};

/// Settings of the generator.
#[derive(Default)]
pub struct Config(generator::Config);

impl Config {
    /// The defaults of prost-build.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the folder of the generated files.
    pub fn out_dir(&mut self, folder: impl Into<PathBuf>) -> &mut Self {
        self.0.out_dir(folder);
        self
    }

    /// Generates Rust for `files`, whose imports are in the folders `includes`.
    ///
    /// # Errors
    /// A file that cannot be read, parsed or written.
    pub fn compile_protos(&mut self, files: &[impl AsRef<Path>], includes: &[impl AsRef<Path>]) -> io::Result<()> {
        let definitions = protox::compile(files, includes).map_err(io::Error::other)?;
        self.0.compile_fds(definitions)
    }
}
