//! Writes a `.proto` file in the layout of Confluent's registry, because a schema's GUID follows its
//! text: no comments, one declaration on each line, and an empty line before each section of a block.
//!
//! It departs from that registry where the text would lose a meaning: weak imports, the options and
//! declarations of a group, the quotes of a default of bytes, and the digits of a normalized number.

use std::collections::HashSet;

use indexmap::IndexMap;

use super::{
    descriptor::{Enum, FIELD_NUMBER_MAX, Field, File, Label, Message, Range, Service, Type},
    options::{self, Setting, plain_number, quoted},
    spelling::{Place, Spelling, tag},
    symbols::{Item, Symbols, join},
};
use crate::formats::{
    error::{FormatError, refuse},
    work::Budget,
};

#[derive(Clone, Copy)]
pub(super) enum Style<'a> {
    /// Of a parsed text, whose numbers and lists of ranges stay as they are written.
    Text(&'a Spelling),
    /// Of a client's descriptor. The entries of maps are written out, because the client counts them
    /// when it names a nested message by its position.
    Descriptor,
    /// The same without custom options, apart from Confluent's.
    Abridged,
    /// Options are sorted, and have one spelling.
    Normalized,
    /// The same without what one registry prints and another does not. It is never stored.
    Compared,
}

impl Style<'_> {
    fn is_compared(self) -> bool {
        matches!(self, Self::Compared)
    }

    fn has_one_spelling(self) -> bool {
        matches!(self, Self::Normalized | Self::Compared)
    }
}

pub(super) fn print(
    file: &File,
    symbols: &Symbols<'_>,
    style: Style<'_>,
    budget: &mut Budget,
) -> Result<String, FormatError> {
    let unwritten = Spelling::default();
    let place = match style {
        Style::Text(spelling) => spelling.root(),
        _ => unwritten.root(),
    };
    let mut text = String::new();
    if file.is_proto3() || !file.syntax.is_empty() && !style.has_one_spelling() {
        text += &format!("syntax = \"{}\";\n", file.syntax);
    }
    if !file.package.is_empty() {
        text += &format!("package {};\n", file.package);
    }
    let mut printer = Printer {
        is_proto3: file.is_proto3(),
        symbols,
        style,
        budget,
    };
    let mut scope = Scope::new(file.package.clone(), place, tag::IN_FILE, &file.messages);
    let extensions = printer.print_extensions(&file.extensions, &mut scope)?;
    let services = file.services.iter().map(|service| printer.print_service(service));
    let services = services.collect::<Result<_, _>>()?;
    let sections = [
        print_imports(file, style),
        printer.print_option_statements(&file.options, "FileOptions")?,
        printer.print_types(scope, &file.enums)?,
        extensions,
        services,
    ];
    for section in sections.iter().filter(|section| !section.is_empty()) {
        text.extend(["\n", section]);
    }
    // A request with an empty text means the subject's latest schema.
    if text.is_empty() {
        text += "syntax = \"proto2\";\n";
    }
    Ok(text)
}

/// A message, and where the text declares it.
#[derive(Clone)]
struct Declared<'a> {
    message: &'a Message,
    place: Place<'a>,
}

/// A file or a message.
struct Scope<'a> {
    name: String,
    place: Place<'a>,
    tags: tag::Declarations,
    /// A map or a group takes its message from here.
    messages: IndexMap<&'a str, Declared<'a>>,
    taken: HashSet<&'a str>,
    declared: &'a [Message],
    /// The position of the last message that is no entry of a map.
    last_plain: Option<usize>,
}

impl<'a> Scope<'a> {
    fn new(name: String, place: Place<'a>, tags: tag::Declarations, declared: &'a [Message]) -> Self {
        let messages = place.each(tags.messages, declared);
        let messages = messages.map(|(place, message)| (message.name.as_str(), Declared { message, place }));
        Self {
            name,
            messages: messages.collect(),
            place,
            tags,
            taken: HashSet::new(),
            last_plain: declared.iter().rposition(|message| !options::is_map_entry(message)),
            declared,
        }
    }

    /// Takes the message of this scope that is the field's type, if `is_implied` says so.
    fn take(&mut self, field: &Field, is_implied: impl Fn(&Message) -> bool) -> Option<Declared<'a>> {
        let simple_name = field.type_name.rsplit('.').next()?;
        let found = self.messages.get(simple_name)?;
        let is_own = field.type_name == simple_name || field.type_name == format!(".{}", join(&self.name, simple_name));
        (is_own && is_implied(found.message) && self.taken.insert(&found.message.name)).then(|| found.clone())
    }
}

/// The printed fields of a message or a oneof.
#[derive(Default)]
struct Members {
    fields: String,
    groups: String,
}

/// The fields of one `extend` share this.
#[derive(PartialEq, Eq, PartialOrd, Ord, Hash)]
struct ExtendBlock<'a> {
    extendee: &'a str,
    offset: Option<usize>,
}

struct Printer<'a> {
    is_proto3: bool,
    symbols: &'a Symbols<'a>,
    style: Style<'a>,
    budget: &'a mut Budget,
}

impl Printer<'_> {
    fn print_types(&mut self, scope: Scope<'_>, enums: &[Enum]) -> Result<String, FormatError> {
        let mut text = String::new();
        for (place, message) in scope.place.each(scope.tags.messages, scope.declared) {
            if !scope.taken.contains(message.name.as_str()) {
                let head = format!("message {}", message.name);
                text += &self.print_message(&head, Declared { message, place }, &scope.name)?;
            }
        }
        for (place, choice) in scope.place.each(scope.tags.enums, enums) {
            text += &self.print_enum(choice, &place)?;
        }
        Ok(text)
    }

    fn print_message(
        &mut self,
        head: &str,
        declared: Declared<'_>,
        enclosing_scope: &str,
    ) -> Result<String, FormatError> {
        let Declared { message, place } = declared;
        let name = join(enclosing_scope, &message.name);
        let mut scope = Scope::new(name, place.clone(), tag::IN_MESSAGE, &message.messages);
        let mut own = Members::default();
        // By index, in the order of their first fields.
        let mut members_of_oneofs: IndexMap<usize, Members> = IndexMap::new();
        for (place, field) in place.each(tag::MESSAGE_FIELDS, &message.fields) {
            let members = match field.declared_oneof() {
                Some(index) => members_of_oneofs.entry(index).or_default(),
                None => &mut own,
            };
            let section = match field.field_type() {
                Type::Group => &mut members.groups,
                _ => &mut members.fields,
            };
            *section += &self.print_field(field, &place, &mut scope)?;
        }
        let mut oneofs = String::new();
        for (index, Members { fields, groups }) in members_of_oneofs {
            let Some(oneof) = message.oneofs.get(index) else {
                refuse!("a field of `{}` is in a oneof that does not exist", scope.name);
            };
            let options = self.print_option_statements(&oneof.options, "OneofOptions")?;
            oneofs += &self.block(&format!("oneof {}", oneof.name), &[options, fields, groups])?;
        }
        let mut extension_ranges = Vec::new();
        for (place, range) in place.each(tag::MESSAGE_EXTENSION_RANGES, &message.extension_ranges) {
            let mut text = message_range(range, &place);
            // Each range of a statement has a copy of its options.
            if !place.is_before_comma() {
                let settings = options::read(&range.options, "ExtensionRangeOptions", self.symbols, self.budget)?;
                text += &self.bracketed(settings);
            }
            extension_ranges.push(Listed { text, place });
        }
        let reserved = print_reserved(
            place.each(tag::MESSAGE_RESERVED.ranges, &message.reserved_ranges),
            message_range,
            place.each(tag::MESSAGE_RESERVED.names, &message.reserved_names),
        );
        let sections = [
            reserved,
            self.print_option_statements(&message.options, "MessageOptions")?,
            own.fields,
            oneofs,
            own.groups,
            print_lists("extensions", extension_ranges),
            self.print_extensions(&message.extensions, &mut scope)?,
            self.print_types(scope, &message.enums)?,
        ];
        self.block(head, &sections)
    }

    /// Whether the text writes a map's entry out before another message, whose position would change without it.
    fn holds_position(&self, entry: &Message, scope: &Scope<'_>) -> bool {
        let unlinked = self
            .symbols
            .get(&join(&scope.name, &entry.name))
            .map(|symbol| symbol.item);
        let is_written_out = matches!(unlinked, Some(Item::Message(it)) if !options::is_compiled_map_entry(it));
        is_written_out && scope.messages.get_index_of(entry.name.as_str()) < scope.last_plain
    }

    fn print_field(&mut self, field: &Field, place: &Place<'_>, scope: &mut Scope<'_>) -> Result<String, FormatError> {
        self.budget.spend(4 + field.type_name.len() / 4)?;
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.declared_oneof().is_some() => "",
            Label::Optional if self.is_proto3 && !field.proto3_optional() => "",
            Label::Optional => "optional ",
        };
        let end = format!("= {}{}", field.number(), self.print_field_options(field, place)?);
        if field.field_type() == Type::Group {
            let Some(group) = scope.take(field, |_| true) else {
                refuse!("the group `{}` has no message of its own", field.name);
            };
            let head = format!("{label}group {} {end}", group.message.name);
            return self.print_message(&head, group, &scope.name);
        }
        let is_map = |entry: &Message| match self.style {
            Style::Descriptor | Style::Abridged => false,
            _ if self.holds_position(entry, scope) => false,
            // Confluent's registry normalizes an entry of any name to a map.
            Style::Compared => is_entry_of(entry, field),
            _ => is_entry_of(entry, field) && entry.name == camel_case(&format!("_{}_entry", field.name)),
        };
        let simple_name = field.type_name.rsplit('.').next().unwrap_or_default();
        let is_map = (scope.messages.get(simple_name)).is_some_and(|entry| is_map(entry.message));
        Ok(
            match scope.take(field, |_| is_map).map(|entry| &entry.message.fields[..]) {
                Some([key, value]) => format!(
                    "map<{}, {}> {} {end};\n",
                    key.type_text(),
                    value.type_text(),
                    field.name
                ),
                _ => format!("{label}{} {} {end};\n", field.type_text(), field.name),
            },
        )
    }

    fn print_field_options(&mut self, field: &Field, place: &Place<'_>) -> Result<String, FormatError> {
        let mut settings = options::read(&field.options, "FieldOptions", self.symbols, self.budget)?;
        if let Some(default) = &field.default_value {
            let written = place.member(tag::FIELD_DEFAULT).tokens();
            let literal = match (field.field_type(), written) {
                (Type::String, _) => quoted(default.as_bytes()),
                // A descriptor has bytes with their escapes.
                (Type::Bytes, _) => format!("\"{default}\""),
                (_, Some(tokens)) if field.type_name.is_empty() => tokens.collect(),
                // Compilers write a float with different numbers of digits.
                (Type::Float, _) if self.style.is_compared() => as_float(default).unwrap_or_else(|| default.clone()),
                _ => default.clone(),
            };
            settings.push(Setting::of_literal("default", literal));
        }
        // Some clients send the name that they have derived for each field.
        if let Some(name) = &field.json_name
            && !(self.style.is_compared() && *name == camel_case(&field.name))
        {
            settings.push(Setting::of_literal("json_name", quoted(name.as_bytes())));
        }
        Ok(self.bracketed(settings))
    }

    fn print_extensions(&mut self, extensions: &[Field], scope: &mut Scope<'_>) -> Result<String, FormatError> {
        let mut blocks: IndexMap<ExtendBlock<'_>, String> = IndexMap::new();
        for (place, field) in scope.place.each(scope.tags.extensions, extensions) {
            let block = ExtendBlock {
                extendee: &field.extendee,
                offset: place.member(tag::FIELD_EXTENDEE).offset(),
            };
            *blocks.entry(block).or_default() += &self.print_field(field, &place, scope)?;
        }
        if self.style.is_compared() {
            blocks.sort_keys();
        }
        let blocks = blocks.into_iter();
        let blocks = blocks.map(|(block, fields)| self.block(&format!("extend {}", block.extendee), &[fields]));
        blocks.collect()
    }

    fn print_enum(&mut self, choice: &Enum, place: &Place<'_>) -> Result<String, FormatError> {
        let mut body = print_reserved(
            place.each(tag::ENUM_RESERVED.ranges, &choice.reserved_ranges),
            |range, place| print_range(range.start(), range.end(), i32::MAX, place),
            place.each(tag::ENUM_RESERVED.names, &choice.reserved_names),
        );
        body += &self.print_option_statements(&choice.options, "EnumOptions")?;
        for value in &choice.values {
            let settings = options::read(&value.options, "EnumValueOptions", self.symbols, self.budget)?;
            body += &format!("{} = {}{};\n", value.name, value.number(), self.bracketed(settings));
        }
        self.block(&format!("enum {}", choice.name), &[body])
    }

    fn print_service(&mut self, service: &Service) -> Result<String, FormatError> {
        let mut methods = String::new();
        for method in &service.methods {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let input = format!("{}{}", stream(method.client_streaming()), method.input_type);
            let output = format!("{}{}", stream(method.server_streaming()), method.output_type);
            let mut text = format!("rpc {} ({input}) returns ({output})", method.name);
            let options = self.print_option_statements(&method.options, "MethodOptions")?;
            if !options.is_empty() {
                text = self.block(&text, &[options])?;
            }
            methods.extend([text.trim_end(), ";\n"]);
        }
        let options = self.print_option_statements(&service.options, "ServiceOptions")?;
        self.block(&format!("service {}", service.name), &[options, methods])
    }

    fn print_option_statements(&mut self, encoded: &[u8], kind: &str) -> Result<String, FormatError> {
        let settings = options::read(encoded, kind, self.symbols, self.budget)?;
        let options = self.print_settings(settings);
        Ok(options.iter().map(|option| format!("option {option};\n")).collect())
    }

    fn bracketed(&self, settings: Vec<Setting>) -> String {
        match &self.print_settings(settings)[..] {
            [] => String::new(),
            [single] => format!(" [{single}]"),
            several => format!(" [\n{}]", indented(&several.join(",\n"))),
        }
    }

    fn print_settings(&self, mut settings: Vec<Setting>) -> Vec<String> {
        match self.style {
            Style::Text(_) | Style::Descriptor => {}
            Style::Abridged => settings.retain(|setting| !setting.is_custom()),
            Style::Normalized | Style::Compared => settings = options::normalize(settings, self.symbols),
        }
        settings.iter().map(ToString::to_string).collect()
    }

    /// Each section is empty, or ends with a line break.
    fn block(&mut self, head: &str, sections: &[String]) -> Result<String, FormatError> {
        let mut text = format!("{head} {{");
        for section in sections.iter().filter(|section| !section.is_empty()) {
            text.extend(["\n", &indented(section)]);
        }
        self.budget.spend(2 + text.len() / 16)?;
        Ok(text + "}\n")
    }
}

/// Whether `map<K, V>` declares such a field and such a message.
fn is_entry_of(entry: &Message, field: &Field) -> bool {
    field.label() == Label::Repeated
        && matches!(&entry.fields[..], [key, value] if key.number() == 1 && value.number() == 2)
        && options::is_compiled_map_entry(entry)
}

/// The shortest spelling of the nearest number of 32 bits.
fn as_float(number: &str) -> Option<String> {
    Some(plain_number(number)?.parse::<f32>().ok()?.to_string())
}

/// As `protoc` derives a field's name in JSON.
fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut joined = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        joined.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        joined.extend(letters);
    }
    joined
}

/// Public imports go last.
fn print_imports(file: &File, style: Style<'_>) -> String {
    let public_indexes: HashSet<&i32> = file.public_imports.iter().collect();
    let weak_indexes: HashSet<&i32> = file.weak_imports.iter().collect();
    let mut private = String::new();
    let mut public = String::new();
    for (index, path) in (0..).zip(&file.imports) {
        let path = quoted(path.as_bytes());
        if public_indexes.contains(&index) {
            public += &format!("import public {path};\n");
        } else if !weak_indexes.contains(&index) {
            private += &format!("import {path};\n");
        } else if !style.is_compared() {
            private += &format!("import weak {path};\n");
        }
    }
    private + &public
}

/// A range or a name in a statement that can have several.
struct Listed<'a> {
    text: String,
    place: Place<'a>,
}

/// The statements are those of the text. Without a text, each item has its own.
fn print_lists(keyword: &str, mut items: Vec<Listed<'_>>) -> String {
    items.sort_by_cached_key(|item| item.place.offset());
    let mut text = String::new();
    for statement in items.split_inclusive(|item| !item.place.is_before_comma()) {
        let texts: Vec<&str> = statement.iter().map(|item| item.text.as_str()).collect();
        text += &format!("{keyword} {};\n", texts.join(", "));
    }
    text
}

fn print_reserved<'a>(
    ranges: impl Iterator<Item = (Place<'a>, &'a Range)>,
    print: impl Fn(&Range, &Place<'_>) -> String,
    names: impl Iterator<Item = (Place<'a>, &'a String)>,
) -> String {
    let ranges = ranges.map(|(place, range)| Listed {
        text: print(range, &place),
        place,
    });
    let names = names.map(|(place, name)| Listed {
        text: quoted(name.as_bytes()),
        place,
    });
    print_lists("reserved", ranges.chain(names).collect())
}

fn message_range(range: &Range, place: &Place<'_>) -> String {
    print_range(range.start(), range.end().saturating_sub(1), FIELD_NUMBER_MAX, place)
}

fn print_range(first: i32, last: i32, max: i32, place: &Place<'_>) -> String {
    let is_written_with_end = || place.tokens().into_iter().flatten().any(|token| token == "to");
    match last {
        _ if last == first && !is_written_with_end() => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

/// Confluent's registry indents empty lines too.
fn indented(text: &str) -> String {
    text.lines().flat_map(|line| ["  ", line, "\n"]).collect()
}
