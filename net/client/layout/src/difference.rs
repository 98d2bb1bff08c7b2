//! Finds the first field in which the layout of a record differs from a reader's.

use std::collections::{HashSet, VecDeque};

use crate::shape::{Field, Schema, ShapeKind, Type, TypeIndex};

/// Pairs of types that are compared. Only a description that was made to be slow has more.
const PAIRS_MAX: usize = 20_000;
/// Bytes of the path to a field, beyond which the search does not go.
const PATH_BYTES_MAX: usize = 512;

/// Types to compare, the outer ones first: the path to them, the reader's, and the writer's.
type Pending = VecDeque<(String, TypeIndex, TypeIndex)>;

pub(crate) fn first(read: &Schema, written: &Schema) -> Option<String> {
    if read.format != written.format {
        let advice = "build both programs with the same features of rkyv for alignment, byte order and pointer width";
        return Some(format!("its format differs: {advice}"));
    }
    let (mut pending, mut seen) = (
        Pending::from([(String::new(), read.root, written.root)]),
        HashSet::new(),
    );
    // Sizes and offsets mostly follow from another difference, which says more.
    let mut resized = None;
    while let Some((path, ours, theirs)) = pending.pop_front() {
        if seen.len() + pending.len() > PAIRS_MAX || path.len() > PATH_BYTES_MAX {
            return Some("it is too large to compare".to_owned());
        }
        if !seen.insert((ours, theirs)) {
            continue;
        }
        let (ours, theirs) = (&read.types[ours], &written.types[theirs]);
        if let Err(difference) = compare(&path, ours, theirs, &mut pending) {
            return Some(difference);
        }
        if ours.size != theirs.size {
            let subject = subject(&path);
            resized = Some(format!("{subject} has {} bytes, not {}", theirs.size, ours.size));
        }
    }
    resized
}

fn compare(path: &str, ours: &Type, theirs: &Type, pending: &mut Pending) -> Result<(), String> {
    let (expected, found) = (label(ours), label(theirs));
    if expected != found {
        return Err(format!("{} is {found}, not {expected}", subject(path)));
    }
    match (&ours.kind, &theirs.kind) {
        (ShapeKind::Pointer(ours), ShapeKind::Pointer(theirs)) => pending.push_back((path.to_owned(), *ours, *theirs)),
        (ShapeKind::Option(ours), ShapeKind::Option(theirs)) => {
            pending.push_back((path.to_owned(), ours.of, theirs.of))
        }
        (ShapeKind::List(ours), ShapeKind::List(theirs))
        | (ShapeKind::Array { item: ours, .. }, ShapeKind::Array { item: theirs, .. }) => {
            pending.push_back((format!("{path}[]"), *ours, *theirs));
        }
        (ShapeKind::Opaque { parts: ours, .. }, ShapeKind::Opaque { parts: theirs, .. }) => {
            pending.extend(
                ours.iter()
                    .zip(theirs)
                    .map(|(ours, theirs)| (format!("{path}[]"), *ours, *theirs)),
            );
        }
        (ShapeKind::Struct(ours), ShapeKind::Struct(theirs)) => compare_fields(path, ours, theirs, pending)?,
        (ShapeKind::Enum(ours), ShapeKind::Enum(theirs)) => {
            for (ours, theirs) in pair("variant", path, ours, theirs, |variant| &variant.name)? {
                let path = join(path, &ours.name);
                if ours.tag != theirs.tag {
                    return Err(format!("variant `{path}` has the tag {}, not {}", theirs.tag, ours.tag));
                }
                compare_fields(&path, &ours.fields, &theirs.fields, pending)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn compare_fields(path: &str, ours: &[Field], theirs: &[Field], pending: &mut Pending) -> Result<(), String> {
    let pairs = pair("field", path, ours, theirs, |field| &field.name)?;
    pending.extend(pairs.map(|(ours, theirs)| (join(path, &ours.name), ours.of, theirs.of)));
    Ok(())
}

/// Pairs fields or variants, which must have the same names in the same order.
fn pair<'a, T>(
    what: &str,
    path: &str,
    ours: &'a [T],
    theirs: &'a [T],
    name: fn(&T) -> &String,
) -> Result<impl Iterator<Item = (&'a T, &'a T)> + use<'a, T>, String> {
    let only_in = |one: &'a [T], other: &[T]| {
        let found = one.iter().find(|it| !other.iter().any(|other| name(other) == name(it)));
        found.map(|it| join(path, name(it)))
    };
    match (only_in(theirs, ours), only_in(ours, theirs)) {
        (Some(new), Some(old)) => return Err(format!("it has the {what} `{new}`, and lacks `{old}`")),
        (Some(new), None) => return Err(format!("it also has the {what} `{new}`")),
        (None, Some(old)) => return Err(format!("it lacks the {what} `{old}`")),
        (None, None) => {}
    }
    match ours
        .iter()
        .zip(theirs)
        .find(|(ours, theirs)| name(ours) != name(theirs))
    {
        Some((ours, theirs)) => {
            let (ours, theirs) = (join(path, name(ours)), join(path, name(theirs)));
            Err(format!("it has the {what} `{theirs}` in the place of `{ours}`"))
        }
        None => Ok(ours.iter().zip(theirs)),
    }
}

fn join(path: &str, name: &str) -> String {
    match path {
        "" => name.to_owned(),
        _ => format!("{path}.{name}"),
    }
}

fn subject(path: &str) -> String {
    match path {
        "" => "the value".to_owned(),
        _ => format!("field `{path}`"),
    }
}

/// A type without the types in it.
fn label(of: &Type) -> String {
    let plain = match &of.kind {
        ShapeKind::Unsigned => return format!("u{}", 8 * of.size),
        ShapeKind::Signed => return format!("i{}", 8 * of.size),
        ShapeKind::Float => return format!("f{}", 8 * of.size),
        ShapeKind::Array { len, .. } => return format!("an array of {len}"),
        ShapeKind::Opaque { name, .. } => return format!("<{name}>"),
        ShapeKind::Unit => "()",
        ShapeKind::Bool => "bool",
        ShapeKind::Char => "char",
        ShapeKind::Uuid => "a Uuid",
        ShapeKind::String => "a String",
        ShapeKind::BoxedStr => "a Box<str>",
        ShapeKind::Pointer(_) => "a Box",
        ShapeKind::List(_) => "a Vec",
        ShapeKind::Option(_) => "an Option",
        ShapeKind::Struct(_) => "a struct",
        ShapeKind::Enum(_) => "an enum",
    };
    plain.to_owned()
}
