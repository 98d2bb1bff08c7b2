//! Options. The parser leaves each as its name and the tokens of its value, in the field
//! `uninterpreted_option`. A compiled descriptor has it as a field of a message such as
//! `FieldOptions`. [`read`](mod@read) takes either form, and [`interpret`](mod@interpret) turns the first
//! into the second. [`normalize`](mod@normalize) gives them one spelling.

mod interpret;
mod literal;
mod normalize;
mod read;
mod text;
mod value;
mod wire;

pub(super) use self::{
    interpret::{Uncompiled, interpret},
    literal::{plain_number, quoted},
    normalize::normalize,
    read::{is_compiled_map_entry, is_map_entry, read},
    text::take_wrapped,
    value::Setting,
};
