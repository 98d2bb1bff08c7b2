//! Gives the options of one declaration the one spelling that Confluent's registry normalizes them to.

use std::collections::BTreeMap;

use super::{
    literal::plain_number,
    value::{DEPTH_MAX, Entries, Setting, Value},
};
use crate::formats::protobuf::{
    descriptor::Label,
    symbols::{Item, Symbols},
};

/// Sorts the settings by their names. Those that set parts of one extension become one.
pub(crate) fn normalize(settings: Vec<Setting>, symbols: &Symbols<'_>) -> Vec<Setting> {
    let mut by_name: BTreeMap<String, Vec<Setting>> = BTreeMap::new();
    for mut setting in settings {
        let first = setting.path.first().cloned().unwrap_or_default();
        let item = symbols.get(&first.name_part).map(|symbol| symbol.item);
        let is_single = matches!(item, Some(Item::Extension(field)) if field.label() != Label::Repeated);
        let namesakes = by_name.entry(first.name_part).or_default();
        if !first.is_extension || !is_single || setting.path.len() > DEPTH_MAX {
            namesakes.push(setting);
            continue;
        }
        setting = nested(setting);
        let earlier = namesakes.last_mut().filter(|earlier| earlier.path == setting.path);
        match (earlier.map(|earlier| &mut earlier.value), setting.value) {
            (Some(Value::Message(earlier)), Value::Message(entries)) => {
                entries.0.into_iter().for_each(|(name, value)| earlier.add(name, value));
            }
            (_, value) => namesakes.push(Setting { value, ..setting }),
        }
    }
    let sorted = by_name.into_values().flatten();
    let with_plain_value = |setting: Setting| Setting {
        value: plain(setting.value),
        ..setting
    };
    sorted.map(with_plain_value).collect()
}

/// Turns `(a).b.c = 1` into `(a) = { b: { c: 1 } }`.
fn nested(Setting { mut path, mut value }: Setting) -> Setting {
    for part in path.drain(1..).rev() {
        let mut entries = Entries::default();
        entries.add(Entries::name_of(&part.name_part, part.is_extension), value);
        value = Value::Message(entries);
    }
    Setting { path, value }
}

/// A list of one item is that item, and an empty one is left out.
fn plain(value: Value) -> Value {
    match value {
        Value::Word(word) => Value::Word(plain_number(&word).unwrap_or(word)),
        Value::String(_) => value,
        Value::Message(Entries(mut entries)) => {
            entries.retain(|_, value| !matches!(value, Value::List(items) if items.is_empty()));
            entries.sort_keys();
            let entries = entries.into_iter().map(|(name, value)| (name, plain(value)));
            Value::Message(Entries(entries.collect()))
        }
        Value::List(items) => match <[Value; 1]>::try_from(items) {
            Ok([single]) => plain(single),
            Err(items) => Value::List(items.into_iter().map(plain).collect()),
        },
    }
}
