//! A copy of a file's descriptor with only its messages and enums, measured and checked.
//!
//! `prost-reflect` assumes what `protoc` guarantees: it panics on an unknown syntax or a map entry of
//! the wrong shape. It also parses the values of options by recursion, so no option is copied.
//!
//! It refuses some names that registries hold: the fields `id` and `_id` in one message, and one
//! value's name in two enums. So fields and oneofs are named by their positions, and a field has its
//! own name as its `json_name`. A value's name begins with that of its enum: see [`name_of_value`].

use prost_reflect::{
    EnumDescriptor, EnumValueDescriptor,
    prost_types::{
        DescriptorProto, EnumDescriptorProto, EnumOptions, EnumValueDescriptorProto, FieldDescriptorProto,
        FileDescriptorProto, MessageOptions, OneofDescriptorProto,
        field_descriptor_proto::{Label, Type},
    },
};

use super::source::is_in_word;
use crate::{
    error::{SchemaError, SchemaMemory},
    limits::{NAME_BYTES_MAX, SCHEMA_DEPTH_MAX},
};

/// Estimated bytes of a declaration in the library, which keeps several copies.
const DECLARATION_BYTES: usize = 1_200;
/// The same for an import, with the files that it may make visible.
const IMPORT_BYTES: usize = 4_000;

/// No name of a schema has this character.
const SEPARATOR: char = ':';

/// The name that the schema gives to a value. The zero that an enum of proto3 lacks has none.
pub(super) fn name_of_value(value: &EnumValueDescriptor) -> Option<&str> {
    let (_, name) = value.name().split_once(SEPARATOR)?;
    Some(name).filter(|name| !name.is_empty())
}

pub(super) fn value_named(choice: &EnumDescriptor, name: &str) -> Option<EnumValueDescriptor> {
    let found = choice.get_value_by_name(&format!("{}{SEPARATOR}{name}", choice.name()));
    found.filter(|value| name_of_value(value).is_some())
}

/// The outline has no name and no imports yet.
pub(super) fn of(file: &FileDescriptorProto, memory: &mut SchemaMemory) -> Result<FileDescriptorProto, SchemaError> {
    let syntax = match file.syntax() {
        "" | "proto2" => "proto2",
        "proto3" => "proto3",
        other => {
            return Err(SchemaError::invalid(format_args!(
                "the syntax {other:?} is not supported"
            )));
        }
    };
    memory.add(IMPORT_BYTES * file.dependency.len())?;
    let mut scope = Scope {
        memory,
        is_proto3: syntax == "proto3",
        member_count: 0,
        name_bytes: 0,
        depth: 0,
    };
    let package = file.package();
    if package.len() > NAME_BYTES_MAX {
        return Err(SchemaError::LongName);
    }
    for name in package.split('.').filter(|_| !package.is_empty()) {
        scope.name(name)?;
        scope.name_bytes += name.len() + 1;
    }
    Ok(FileDescriptorProto {
        syntax: Some(syntax.to_owned()),
        package: Some(package.to_owned()).filter(|package| !package.is_empty()),
        message_type: all(&file.message_type, |message| scope.message(message))?,
        enum_type: all(&file.enum_type, |choice| scope.enumeration(choice))?,
        ..Default::default()
    })
}

fn all<T>(items: &[T], copy: impl FnMut(&T) -> Result<T, SchemaError>) -> Result<Vec<T>, SchemaError> {
    items.iter().map(copy).collect()
}

/// A package or message.
struct Scope<'a> {
    memory: &'a mut SchemaMemory,
    is_proto3: bool,
    /// Its fields and oneofs so far.
    member_count: usize,
    /// The length of its full name, which begins the full name of each declaration in it.
    name_bytes: usize,
    depth: usize,
}

impl Scope<'_> {
    /// Counts a declaration, and returns its checked name.
    fn name(&mut self, name: &str) -> Result<Option<String>, SchemaError> {
        if name.len() > NAME_BYTES_MAX {
            return Err(SchemaError::LongName);
        }
        if name.is_empty() || !name.chars().all(is_in_word) {
            return Err(SchemaError::invalid(format_args!("{name:?} is not a name")));
        }
        self.memory
            .add(DECLARATION_BYTES + 4 * self.name_bytes + 8 * name.len())?;
        Ok(Some(name.to_owned()))
    }

    fn next_member(&mut self) -> Option<String> {
        self.member_count += 1;
        Some(format!("{SEPARATOR}{}", self.member_count))
    }

    fn message(&mut self, message: &DescriptorProto) -> Result<DescriptorProto, SchemaError> {
        if self.depth >= SCHEMA_DEPTH_MAX {
            return Err(SchemaError::TooDeep);
        }
        let name = self.name(message.name())?;
        let mut scope = Scope {
            memory: &mut *self.memory,
            is_proto3: self.is_proto3,
            member_count: 0,
            name_bytes: self.name_bytes + message.name().len() + 1,
            depth: self.depth + 1,
        };
        let oneof = |oneof: &OneofDescriptorProto| {
            scope.name(oneof.name())?;
            let name = scope.next_member();
            Ok(OneofDescriptorProto { name, options: None })
        };
        Ok(DescriptorProto {
            name,
            oneof_decl: all(&message.oneof_decl, oneof)?,
            field: all(&message.field, |field| scope.field(field))?,
            nested_type: all(&message.nested_type, |nested| scope.message(nested))?,
            enum_type: all(&message.enum_type, |choice| scope.enumeration(choice))?,
            options: is_map_entry(message)?.then(|| MessageOptions {
                map_entry: Some(true),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    fn field(&mut self, field: &FieldDescriptorProto) -> Result<FieldDescriptorProto, SchemaError> {
        let name = self.name(field.name())?;
        self.memory.add(4 * field.type_name().len())?;
        Ok(FieldDescriptorProto {
            json_name: name,
            name: self.next_member(),
            number: field.number,
            label: Some(field.label().into()),
            r#type: field.r#type.map(|_| field.r#type().into()),
            type_name: field.type_name.clone(),
            oneof_index: field.oneof_index,
            proto3_optional: field.proto3_optional,
            ..Default::default()
        })
    }

    fn enumeration(&mut self, choice: &EnumDescriptorProto) -> Result<EnumDescriptorProto, SchemaError> {
        let name = self.name(choice.name())?;
        let prefix = format!("{}{SEPARATOR}", choice.name());
        let value = |value: &EnumValueDescriptorProto| {
            self.memory.add(8 * prefix.len())?;
            Ok(EnumValueDescriptorProto {
                name: self.name(value.name())?.map(|name| format!("{prefix}{name}")),
                number: value.number,
                options: None,
            })
        };
        let mut values = all(&choice.value, value)?;
        // The library needs the zero first, and Confluent's registry sorts negative numbers before it.
        if self.is_proto3 {
            values.sort_by_key(|value| value.number() != 0);
            if values.first().is_some_and(|first| first.number() != 0) {
                let zero = EnumValueDescriptorProto {
                    name: Some(prefix),
                    number: Some(0),
                    options: None,
                };
                values.insert(0, zero);
            }
        }
        Ok(EnumDescriptorProto {
            name,
            value: values,
            // The option that allows them was dropped.
            options: Some(EnumOptions {
                allow_alias: Some(true),
                ..Default::default()
            }),
            ..Default::default()
        })
    }
}

fn is_map_entry(message: &DescriptorProto) -> Result<bool, SchemaError> {
    // Confluent's registry writes maps out as messages with this option, which the parser leaves
    // uninterpreted.
    let has_option = |options: &MessageOptions| {
        let mut names = options.uninterpreted_option.iter().flat_map(|option| &option.name);
        options.map_entry() || names.any(|name| name.name_part == "map_entry")
    };
    if !message.options.as_ref().is_some_and(has_option) {
        return Ok(false);
    }
    let is_single = |field: &FieldDescriptorProto, number| field.number() == number && field.label() != Label::Repeated;
    let is_key = |key: &FieldDescriptorProto| {
        use Type::{Bytes, Double, Enum, Float, Group, Message};
        key.type_name().is_empty() && !matches!(key.r#type(), Double | Float | Bytes | Enum | Group | Message)
    };
    match &message.field[..] {
        [key, value] if is_single(key, 1) && is_single(value, 2) && is_key(key) => Ok(true),
        _ => Err(SchemaError::invalid(format_args!(
            "{} is not a valid map entry",
            message.name()
        ))),
    }
}
