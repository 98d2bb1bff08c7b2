//! Values that are rkyv archives: written straight into a batch, and read in the receive buffer.
//!
//! Each value is one archive, which other clients see as plain bytes. Validation proves that bytes
//! are safe to read as a type, not that they were written as one. So each record also has a header
//! with the type's [`Fingerprint`], and that of a derived [`Value`](trait@Value) one with its [`LayoutId`].

mod headers;
mod read;
mod versions;
mod write;

pub(crate) use headers::TypeHeaders;
/// Implements [`Value`](trait@Value)(trait@Value) with the hash of the type's whole archived layout.
///
/// | attribute | on | meaning |
/// |---|---|---|
/// | `#[value(name = "…")]` | the type | its name across programs. Default: its name in Rust |
/// | `#[value(version = 2)]` | the type | shown in errors and tools. Default: 1 |
/// | `#[value(opaque = "…")]` | a field | stands for the layout of a type that has no derive. Change it when that type changes |
///
/// The types of fields need the derive, too. A generic type can only be the type of a field. The
/// hash covers the name, the version, rkyv's format, and the names, order and archived types of all
/// fields and variants at any depth. It does not cover the names of nested types.
pub use millrace_derive::Value;
#[doc(hidden)]
pub use millrace_layout as layout;
pub use millrace_layout::{Description, LayoutId};
pub use read::Readable;
pub(crate) use read::{AlignedBuffer, Checks, RecordHeaders, Refusal, Refused};
use rkyv::primitive::{ArchivedU16, ArchivedU32, FixedUsize};
use thiserror::Error;
pub use versions::{Version, Versions};
pub use write::{Encode, Tombstone, ValueSerializer, ValueWriter};

/// A type whose archives are the values of records. Derive it:
///
/// ```
/// #[derive(rkyv::Archive, rkyv::Serialize, millrace_client::Value)]
/// #[value(name = "market.Tick", version = 1)]
/// struct Tick {
///     symbol: String,
///     price: f64,
/// }
/// ```
///
/// A consumer of a derived type stops at a record of another layout or without one, with
/// [`ConsumeError::OtherLayout`](crate::error::ConsumeError::OtherLayout).
///
/// An implementation by hand is checked only by its name, version and size, and also reads records
/// that have no fingerprint. It can take another layout for its own, and give wrong numbers.
pub trait Value: rkyv::Archive {
    /// Identifies the type across programs. It need not be the type's name in Rust.
    const NAME: &'static str;
    /// Raise it with each change of the fields: an archive can only be read with its own layout.
    const VERSION: u32;
    #[doc(hidden)]
    const LAYOUT: Described = None;
}

/// The function that returns a derived type's description, which is built at its first call.
pub type Described = Option<fn() -> &'static Description>;

/// Stands in place of a [`Value`](trait@Value) where values are plain bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Raw;

/// Name of the header that holds a [`Fingerprint`]. It is the last one of a typed record.
pub const FINGERPRINT_HEADER: &str = millrace_layout::FINGERPRINT_HEADER;

/// Bits of the format byte. The lowest four hold the width of relative pointers, in bytes.
const UNALIGNED: u8 = 0x10;
const BIG_ENDIAN: u8 = 0x20;

/// What must be equal for the writer and the reader of an archive.
///
/// ```text
/// type hash 4 │ version 4 │ format 1
/// ```
/// Big-endian. The hash is the 32-bit FNV-1a of [`Value::NAME`] followed by the size of the archived
/// type in four bytes, so it also changes with most fields that are added without a new version.
/// The format is that of rkyv's features in this program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint([u8; 9]);

/// How a record's fingerprint differs from that of the type that was asked for.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mismatch {
    /// The header has another length.
    #[error("its header `{FINGERPRINT_HEADER}` is not a fingerprint")]
    Malformed,
    /// The programs were built with different features of rkyv.
    #[error(
        "it was written in rkyv's format {found:#04x}, and this program uses {expected:#04x}: build both with the same \
         features for alignment, byte order and pointer width"
    )]
    Format {
        /// The writer's.
        found: u8,
        /// This program's.
        expected: u8,
    },
    /// [`Value::VERSION`] differs.
    #[error("its type has version {found}, not {expected}")]
    Version {
        /// The writer's.
        found: u32,
        /// This program's.
        expected: u32,
    },
    /// [`Value::NAME`] or the size of the archived type differs.
    #[error("its type has another name or size")]
    Type,
}

impl Fingerprint {
    /// That of a type in this program.
    #[must_use]
    pub const fn of<T: Value>() -> Self {
        Self::new(T::NAME, size_of::<T::Archived>() as u32, T::VERSION, format())
    }

    const fn new(name: &str, size: u32, version: u32, format: u8) -> Self {
        let [h0, h1, h2, h3] = fnv1a(fnv1a(0x811c_9dc5, name.as_bytes()), &size.to_be_bytes()).to_be_bytes();
        let [v0, v1, v2, v3] = version.to_be_bytes();
        Self([h0, h1, h2, h3, v0, v1, v2, v3, format])
    }

    /// The value of the header.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 9] {
        &self.0
    }

    /// Compares the value of a record's header with this fingerprint.
    ///
    /// # Errors
    /// What differs.
    #[inline]
    pub fn check(&self, found: &[u8]) -> Result<(), Mismatch> {
        match found == self.0 {
            true => Ok(()),
            false => Err(self.mismatch(found)),
        }
    }

    #[cold]
    fn mismatch(&self, found: &[u8]) -> Mismatch {
        let parts = |[.., v0, v1, v2, v3, format]: [u8; 9]| (format, u32::from_be_bytes([v0, v1, v2, v3]));
        match (found.try_into().map(parts), parts(self.0)) {
            (Err(_), _) => Mismatch::Malformed,
            (Ok((found, _)), (expected, _)) if found != expected => Mismatch::Format { found, expected },
            (Ok((_, found)), (_, expected)) if found != expected => Mismatch::Version { found, expected },
            _ => Mismatch::Type,
        }
    }
}

const fn fnv1a(mut hash: u32, mut bytes: &[u8]) -> u32 {
    while let [byte, rest @ ..] = bytes {
        (hash, bytes) = ((hash ^ *byte as u32).wrapping_mul(0x0100_0193), rest);
    }
    hash
}

/// The application chooses rkyv's features, so they are told from its types.
const fn format() -> u8 {
    // SAFETY: an archived `u16` is two initialized bytes in every format, and rkyv has no constant
    // function that returns them.
    let one: [u8; 2] = unsafe { std::mem::transmute(ArchivedU16::from_native(1)) };
    let unaligned = if align_of::<ArchivedU32>() == 1 { UNALIGNED } else { 0 };
    let big_endian = if one[0] == 0 { BIG_ENDIAN } else { 0 };
    size_of::<FixedUsize>() as u8 | unaligned | big_endian
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(rkyv::Archive)]
    struct Pair([u32; 2]);

    impl Value for Pair {
        const NAME: &str = "test.Pair";
        const VERSION: u32 = 258;
    }

    /// Records keep these bytes for ever.
    #[test]
    fn a_fingerprint_has_the_stored_bytes() {
        assert_eq!(
            Fingerprint::of::<Pair>().as_bytes(),
            b"\xff\xcf\xbc\xa5\0\0\x01\x02\x04"
        );
    }

    #[test]
    fn a_mismatch_says_what_differs() {
        let check = |name, size, version, format| {
            Fingerprint::new("a", 8, 1, 4).check(Fingerprint::new(name, size, version, format).as_bytes())
        };
        assert_eq!(check("a", 8, 1, 4), Ok(()));
        assert_eq!(check("b", 8, 1, 4), Err(Mismatch::Type));
        assert_eq!(check("a", 12, 1, 4), Err(Mismatch::Type));
        assert_eq!(check("a", 12, 2, 4), Err(Mismatch::Version { found: 2, expected: 1 }));
        let (found, expected) = (4 | UNALIGNED, 4);
        assert_eq!(check("a", 5, 1, found), Err(Mismatch::Format { found, expected }));
        assert_eq!(Fingerprint::of::<Pair>().check(b"short"), Err(Mismatch::Malformed));
    }
}
