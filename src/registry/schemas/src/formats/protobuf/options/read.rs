//! Reads the options of one declaration, whether or not they are compiled.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_types::{MessageOptions, UninterpretedOption, uninterpreted_option::NamePart};

use super::{
    text,
    value::{DEPTH_MAX, Entries, Setting, UNINTERPRETED, Value},
    wire::{self, Payload},
};
use crate::formats::{
    error::{FormatError, refuse},
    protobuf::{
        descriptor::{Enum, Field, Label, Message, Type},
        symbols::{Item, Symbol, Symbols},
    },
    work::Budget,
};

/// `kind` is the name of a message in `descriptor.proto`, such as `FieldOptions`. Compiled options come in the order
/// in which that message declares them, as in Confluent's registry, and then the others.
pub(crate) fn read(
    encoded: &[u8],
    kind: &str,
    symbols: &Symbols<'_>,
    budget: &mut Budget,
) -> Result<Vec<Setting>, FormatError> {
    let mut reader = OptionReader { symbols, budget };
    let mut settings = Vec::new();
    let mut fields = reader.split(encoded)?;
    let uncompiled = fields.remove(&UNINTERPRETED).unwrap_or_default();
    let mut compiled = Vec::new();
    for (number, payloads) in fields {
        compiled.push((
            reader.find_member(&format!("google.protobuf.{kind}"), number)?,
            payloads,
        ));
    }
    compiled.sort_by_key(|(member, _)| member.position.unwrap_or(usize::MAX));
    for (member, payloads) in compiled {
        let part = NamePart {
            name_part: member.name.to_owned(),
            is_extension: member.position.is_none(),
        };
        for value in reader.read_values(&member, &payloads, 0)? {
            let path = vec![part.clone()];
            settings.push(Setting { path, value });
        }
    }
    for payload in uncompiled {
        settings.push(setting_of(decode_uninterpreted(payload)?)?);
    }
    Ok(settings)
}

/// Whether a compiler has made the message for a map. The parser does so for `map<K, V>`.
pub(crate) fn is_compiled_map_entry(message: &Message) -> bool {
    MessageOptions::decode(message.options.as_slice()).is_ok_and(|options| options.map_entry())
}

/// Also true if a text writes the entry out, with `option map_entry = true`.
pub(crate) fn is_map_entry(message: &Message) -> bool {
    let says_so = |option: &UninterpretedOption| {
        matches!(&option.name[..], [part] if part.name_part == "map_entry") && option.identifier_value() == "true"
    };
    let options = MessageOptions::decode(message.options.as_slice()).unwrap_or_default();
    options.map_entry() || options.uninterpreted_option.iter().any(says_so)
}

pub(super) fn decode_uninterpreted(payload: Payload<'_>) -> Result<UninterpretedOption, FormatError> {
    let Payload::Bytes(encoded) = payload else {
        return Err(wire::malformed("it is not a message"));
    };
    UninterpretedOption::decode(encoded).map_err(wire::malformed)
}

pub(super) fn setting_of(option: UninterpretedOption) -> Result<Setting, FormatError> {
    let word = (option.identifier_value)
        .or(option.positive_int_value.map(|number| number.to_string()))
        .or(option.negative_int_value.map(|number| number.to_string()))
        .or(option
            .double_value
            .map(|number| wire::word_of(Type::Double, number.to_bits())));
    let value = match word.map(Value::Word).or(option.string_value.map(Value::String)) {
        Some(scalar) => scalar,
        None => text::parse_aggregate(&option.aggregate_value.unwrap_or_default())?,
    };
    let path = option.name;
    Ok(Setting { path, value })
}

/// A field or an extension of a message.
struct MessageField<'a> {
    /// The full name of an extension.
    name: &'a str,
    /// Among the message's fields. An extension has none.
    position: Option<usize>,
    field: &'a Field,
    scope: &'a str,
}

struct OptionReader<'a> {
    symbols: &'a Symbols<'a>,
    budget: &'a mut Budget,
}

impl<'a> OptionReader<'a> {
    /// The payloads of each field number.
    fn split<'e>(&mut self, mut encoded: &'e [u8]) -> Result<BTreeMap<u32, Vec<Payload<'e>>>, FormatError> {
        self.budget.spend(encoded.len())?;
        let mut fields: BTreeMap<u32, Vec<Payload<'e>>> = BTreeMap::new();
        while !encoded.is_empty() {
            let field = wire::take_field(&mut encoded)?;
            fields.entry(field.number).or_default().push(field.payload);
        }
        Ok(fields)
    }

    fn find_member(&mut self, message: &str, number: u32) -> Result<MessageField<'a>, FormatError> {
        let number = number.cast_signed();
        if let Some(symbol) = self.symbols.get(message)
            && let Item::Message(definition) = symbol.item
        {
            self.budget.spend(definition.fields.len() / 8)?;
            if let Some(position) = definition.fields.iter().position(|field| field.number() == number) {
                let field = &definition.fields[position];
                return Ok(MessageField {
                    name: &field.name,
                    position: Some(position),
                    field,
                    scope: symbol.name,
                });
            }
        }
        if let Some(symbol) = self.symbols.extension_of(message, number)
            && let Item::Extension(field) = symbol.item
        {
            return Ok(MessageField {
                name: symbol.name,
                position: None,
                field,
                scope: symbol.scope(),
            });
        }
        refuse!("an option sets the field {number} of `{message}`, which no import defines; add that file's reference")
    }

    /// One value, unless the field is repeated.
    fn read_values(
        &mut self,
        member: &MessageField<'_>,
        payloads: &[Payload<'_>],
        depth: usize,
    ) -> Result<Vec<Value>, FormatError> {
        let field = member.field;
        let is_repeated = field.label() == Label::Repeated;
        let mut values = Vec::new();
        let named = match field.type_name.as_str() {
            "" => None,
            name => self.symbols.find_type(name, member.scope, self.budget)?,
        };
        match named {
            Some(Symbol {
                item: Item::Enum(choice),
                ..
            }) => {
                for bits in self.unpack(payloads, Type::Enum)? {
                    values.push(self.enum_value(choice, bits as i32)?);
                }
            }
            Some(message) if is_repeated => {
                for encoded in bytes_of(payloads)? {
                    values.push(self.read_message(message.name, encoded, depth + 2)?);
                }
            }
            // The parts of a message merge as their bytes join.
            Some(message) => values.push(self.read_message(message.name, &bytes_of(payloads)?.concat(), depth + 1)?),
            None if !field.type_name.is_empty() => {
                refuse!("the type `{}` of an option is not defined", field.type_name)
            }
            None if matches!(field.field_type(), Type::String | Type::Bytes) => {
                values.extend(
                    bytes_of(payloads)?
                        .into_iter()
                        .map(|bytes| Value::String(bytes.to_vec())),
                );
            }
            None => {
                let numbers = self.unpack(payloads, field.field_type())?.into_iter();
                values.extend(numbers.map(|bits| Value::Word(wire::word_of(field.field_type(), bits))));
            }
        }
        if !is_repeated {
            values.drain(..values.len().saturating_sub(1));
        }
        self.budget.spend(values.len() * (8 + member.name.len()))?;
        Ok(values)
    }

    fn read_message(&mut self, message: &str, encoded: &[u8], depth: usize) -> Result<Value, FormatError> {
        if depth > DEPTH_MAX {
            refuse!("an option's value nests deeper than {DEPTH_MAX} levels");
        }
        let mut entries = Entries::default();
        for (number, payloads) in self.split(encoded)? {
            let member = self.find_member(message, number)?;
            let mut values = self.read_values(&member, &payloads, depth)?;
            let name = Entries::name_of(member.name, member.position.is_none());
            let value = if member.field.label() == Label::Repeated {
                Some(Value::List(values))
            } else {
                values.pop()
            };
            entries.0.extend(value.map(|value| (name, value)));
        }
        // Confluent's registry writes the value of these two parameters before their key.
        if message == "confluent.Meta.ParamsEntry"
            && matches!(entries.0.get("key"), Some(Value::String(key)) if key == b"precision" || key == b"scale")
        {
            entries.0.reverse();
        }
        Ok(Value::Message(entries))
    }

    fn unpack(&mut self, payloads: &[Payload<'_>], scalar: Type) -> Result<Vec<u64>, FormatError> {
        let mut numbers = Vec::new();
        for payload in payloads {
            match *payload {
                Payload::Bits(bits) => numbers.push(bits),
                Payload::Bytes(mut packed) => {
                    self.budget.spend(8 * packed.len())?;
                    while !packed.is_empty()
                        && let Payload::Bits(bits) = wire::take_payload(&mut packed, wire::wire_type(scalar))?
                    {
                        numbers.push(bits);
                    }
                }
            }
        }
        Ok(numbers)
    }

    fn enum_value(&mut self, choice: &Enum, number: i32) -> Result<Value, FormatError> {
        let named = choice.values.iter().find(|value| value.number() == number);
        let word = named.map_or_else(|| number.to_string(), |value| value.name.clone());
        self.budget.spend(word.len() + choice.values.len() / 8)?;
        Ok(Value::Word(word))
    }
}

fn bytes_of<'e>(payloads: &[Payload<'e>]) -> Result<Vec<&'e [u8]>, FormatError> {
    let bytes = payloads.iter().map(|payload| match payload {
        Payload::Bytes(bytes) => Ok(*bytes),
        Payload::Bits(_) => Err(wire::malformed("a number stands for a string or a message")),
    });
    bytes.collect()
}
