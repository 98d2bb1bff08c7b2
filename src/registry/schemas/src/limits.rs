//! What a schema, a request and the whole registry may take. A limit refuses only changes: stored
//! records are always read.

pub use millrace_values::limits::{NAME_BYTES_MAX, REFERENCE_NAME_BYTES_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX};

/// Bytes of a request's body. JSON's escapes can double the length of a schema.
pub const REQUEST_BYTES_MAX: usize = 3 * SCHEMA_BYTES_MAX;
/// Steps of parsing and comparing schemas for one request. A step is about one field.
pub const STEPS_MAX: usize = 4_000_000;
/// Bytes of a Protobuf name, with its package and enclosing messages.
pub(crate) const FULL_NAME_BYTES_MAX: usize = 1024;
/// Words and signs of a `.proto` file. The parser takes about 150 bytes for each.
pub(crate) const PROTOBUF_TOKENS_MAX: usize = 110_000;
/// Levels to which a comparison of JSON Schemas descends, also through `$ref`.
pub(crate) const COMPARISON_DEPTH_MAX: usize = 256;
/// Bytes of a subject's name. The name is often that of a topic and a record type together.
pub(crate) const SUBJECT_BYTES_MAX: usize = 1024;
/// Versions of one subject, with the softly deleted ones. One batch deletes them all.
pub(crate) const VERSIONS_MAX: usize = 10_000;
/// Contexts that have, or have had, a schema. The registry keeps the highest id of each for ever.
pub(crate) const CONTEXTS_MAX: usize = 1_000;
/// Contexts from which a further one needs a right on the cluster, so that one writer cannot use all up.
pub const CONTEXTS_OF_ANYONE_MAX: usize = 100;
/// Estimated bytes of memory of all versions and settings.
pub const STORED_BYTES_MAX: usize = 256 << 20;
