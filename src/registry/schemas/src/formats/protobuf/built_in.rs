//! The files that a schema can import without a reference.

use std::sync::LazyLock;

use millrace_values::built_in_file;

use super::descriptor::File;

/// They define options that a schema can use without an import. Connect's converter does so with Confluent's.
const IMPLIED_PATHS: [&str; 2] = ["google/protobuf/descriptor.proto", "confluent/meta.proto"];

static IMPLIED_FILES: LazyLock<[File; 2]> =
    LazyLock::new(|| IMPLIED_PATHS.map(|path| built_in_file(path).expect("the file is built in").into()));

/// The definitions of options, which are there whether or not a schema imports them.
pub(super) fn implied_files() -> &'static [File] {
    &*IMPLIED_FILES
}

pub(super) fn file(path: &str) -> Option<File> {
    match IMPLIED_PATHS.iter().position(|implied| *implied == path) {
        Some(index) => Some(IMPLIED_FILES[index].clone()),
        None => built_in_file(path).map(File::from),
    }
}
