//! What a new schema must satisfy beyond its syntax, so that clients can load it, and Millrace can
//! decode its values.

use std::{
    collections::{HashMap, HashSet},
    ops::RangeInclusive,
};

use millrace_values::{SchemaError, load_protobuf_text};

use super::{
    descriptor::{Enum, Field, File, Message, ProtoFile, Type},
    options::is_compiled_map_entry,
    spelling::{Place, Spelling, tag},
    symbols::{Symbols, join},
};
use crate::formats::{
    error::{FormatError, refuse},
    work::{Budget, Referenced},
};

/// The numbers of fields that Protobuf's libraries keep for themselves.
const LIBRARY_NUMBERS: RangeInclusive<i32> = 19_000..=19_999;
/// Estimated bytes of a decoder that one step builds.
const DECODER_BYTES_PER_STEP: usize = 128;

pub(super) fn check(
    sources: &[ProtoFile],
    spelling: &Spelling,
    references: &[Referenced<'_>],
    budget: &mut Budget,
) -> Result<(), FormatError> {
    let symbols = &Symbols::of(sources, budget)?;
    let file = symbols.own_file;
    let mut checker = Checker {
        symbols,
        imports: Imports::of(sources),
        budget,
    };
    let root = spelling.root();
    check_public_imports(sources, &root)?;
    let scope = Scope {
        name: &file.package,
        place: &root,
        tags: tag::IN_FILE,
        messages: &file.messages,
        enums: &file.enums,
        extensions: &file.extensions,
    };
    let services = || root.each(tag::FILE_SERVICES, &file.services);
    scope.check_names(services().map(|(place, service)| (place, &service.name)))?;
    checker.check_declarations(&scope)?;
    for (place, method) in services().flat_map(|(place, service)| place.each(tag::SERVICE_METHODS, &service.methods)) {
        checker.check_type(&method.input_type, &file.package, &place)?;
        checker.check_type(&method.output_type, &file.package, &place)?;
    }
    check_decoder(&spelling.text, references, budget)
}

/// A record names its message by positions. A client with a descriptor counts groups among them, and the readers of the
/// stored text do not.
pub(super) fn check_positions<'a>(
    messages: &[Message],
    fields: impl Iterator<Item = &'a Field>,
) -> Result<(), FormatError> {
    let groups = fields.filter(|field| field.field_type() == Type::Group);
    let groups = HashSet::<&str>::from_iter(groups.filter_map(|field| field.type_name.rsplit('.').next()));
    let is_group = |message: &&Message| groups.contains(message.name.as_str());
    let mut from_first_group = messages.iter().skip_while(|message| !is_group(message));
    if let Some(group) = from_first_group.next()
        && let Some(later) = from_first_group.find(|message| !is_group(message) && !is_compiled_map_entry(message))
    {
        refuse!(
            "records of the message `{}` would be read as another one: declare it before the group `{}`",
            later.name,
            group.name
        );
    }
    (messages.iter()).try_for_each(|one| check_positions(&one.messages, one.fields.iter().chain(&one.extensions)))
}

/// Those pass their types on, so they are not there only for options.
fn check_public_imports(sources: &[ProtoFile], root: &Place<'_>) -> Result<(), FormatError> {
    let file = &sources[0].file;
    let mut missing: HashSet<&String> = file.imports_at(&file.public_imports).collect();
    sources.iter().for_each(|source| _ = missing.remove(&source.path));
    match root
        .each(tag::FILE_IMPORTS, &file.imports)
        .find(|(_, path)| missing.contains(path))
    {
        Some((place, path)) => Err(place.refusal(format_args!(
            "the import `{path}` is not built in; register that file, and add a reference with this name"
        ))),
        None => Ok(()),
    }
}

/// The decoder's library has further rules, such as that two imports do not declare one name.
fn check_decoder(text: &str, references: &[Referenced<'_>], budget: &mut Budget) -> Result<(), FormatError> {
    let owned = |reference: &Referenced<'_>| (reference.name.to_owned(), reference.text.to_owned());
    let references: Vec<_> = references.iter().map(owned).collect();
    match load_protobuf_text(&references, text) {
        Ok(bytes) => budget.spend(bytes / DECODER_BYTES_PER_STEP),
        Err(SchemaError::LongName) => Err(FormatError::LongName),
        Err(SchemaError::Invalid { reason }) => Err(FormatError::invalid(format_args!(
            "{reason}; correct the file and its imports, so that protoc compiles them"
        ))),
        Err(other) => Err(FormatError::invalid(format_args!("{other}; split the schema"))),
    }
}

struct Imports<'a> {
    /// The schema's own file, its imports, and what those import publicly.
    visible: HashSet<*const File>,
    /// The first of those that is neither a reference nor built in. It may only define options.
    missing: Option<&'a str>,
}

impl<'a> Imports<'a> {
    fn of(sources: &'a [ProtoFile]) -> Self {
        let own = &sources[0].file;
        let by_path: HashMap<&String, &File> = sources.iter().map(|source| (&source.path, &source.file)).collect();
        let mut visible = HashSet::from([std::ptr::from_ref(own)]);
        let mut missing = None;
        let mut waiting: Vec<&String> = own.imports.iter().rev().collect();
        while let Some(path) = waiting.pop() {
            match by_path.get(path) {
                Some(&file) if visible.insert(file) => waiting.extend(file.imports_at(&file.public_imports)),
                Some(_) => {}
                None => missing = missing.or(Some(path.as_str())),
            }
        }
        Self { visible, missing }
    }
}

/// A file or a message.
struct Scope<'a> {
    name: &'a str,
    place: &'a Place<'a>,
    tags: tag::Declarations,
    messages: &'a [Message],
    enums: &'a [Enum],
    extensions: &'a [Field],
}

impl<'a> Scope<'a> {
    /// `others` are a file's services, or a message's fields and extensions.
    fn check_names(&self, others: impl Iterator<Item = (Place<'a>, &'a String)>) -> Result<(), FormatError> {
        let messages = self.place.each(self.tags.messages, self.messages);
        let enums = self.place.each(self.tags.enums, self.enums);
        let names = others
            .chain(messages.map(|(place, message)| (place, &message.name)))
            .chain(enums.map(|(place, choice)| (place, &choice.name)));
        check_distinct(self.name, names)
    }
}

fn check_distinct<'a>(
    scope: &str,
    mut names: impl Iterator<Item = (Place<'a>, &'a String)>,
) -> Result<(), FormatError> {
    let mut seen = HashSet::new();
    match names.find(|(_, name)| !seen.insert(*name)) {
        Some((place, name)) => {
            Err(place.refusal(format_args!("`{}` is declared twice; rename one", join(scope, name))))
        }
        None => Ok(()),
    }
}

struct Checker<'a> {
    symbols: &'a Symbols<'a>,
    imports: Imports<'a>,
    budget: &'a mut Budget,
}

impl Checker<'_> {
    fn check_declarations(&mut self, scope: &Scope<'_>) -> Result<(), FormatError> {
        for (place, message) in scope.place.each(scope.tags.messages, scope.messages) {
            self.check_message(&join(scope.name, &message.name), message, &place)?;
        }
        for (place, choice) in scope.place.each(scope.tags.enums, scope.enums) {
            let name = join(scope.name, &choice.name);
            if choice.values.is_empty() {
                return Err(place.refusal(format_args!("the enum `{name}` needs at least one value")));
            }
            let values = place.each(tag::ENUM_VALUES, &choice.values);
            check_distinct(&name, values.map(|(place, value)| (place, &value.name)))?;
        }
        for (place, extension) in scope.place.each(scope.tags.extensions, scope.extensions) {
            self.check_type(&extension.extendee, scope.name, &place.member(tag::FIELD_EXTENDEE))?;
            self.check_type(&extension.type_name, scope.name, &place)?;
        }
        Ok(())
    }

    fn check_message(&mut self, name: &str, message: &Message, place: &Place<'_>) -> Result<(), FormatError> {
        let scope = Scope {
            name,
            place,
            tags: tag::IN_MESSAGE,
            messages: &message.messages,
            enums: &message.enums,
            extensions: &message.extensions,
        };
        let fields = || place.each(tag::MESSAGE_FIELDS, &message.fields);
        let members = fields().chain(place.each(scope.tags.extensions, scope.extensions));
        scope.check_names(members.map(|(place, field)| (place, &field.name)))?;
        // The entry of a map is not in the text, so its types are checked at the map's field.
        let entries = message.messages.iter().filter(|nested| is_compiled_map_entry(nested));
        let entries: HashMap<&String, &[Field]> = entries.map(|entry| (&entry.name, &entry.fields[..])).collect();
        let mut numbers = HashSet::new();
        for (place, field) in fields() {
            (self.budget).spend(1 + (message.reserved_ranges.len() + message.reserved_names.len()) / 8)?;
            let number = field.number();
            if !numbers.insert(number) {
                return Err(place.refusal(format_args!(
                    "two fields of `{name}` have the number {number}; give `{}` another",
                    field.name
                )));
            }
            let mut ranges = message.reserved_ranges.iter();
            if ranges.any(|range| (range.start()..range.end()).contains(&number))
                || message.reserved_names.contains(&field.name)
            {
                return Err(place.refusal(format_args!(
                    "the field `{}` of `{name}` has a reserved name or number; choose another",
                    field.name
                )));
            }
            if LIBRARY_NUMBERS.contains(&number) {
                return Err(place.refusal(format_args!(
                    "Protobuf reserves the numbers 19000 to 19999; give the field `{}` another",
                    field.name
                )));
            }
            let parts = entries.get(&field.type_name).copied().unwrap_or_default();
            for typed in parts.iter().chain([field]) {
                self.check_type(&typed.type_name, name, &place)?;
            }
        }
        self.check_declarations(&scope)
    }

    /// A scalar has an empty `type_name`.
    fn check_type(&mut self, type_name: &str, scope: &str, place: &Place<'_>) -> Result<(), FormatError> {
        if type_name.is_empty() {
            return Ok(());
        }
        let found = self.symbols.find_type(type_name, scope, self.budget)?;
        if found.is_some_and(|symbol| self.imports.visible.contains(&std::ptr::from_ref(symbol.file))) {
            return Ok(());
        }
        Err(match self.imports.missing {
            Some(path) => place.refusal(format_args!(
                "the type `{type_name}` is not defined, and the import `{path}` is not built in; register the file \
                 that defines the type, and add a reference with the name of its import"
            )),
            None => place.refusal(format_args!(
                "the type `{type_name}` is not defined; define it, or import its file"
            )),
        })
    }
}
