//! Compiles the options of one declaration.

use prost::Message as _;
use prost_types::uninterpreted_option::NamePart;

use super::{
    read::{decode_uninterpreted, setting_of},
    value::{DEPTH_MAX, UNINTERPRETED, Value},
    wire,
};
use crate::formats::{
    error::FormatError,
    protobuf::{
        descriptor::{Field, Label, Type},
        symbols::{Item, Symbol, Symbols},
    },
    work::Budget,
};

/// What becomes of an option that no import defines, or whose value does not fit its type.
#[derive(Clone, Copy)]
pub(crate) enum Uncompiled {
    /// It stays as the parser has left it, with its full name if that is known.
    Kept,
    /// Protobuf's library for C++ refuses a descriptor that has one.
    Dropped,
}

/// `kind` is the name of a message in `descriptor.proto`, such as `FieldOptions`. The names of
/// extensions are looked up from `scope`.
pub(crate) fn interpret(
    mut encoded: &[u8],
    kind: &str,
    scope: &str,
    uncompiled: Uncompiled,
    symbols: &Symbols<'_>,
    budget: &mut Budget,
) -> Result<Vec<u8>, FormatError> {
    budget.spend(encoded.len())?;
    let mut compiler = Compiler { symbols, scope, budget };
    let mut compiled = Vec::new();
    while !encoded.is_empty() {
        let before = encoded;
        let field = wire::take_field(&mut encoded)?;
        let unchanged = &before[..before.len() - encoded.len()];
        if field.number != UNINTERPRETED {
            compiled.extend_from_slice(unchanged);
            continue;
        }
        let mut option = decode_uninterpreted(field.payload)?;
        let setting = setting_of(option.clone())?;
        match compiler.encode_path(&format!("google.protobuf.{kind}"), &setting.path, &setting.value) {
            Ok(bytes) => compiled.extend(bytes),
            Err(OptionFailure::Unknown) if matches!(uncompiled, Uncompiled::Dropped) => {}
            Err(OptionFailure::Unknown) => {
                for part in option.name.iter_mut().filter(|part| part.is_extension) {
                    if let Some(symbol) = symbols.find_extension(&part.name_part, scope, compiler.budget)? {
                        symbol.name.clone_into(&mut part.name_part);
                    }
                }
                wire::put_bytes(UNINTERPRETED, &option.encode_to_vec(), &mut compiled);
            }
            Err(OptionFailure::Limit(error)) => return Err(error),
        }
    }
    Ok(compiled)
}

enum OptionFailure {
    Unknown,
    Limit(FormatError),
}

impl From<FormatError> for OptionFailure {
    fn from(error: FormatError) -> Self {
        Self::Limit(error)
    }
}

/// A field or an extension of a message.
struct InterpretedField<'a> {
    field: &'a Field,
    /// The message or enum of its values.
    named_type: Option<Symbol<'a>>,
}

struct Compiler<'a> {
    symbols: &'a Symbols<'a>,
    scope: &'a str,
    budget: &'a mut Budget,
}

impl<'a> Compiler<'a> {
    /// The field of `message` that sets what `path` names to `value`.
    fn encode_path(&mut self, message: &str, path: &[NamePart], value: &Value) -> Result<Vec<u8>, OptionFailure> {
        let (first, rest) = path
            .split_first()
            .filter(|_| path.len() <= DEPTH_MAX)
            .ok_or(OptionFailure::Unknown)?;
        let member = if first.is_extension {
            self.find_extension(message, &first.name_part)?
        } else {
            self.find_field(message, &first.name_part)?
        };
        let mut encoded = Vec::new();
        if rest.is_empty() {
            self.encode_value(&member, value, &mut encoded)?;
        } else {
            let inner = self.encode_path(member.named_type.ok_or(OptionFailure::Unknown)?.name, rest, value)?;
            wire::put_bytes(member.field.number().cast_unsigned(), &inner, &mut encoded);
        }
        Ok(encoded)
    }

    fn find_field(&mut self, message: &str, name: &str) -> Result<InterpretedField<'a>, OptionFailure> {
        let Some(Item::Message(definition)) = self.symbols.get(message).map(|symbol| symbol.item) else {
            return Err(OptionFailure::Unknown);
        };
        self.budget.spend(1 + definition.fields.len() / 8)?;
        let field = definition.fields.iter().find(|field| field.name == name);
        self.member(field.ok_or(OptionFailure::Unknown)?, message)
    }

    fn find_extension(&mut self, message: &str, name: &str) -> Result<InterpretedField<'a>, OptionFailure> {
        let found = self.symbols.find_extension(name, self.scope, self.budget)?;
        let symbol = found.ok_or(OptionFailure::Unknown)?;
        let Item::Extension(field) = symbol.item else {
            return Err(OptionFailure::Unknown);
        };
        match self.symbols.extension_of(message, field.number()) {
            Some(extension) if extension.name == symbol.name => self.member(field, symbol.scope()),
            _ => Err(OptionFailure::Unknown),
        }
    }

    fn member(&mut self, field: &'a Field, scope: &str) -> Result<InterpretedField<'a>, OptionFailure> {
        let number = field.number().cast_unsigned();
        let is_valid = (prost::encoding::MIN_TAG..=prost::encoding::MAX_TAG).contains(&number);
        if !is_valid || number == UNINTERPRETED || field.field_type() == Type::Group {
            return Err(OptionFailure::Unknown);
        }
        let named_type = match field.type_name.as_str() {
            "" => None,
            name => Some(
                self.symbols
                    .find_type(name, scope, self.budget)?
                    .ok_or(OptionFailure::Unknown)?,
            ),
        };
        Ok(InterpretedField { field, named_type })
    }

    fn encode_value(
        &mut self,
        member: &InterpretedField<'_>,
        value: &Value,
        output: &mut Vec<u8>,
    ) -> Result<(), OptionFailure> {
        let number = member.field.number().cast_unsigned();
        let scalar = member.field.field_type();
        // Confluent's registry normalizes `(a).b.c = 1, (a).b.d = 2` to a list for `b`, whose parts merge.
        let is_message = matches!(member.named_type.map(|symbol| symbol.item), Some(Item::Message(_)));
        match (value, member.named_type) {
            (Value::List(items), _) if is_message || member.field.label() == Label::Repeated => {
                for item in items {
                    self.encode_value(member, item, output)?;
                }
            }
            (Value::Message(entries), Some(message)) if is_message => {
                let mut encoded = Vec::new();
                for (name, value) in &entries.0 {
                    let inner = match name.strip_prefix('[').and_then(|name| name.strip_suffix(']')) {
                        Some(extension) => self.find_extension(message.name, extension)?,
                        // Confluent's registry normalizes `(a).(b) = 1` to `(a) = { b: 1 }`, without the brackets.
                        None => match self.find_field(message.name, name) {
                            Err(OptionFailure::Unknown) => self.find_extension(message.name, name)?,
                            found => found?,
                        },
                    };
                    self.encode_value(&inner, value, &mut encoded)?;
                }
                wire::put_bytes(number, &encoded, output);
            }
            (Value::Word(word), Some(symbol)) => {
                let Item::Enum(choice) = symbol.item else {
                    return Err(OptionFailure::Unknown);
                };
                self.budget.spend(choice.values.len() / 8)?;
                let named = choice.values.iter().find(|value| value.name == *word);
                let bits = named.map(|value| i64::from(value.number()).cast_unsigned());
                let bits = bits.or_else(|| wire::bits_of(Type::Enum, word));
                wire::put_bits(number, Type::Enum, bits.ok_or(OptionFailure::Unknown)?, output);
            }
            (Value::Word(word), None) => {
                wire::put_bits(
                    number,
                    scalar,
                    wire::bits_of(scalar, word).ok_or(OptionFailure::Unknown)?,
                    output,
                );
            }
            (Value::String(bytes), None) if scalar == Type::Bytes => wire::put_bytes(number, bytes, output),
            (Value::String(bytes), None) if scalar == Type::String && str::from_utf8(bytes).is_ok() => {
                wire::put_bytes(number, bytes, output);
            }
            _ => return Err(OptionFailure::Unknown),
        }
        Ok(())
    }
}
