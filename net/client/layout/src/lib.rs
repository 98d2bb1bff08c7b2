//! Descriptions of rkyv archives, without I/O.
//!
//! An archive does not say what its bytes mean, and validation proves only that they are safe to read
//! as a type. A [`Description`] lists an archived type's fields, offsets, sizes and tags. Its hash,
//! the [`LayoutId`], goes with each record, so a reader can refuse other layouts. The description
//! itself goes once to [`TOPIC`], so tools can show any value as JSON and name the field that differs.
//!
//! `#[derive(Value)]` of `millrace-client` implements [`Layout`], from which descriptions are built.

#![warn(missing_docs)]

mod alignment;
mod describe;
mod description;
mod difference;
mod id;
mod json;
mod opaque;
mod shape;
mod standard;

pub use describe::{Layout, Types, UnplacedField};
pub use description::{DESCRIPTION_BYTES_MAX, Description, DescriptionError, TOPIC};
pub use id::{FINGERPRINT_HEADER, HEADER, LayoutId};
pub use json::JsonError;
/// The derive's code reaches rkyv here, whatever the application calls that crate.
pub use rkyv;
pub use shape::Shape;
