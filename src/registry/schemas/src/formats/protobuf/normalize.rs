//! Sorts what has no meaningful order. Messages keep theirs, because records name a message by its
//! position.

use indexmap::IndexSet;

use super::descriptor::{Enum, Field, File, Message, Range, Type};

/// What becomes of the first number of an enum, which is its default.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EnumDefault {
    StaysFirst,
    /// As in Confluent's registry, whose texts therefore do not show the default.
    IsSorted,
}

pub(super) fn sort(file: &mut File, default: EnumDefault) {
    file.change_imports(|imports| {
        imports.sort();
        imports.dedup();
    });
    sort_declarations(&mut file.messages, &mut file.enums, &mut file.extensions, default);
}

fn sort_declarations(messages: &mut [Message], enums: &mut [Enum], extensions: &mut [Field], default: EnumDefault) {
    for message in messages {
        // A group declares a message.
        (message.fields).sort_by_key(|field| (field.field_type() != Type::Group).then(|| field.number()));
        message.extension_ranges.sort_by_key(Range::start);
        message.reserved_ranges.sort_by_key(Range::start);
        message.reserved_names.sort();
        sort_declarations(
            &mut message.messages,
            &mut message.enums,
            &mut message.extensions,
            default,
        );
    }
    for choice in enums {
        let first_number = choice.values.first().and_then(|value| value.number);
        (choice.values).sort_by(|one, other| one.number.cmp(&other.number).then_with(|| one.name.cmp(&other.name)));
        if default == EnumDefault::StaysFirst {
            choice.values.sort_by_key(|value| value.number != first_number);
        }
        choice.reserved_ranges.sort_by_key(Range::start);
        choice.reserved_names.sort();
    }
    let extended: IndexSet<String> = extensions.iter().map(|field| field.extendee.clone()).collect();
    extensions.sort_by_cached_key(|field| (extended.get_index_of(&field.extendee), field.number()));
}
