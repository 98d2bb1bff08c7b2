//! Random bytes for salts, nonces and secrets.

use uuid::Uuid;

/// 32 bytes from the system's generator. 12 of their bits are always the same: the versions of two
/// UUIDs.
#[must_use]
pub fn bytes() -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice([Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].as_flattened());
    bytes
}
