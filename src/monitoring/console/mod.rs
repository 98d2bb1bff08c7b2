//! The console: a page that shows the state of this broker and its cluster. The page asks for the
//! state again and again, and derives rates from the counters in it.

pub(super) mod files;
mod records;
mod state;

pub(super) use self::{
    records::{Wanted, records, wanted},
    state::state,
};
