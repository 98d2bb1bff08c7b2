//! The released path of [`envelope`](super::envelope).

pub use super::envelope::*;
