//! The opaque types whose contents can be shown. Their descriptions are a stored format, so they are
//! told by their names, parts and sizes.

use crate::shape::{Format, ShapeKind, Type, TypeIndex};

/// The keys and values of a map. A set has no values.
#[derive(Clone, Copy)]
pub(crate) struct Entries {
    pub(crate) key: TypeIndex,
    pub(crate) value: Option<TypeIndex>,
}

#[derive(Clone, Copy)]
pub(crate) enum Known {
    Table(Entries),
    Tree(Entries),
    Address(Address),
}

#[derive(Clone, Copy)]
pub(crate) enum Address {
    V4,
    V6,
    Ip,
    Socket,
}

impl Known {
    /// `None` for a field with `#[value(opaque)]`, and for a type that is not opaque.
    pub(crate) fn of(of: &Type, format: Format) -> Option<Self> {
        let ShapeKind::Opaque { name, parts } = &of.kind else {
            return None;
        };
        let (word, entries) = (format.pointer_bytes, |key, value| Entries { key, value });
        let (known, size) = match (name.as_str(), &parts[..]) {
            ("HashMap", &[key, value]) => (Self::Table(entries(key, Some(value))), 3 * word),
            ("HashSet", &[key]) => (Self::Table(entries(key, None)), 3 * word),
            ("BTreeMap", &[key, value]) => (Self::Tree(entries(key, Some(value))), 2 * word),
            ("BTreeSet", &[key]) => (Self::Tree(entries(key, None)), 2 * word),
            ("Ipv4Addr", []) => (Self::Address(Address::V4), 4),
            ("Ipv6Addr", []) => (Self::Address(Address::V6), 16),
            ("IpAddr", []) => (Self::Address(Address::Ip), 17),
            ("SocketAddr", []) => (Self::Address(Address::Socket), if format.aligned { 32 } else { 27 }),
            _ => return None,
        };
        (of.size == size).then_some(known)
    }
}
