//! Options. The parser leaves each as its name and the tokens of its value, in the field
//! `uninterpreted_option`. A compiled descriptor has it as a field of a message such as
//! `FieldOptions`. [`read`](mod@read) takes either form, and [`interpret`](mod@interpret) turns the first
//! into the second.

mod interpret;
mod read;
mod text;
mod value;
mod wire;

pub(super) use self::{
    interpret::interpret,
    read::{is_compiled_map_entry, is_map_entry, read},
    value::quoted,
};
