//! Sorts what has no meaningful order. Messages keep theirs, because records name a message by its
//! position. So does the first value of an enum, which is the default.

use std::collections::BTreeSet;

use super::descriptor::{Enum, Field, File, Message, Range};

pub(super) fn sort(file: &mut File) {
    let public = paths_at(&file.public_imports, &file.imports);
    let weak = paths_at(&file.weak_imports, &file.imports);
    file.imports.sort();
    file.imports.dedup();
    file.public_imports = indexes_of(&public, &file.imports);
    file.weak_imports = indexes_of(&weak, &file.imports);
    sort_declarations(&mut file.messages, &mut file.enums, &mut file.extensions);
}

fn paths_at(indexes: &[i32], imports: &[String]) -> BTreeSet<String> {
    let indexes = indexes.iter().filter_map(|index| usize::try_from(*index).ok());
    indexes.filter_map(|index| imports.get(index).cloned()).collect()
}

fn indexes_of(paths: &BTreeSet<String>, imports: &[String]) -> Vec<i32> {
    let listed = (0..).zip(imports).filter(|(_, path)| paths.contains(*path));
    listed.map(|(index, _)| index).collect()
}

fn sort_declarations(messages: &mut [Message], enums: &mut [Enum], extensions: &mut [Field]) {
    for message in messages {
        message.fields.sort_by_key(Field::number);
        message.extension_ranges.sort_by_key(Range::start);
        message.reserved_ranges.sort_by_key(Range::start);
        message.reserved_names.sort();
        sort_declarations(&mut message.messages, &mut message.enums, &mut message.extensions);
    }
    for choice in enums {
        if let Some((_default, others)) = choice.values.split_first_mut() {
            others.sort_by_key(|value| value.number());
        }
        choice.reserved_ranges.sort_by_key(Range::start);
        choice.reserved_names.sort();
    }
    extensions.sort_by(|one, other| {
        one.extendee
            .cmp(&other.extendee)
            .then(one.number().cmp(&other.number()))
    });
}
