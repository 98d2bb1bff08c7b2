//! Avro. [`parse`] reads a schema into [`types`], [`print`](mod@print) writes it as Avro's Java library
//! does, and [`compare`] applies the rules of schema resolution.
//!
//! The crate `apache-avro` cannot do this: it drops the order of properties, and its check of
//! compatibility ignores aliases and named types.

mod compare;
mod defaults;
mod parse;
mod print;
mod types;

pub(super) use self::{compare::compare, parse::parse, print::print, types::Schema};
