//! Which core of a node has which of its partitions: decided by the node alone, nobody else needs
//! to know.

mod homes;
mod load;
#[doc(hidden)]
pub mod pins;

pub use homes::{Homes, Placement};
pub use load::{Load, relief};
