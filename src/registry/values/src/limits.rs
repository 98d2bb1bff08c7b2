//! What a schema and a value may take. The caller limits the size of the JSON, and with it the time
//! that a value takes.

/// Bytes of the texts of one schema and its references.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Bytes of all responses of the registry for them. Escapes can double a text, and metadata comes on top.
pub(crate) const RESPONSES_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// Bytes of a reference's name, or of its subject with the context.
pub const REFERENCE_NAME_BYTES_MAX: usize = 2048;
/// Avro types that are in use at one point of a text, and are defined further down.
pub(crate) const PENDING_TYPES_MAX: usize = 1_000;
/// Schemas that one schema refers to, directly or not.
pub const REFERENCES_MAX: usize = 100;
/// Levels of Protobuf messages within messages. Avro has the 128 levels of JSON.
pub const SCHEMA_DEPTH_MAX: usize = 32;
/// Bytes of a name in a schema.
pub const NAME_BYTES_MAX: usize = 255;
/// Estimated bytes of memory that the parsers may take for one schema and its references.
pub(crate) const SCHEMA_MEMORY_MAX: usize = 64 << 20;
/// Levels of records, messages, arrays and maps in a value.
pub(crate) const VALUE_DEPTH_MAX: usize = 64;
/// Digits of a decimal that is encoded: those of the 512 bytes that are decoded.
pub(crate) const DECIMAL_DIGITS_MAX: usize = 1_232;
/// Values and bytes of strings that encoding an Avro value may visit, with its defaults and the branches that it tries.
pub(crate) const ENCODING_STEPS_START: usize = 1 << 20;
/// Further steps for each byte of the JSON.
pub(crate) const ENCODING_STEPS_PER_BYTE: usize = 64;
