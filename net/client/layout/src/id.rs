//! The hash of a description, and its place in a record.

use std::fmt;

use siphasher::sip::SipHasher24;

/// Name of the header that holds a [`LayoutId`].
pub const HEADER: &str = "rkyv.layout";
/// Name of the header that every typed record has. It follows [`HEADER`].
pub const FINGERPRINT_HEADER: &str = "rkyv";

/// Identifies a description: the SipHash-2-4 of its text with a key of zeros, big-endian. It is
/// displayed as 16 hexadecimal digits, which are the description's key in its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LayoutId([u8; 8]);

impl LayoutId {
    /// The id of a description's text.
    #[must_use]
    pub fn of_text(text: &[u8]) -> Self {
        Self(SipHasher24::new().hash(text).to_be_bytes())
    }

    /// The id that a record states, given the names and values of its headers.
    ///
    /// Only the header directly before the last fingerprint counts. A producer appends both to the
    /// application's headers, which may have been copied from a record of another type.
    #[inline]
    pub fn of_record<'a>(headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Option<Self> {
        let (mut previous, mut stated) = (None, None);
        for (name, value) in headers {
            if name == FINGERPRINT_HEADER.as_bytes() {
                stated = previous;
            }
            previous = value.filter(|_| name == HEADER.as_bytes());
        }
        stated?.try_into().ok().map(Self)
    }

    /// The value of the header.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; 8] {
        &self.0
    }
}

impl fmt::Display for LayoutId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", u64::from_be_bytes(self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_id_before_the_last_fingerprint_counts() {
        let stated = |headers: &[(&str, &str)]| {
            let headers = headers
                .iter()
                .map(|(name, value)| (name.as_bytes(), Some(value.as_bytes())));
            LayoutId::of_record(headers).map(|id| id.0)
        };
        let (old, new, end) = ((HEADER, "old type"), (HEADER, "new type"), (FINGERPRINT_HEADER, ""));
        assert_eq!(stated(&[("a", ""), new, end, ("trace", "")]), Some(*b"new type"));
        assert_eq!(stated(&[old, end, new, end]), Some(*b"new type"));
        assert_eq!(stated(&[old, end, end]), None);
        assert_eq!(stated(&[old, ("a", "8 digits"), end]), None);
        assert_eq!(stated(&[new]), None);
        assert_eq!(stated(&[(HEADER, "short"), end]), None);
    }
}
