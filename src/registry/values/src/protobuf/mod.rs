//! Protobuf. [`source`] reduces a `.proto` file to its messages and enums for protox's parser, and
//! [`outline`] checks the descriptor before `prost-reflect` gets it. Imports come from the schema's
//! references and from [`built_in`], never from files. [`measure`] bounds a value before
//! `prost-reflect` decodes it, and [`value`] writes the result as JSON. [`encode`] goes the other way.

mod built_in;
pub(crate) mod encode;
mod measure;
mod outline;
mod source;
mod value;

use std::collections::{BTreeSet, HashMap};

use base64::prelude::{BASE64_STANDARD, Engine};
use prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor, ReflectMessage,
    prost::Message,
    prost_types::{
        DescriptorProto, FieldDescriptorProto, FileDescriptorProto, MessageOptions, field_descriptor_proto::Type,
    },
};

pub use self::{built_in::file as built_in_file, source::Tokens};
use crate::{
    avro,
    error::{SchemaError, SchemaMemory, ValueError},
    frame::Framed,
    json::Json,
    limits::SCHEMA_MEMORY_MAX,
};

/// The name of the schema's own file. No import can have it, as it is not a relative path.
const ROOT: &str = "/schema.proto";

/// The messages of a schema's own file.
pub(crate) struct Schema(Vec<Declared>);

/// A message, and those that are declared within it.
struct Declared {
    descriptor: MessageDescriptor,
    /// `None` if it has a group. Some clients count that among the nested messages, and others do not.
    nested: Option<Vec<Declared>>,
}

impl Declared {
    fn of(descriptor: MessageDescriptor) -> Self {
        let has_group = descriptor.fields().any(|field| field.is_group());
        Self {
            nested: (!has_group).then(|| descriptor.child_messages().map(Self::of).collect()),
            descriptor,
        }
    }
}

/// A message that records can have.
pub(crate) struct Indexed {
    pub(crate) descriptor: MessageDescriptor,
    /// Its message indexes, encoded.
    pub(crate) indexes: Vec<u8>,
}

/// Adds the messages of a level, each before those within it. `path` leads to that level.
fn add_indexed(level: &[Declared], path: &[i64], all: &mut Vec<Indexed>) {
    for (index, declared) in (0..)
        .zip(level)
        .filter(|(_, declared)| !declared.descriptor.is_map_entry())
    {
        let path = [path, &[index]].concat();
        let written = if path == [0] { &[][..] } else { &path[..] };
        let mut indexes = Vec::new();
        avro::encode::long(written.len() as i64, &mut indexes);
        written
            .iter()
            .for_each(|index| avro::encode::long(*index, &mut indexes));
        let descriptor = declared.descriptor.clone();
        all.push(Indexed { descriptor, indexes });
        add_indexed(declared.nested.as_deref().unwrap_or_default(), &path, all);
    }
}

impl Schema {
    /// All its messages, in the order of the text.
    pub(crate) fn messages(&self) -> Vec<Indexed> {
        let mut all = Vec::new();
        add_indexed(&self.0, &[], &mut all);
        all
    }

    /// `references` are the paths and texts of the files that may be imported.
    pub(crate) fn parse(
        references: &[(String, String)],
        root: &str,
        memory: &mut SchemaMemory,
    ) -> Result<Self, SchemaError> {
        let mut files = Files {
            references,
            memory,
            pool: DescriptorPool::new(),
            exports: HashMap::new(),
            forwards: HashMap::new(),
        };
        let root = parse(root, files.memory)?;
        files.add(ROOT, root)?;
        let mut own = ROOT;
        while let Some(import) = files.forwards.get(own) {
            own = import;
        }
        let missing = || SchemaError::invalid(format_args!("its import {own} is not among its references"));
        let root = files.pool.get_file_by_name(own).ok_or_else(missing)?;
        Ok(Self(root.messages().map(Declared::of).collect()))
    }

    /// Returns the name of the message.
    pub(crate) fn write(&self, framed: &Framed<'_>, json: &mut Json<'_>) -> Result<&str, ValueError> {
        let mut payload = framed.payload;
        let descriptor = match framed.indexes {
            Some(mut indexes) => self.message(&mut indexes)?,
            None => self.message(&mut payload)?,
        };
        measure::check(descriptor, payload, json.bytes_max.saturating_mul(2))?;
        let message = DynamicMessage::decode(descriptor.clone(), payload).map_err(ValueError::mismatch)?;
        value::write(&message, json)?;
        Ok(descriptor.full_name())
    }

    /// Takes the message indexes: their count, and the position of the message at each level. No
    /// index stands for the first message.
    fn message(&self, input: &mut &[u8]) -> Result<&MessageDescriptor, ValueError> {
        let unknown = || ValueError::mismatch("the message indexes name no message of the schema");
        let unclear =
            || ValueError::mismatch("it names a message beside a group, and clients number those differently");
        let mut level = Some(&self.0);
        let mut found = self.0.first();
        for _ in 0..u64::try_from(avro::long(input)?).map_err(|_| unknown())? {
            let index = usize::try_from(avro::long(input)?).map_err(|_| unknown())?;
            let declared = level.ok_or_else(unclear)?.get(index).ok_or_else(unknown)?;
            level = declared.nested.as_ref();
            found = Some(declared);
        }
        let found = found.filter(|declared| !declared.descriptor.is_map_entry());
        Ok(&found.ok_or_else(unknown)?.descriptor)
    }
}

/// Loads a `.proto` file as a decoder does, and returns the estimated bytes that this has taken. `references` are the
/// paths and texts of the files that it may import.
///
/// # Errors
/// [`SchemaError`] if the values of this schema could not be decoded.
pub fn load_protobuf_text(references: &[(String, String)], text: &str) -> Result<usize, SchemaError> {
    let mut memory = SchemaMemory::default();
    Schema::parse(references, text, &mut memory)?;
    Ok(memory.0)
}

/// A registry returns a schema as text, or as the descriptor in Base64 that a client has registered.
fn parse(text: &str, memory: &mut SchemaMemory) -> Result<FileDescriptorProto, SchemaError> {
    let Ok(encoded) = BASE64_STANDARD.decode(text.trim()) else {
        let mut file = protox_parse::parse(ROOT, &source::declarations(text, memory)?).map_err(SchemaError::invalid)?;
        put_implied_last(&mut file.message_type, file.extension.iter());
        return Ok(file);
    };
    measure_descriptor(&encoded).map_err(SchemaError::invalid)?;
    FileDescriptorProto::decode(encoded.as_slice()).map_err(SchemaError::invalid)
}

/// Checks that an encoded `FileDescriptorProto` can be decoded within the limits of a schema.
pub fn measure_descriptor(encoded: &[u8]) -> Result<(), ValueError> {
    let descriptor = FileDescriptorProto::default().descriptor();
    measure::check(&descriptor, encoded, SCHEMA_MEMORY_MAX)
}

/// In a text, Confluent's message indexes count only `message` declarations (`toMessageIndexes` of
/// its Java library). The parser adds a message for each map field and group, and limits the nesting.
fn put_implied_last<'a>(messages: &mut [DescriptorProto], fields: impl Iterator<Item = &'a FieldDescriptorProto>) {
    let groups = fields.filter(|field| field.r#type() == Type::Group);
    let groups: BTreeSet<&str> = groups.map(|field| field.type_name()).collect();
    // The parser does not interpret the option of an entry that is written out, which therefore counts.
    let is_entry = |message: &DescriptorProto| message.options.as_ref().is_some_and(MessageOptions::map_entry);
    messages.sort_by_key(|message| is_entry(message) || groups.contains(message.name()));
    for message in messages {
        put_implied_last(&mut message.nested_type, message.field.iter().chain(&message.extension));
    }
}

struct Files<'a> {
    references: &'a [(String, String)],
    memory: &'a mut SchemaMemory,
    pool: DescriptorPool,
    /// For each file, the files that importing it makes visible; `None` while its imports are added.
    exports: HashMap<String, Option<BTreeSet<String>>>,
    /// The import of each file that is only one public import. Confluent's indexes refer to the imported file then.
    forwards: HashMap<String, String>,
}

impl Files<'_> {
    /// Adds a file after its imports. Public imports become plain ones, because the library can take
    /// exponential time for them. No file is added twice, which bounds the recursion.
    fn add(&mut self, path: &str, file: FileDescriptorProto) -> Result<(), SchemaError> {
        let mut outline = outline::of(&file, self.memory)?;
        let public: BTreeSet<i32> = file.public_dependency.iter().copied().collect();
        let imports = file.dependency.clone();
        if let ([import], [0]) = (&imports[..], &file.public_dependency[..])
            && file.message_type.is_empty()
            && file.enum_type.is_empty()
        {
            self.forwards.insert(path.to_owned(), import.clone());
        }
        drop(file);
        self.exports.insert(path.to_owned(), None);
        let (mut visible, mut exports) = (BTreeSet::new(), BTreeSet::from([path.to_owned()]));
        for (index, import) in (0..).zip(&imports) {
            if !self.exports.contains_key(import) {
                let found = match self.references.iter().find(|(path, _)| path == import) {
                    Some((_, text)) => parse(text, self.memory)?,
                    None => match built_in::file(import) {
                        Some(file) => file,
                        // It may only define options. If it has a type that is used, that is reported.
                        None => continue,
                    },
                };
                self.add(import, found)?;
            }
            let imported = self.exports[import].as_ref().ok_or(SchemaError::Cycle)?;
            visible.extend(imported.iter().cloned());
            if public.contains(&index) {
                exports.extend(imported.iter().cloned());
            }
        }
        outline.name = Some(path.to_owned());
        outline.dependency = visible.into_iter().collect();
        self.pool
            .add_file_descriptor_proto(outline)
            .map_err(SchemaError::invalid)?;
        self.exports.insert(path.to_owned(), Some(exports));
        Ok(())
    }
}
