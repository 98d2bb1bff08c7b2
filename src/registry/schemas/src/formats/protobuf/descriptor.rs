//! The messages of `google/protobuf/descriptor.proto` that describe a file. Unlike those of
//! `prost-types`, they keep all options as encoded messages, and so do not lose custom options.

use std::collections::HashSet;

use prost::Message as _;
use prost_types::FileDescriptorProto;
pub(super) use prost_types::field_descriptor_proto::{Label, Type};

/// The highest number of a field.
pub(super) const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct File {
    #[prost(string, optional, tag = "1")]
    pub(super) name: Option<String>,
    #[prost(string, tag = "2")]
    pub(super) package: String,
    #[prost(string, repeated, tag = "3")]
    pub(super) imports: Vec<String>,
    #[prost(message, repeated, tag = "4")]
    pub(super) messages: Vec<Message>,
    #[prost(message, repeated, tag = "5")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "6")]
    pub(super) services: Vec<Service>,
    #[prost(message, repeated, tag = "7")]
    pub(super) extensions: Vec<Field>,
    #[prost(bytes, tag = "8")]
    pub(super) options: Vec<u8>,
    /// Indexes of `imports`.
    #[prost(int32, repeated, packed = "false", tag = "10")]
    pub(super) public_imports: Vec<i32>,
    /// Indexes of `imports`.
    #[prost(int32, repeated, packed = "false", tag = "11")]
    pub(super) weak_imports: Vec<i32>,
    /// Empty if the file does not say it, which means `proto2`.
    #[prost(string, tag = "12")]
    pub(super) syntax: String,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Message {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    pub(super) messages: Vec<Message>,
    #[prost(message, repeated, tag = "4")]
    pub(super) enums: Vec<Enum>,
    #[prost(message, repeated, tag = "5")]
    pub(super) extension_ranges: Vec<Range>,
    #[prost(message, repeated, tag = "6")]
    pub(super) extensions: Vec<Field>,
    #[prost(bytes, tag = "7")]
    pub(super) options: Vec<u8>,
    #[prost(message, repeated, tag = "8")]
    pub(super) oneofs: Vec<Oneof>,
    #[prost(message, repeated, tag = "9")]
    pub(super) reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "10")]
    pub(super) reserved_names: Vec<String>,
}

/// `end` is exclusive in a message, and inclusive in an enum.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Range {
    #[prost(int32, optional, tag = "1")]
    pub(super) start: Option<i32>,
    #[prost(int32, optional, tag = "2")]
    pub(super) end: Option<i32>,
    #[prost(bytes, tag = "3")]
    pub(super) options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Field {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) extendee: String,
    #[prost(int32, optional, tag = "3")]
    pub(super) number: Option<i32>,
    #[prost(enumeration = "Label", optional, tag = "4")]
    pub(super) label: Option<i32>,
    /// Absent for a named type that is not resolved yet.
    #[prost(enumeration = "Type", optional, tag = "5")]
    pub(super) field_type: Option<i32>,
    /// Empty for a scalar.
    #[prost(string, tag = "6")]
    pub(super) type_name: String,
    #[prost(string, optional, tag = "7")]
    pub(super) default_value: Option<String>,
    #[prost(bytes, tag = "8")]
    pub(super) options: Vec<u8>,
    #[prost(int32, optional, tag = "9")]
    pub(super) oneof_index: Option<i32>,
    #[prost(string, optional, tag = "10")]
    pub(super) json_name: Option<String>,
    /// If it is true, `oneof_index` names a oneof that the text does not have.
    #[prost(bool, optional, tag = "17")]
    pub(super) proto3_optional: Option<bool>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Oneof {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(bytes, tag = "2")]
    pub(super) options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Enum {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) values: Vec<EnumValue>,
    #[prost(bytes, tag = "3")]
    pub(super) options: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub(super) reserved_ranges: Vec<Range>,
    #[prost(string, repeated, tag = "5")]
    pub(super) reserved_names: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct EnumValue {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(int32, optional, tag = "2")]
    pub(super) number: Option<i32>,
    #[prost(bytes, tag = "3")]
    pub(super) options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Service {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(message, repeated, tag = "2")]
    pub(super) methods: Vec<Method>,
    #[prost(bytes, tag = "3")]
    pub(super) options: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Method {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) input_type: String,
    #[prost(string, tag = "3")]
    pub(super) output_type: String,
    #[prost(bytes, tag = "4")]
    pub(super) options: Vec<u8>,
    #[prost(bool, optional, tag = "5")]
    pub(super) client_streaming: Option<bool>,
    #[prost(bool, optional, tag = "6")]
    pub(super) server_streaming: Option<bool>,
}

/// A file, and the path by which it is imported.
#[derive(Clone)]
pub(super) struct ProtoFile {
    /// Empty for the schema's own file.
    pub(super) path: String,
    pub(super) file: File,
}

impl From<FileDescriptorProto> for File {
    fn from(mut file: FileDescriptorProto) -> Self {
        file.source_code_info = None;
        Self::decode(file.encode_to_vec().as_slice()).expect("both types describe one message, of at most 32 levels")
    }
}

/// As a text names the type, such as `int32`.
pub(super) fn scalar_name(scalar: Type) -> String {
    scalar.as_str_name()["TYPE_".len()..].to_lowercase()
}

impl File {
    pub(super) fn is_proto3(&self) -> bool {
        self.syntax == "proto3"
    }

    pub(super) fn imports_at(&self, indexes: &[i32]) -> impl Iterator<Item = &String> {
        let indexes = indexes.iter().filter_map(|index| usize::try_from(*index).ok());
        indexes.filter_map(|index| self.imports.get(index))
    }

    /// Public and weak imports stay so.
    pub(super) fn change_imports(&mut self, change: impl FnOnce(&mut Vec<String>)) {
        let public = self.imports_at(&self.public_imports).cloned().collect();
        let weak = self.imports_at(&self.weak_imports).cloned().collect();
        change(&mut self.imports);
        let indexes_of = |paths: HashSet<String>| {
            let listed = (0..).zip(&self.imports).filter(|(_, path)| paths.contains(*path));
            listed.map(|(index, _)| index).collect()
        };
        self.public_imports = indexes_of(public);
        self.weak_imports = indexes_of(weak);
    }
}

impl Field {
    /// The index of the oneof in which the text declares the field.
    pub(super) fn declared_oneof(&self) -> Option<usize> {
        let index = self.oneof_index.filter(|_| !self.proto3_optional())?;
        usize::try_from(index).ok()
    }

    /// As the text names the type.
    pub(super) fn type_text(&self) -> String {
        if self.type_name.is_empty() {
            scalar_name(self.field_type())
        } else {
            self.type_name.clone()
        }
    }
}
