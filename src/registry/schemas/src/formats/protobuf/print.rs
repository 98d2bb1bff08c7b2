//! Writes a `.proto` file in the layout of Confluent's registry: no comments, one declaration on each
//! line, and an empty line between the sections of a block.

use std::collections::HashSet;

use indexmap::IndexMap;

use super::{
    descriptor::{Enum, FIELD_NUMBER_MAX, Field, File, Label, Message, Range, Service, Type},
    options::{self, quoted},
    symbols::{Symbols, join},
};
use crate::formats::{
    error::{FormatError, refuse},
    work::Budget,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    /// Of a parsed text.
    Text,
    /// Of a client's descriptor. The entries of maps are written out, because the client counts them
    /// when it names a nested message by its position.
    Descriptor,
    /// Options are sorted.
    Normalized,
}

pub(super) fn print(
    file: &File,
    symbols: &Symbols<'_>,
    style: Style,
    budget: &mut Budget,
) -> Result<String, FormatError> {
    let mut head = String::new();
    if file.is_proto3() {
        head += "syntax = \"proto3\";\n";
    } else if style != Style::Normalized {
        head += "syntax = \"proto2\";\n";
    }
    if !file.package.is_empty() {
        head += &format!("package {};\n", file.package);
    }
    let mut printer = Printer {
        is_proto3: file.is_proto3(),
        symbols,
        style,
        budget,
    };
    let mut scope = Scope::new(file.package.clone(), &file.messages);
    let extensions = printer.print_extensions(&file.extensions, &mut scope)?;
    let services = file.services.iter().map(|service| printer.print_service(service));
    let services = services.collect::<Result<_, _>>()?;
    Ok(sections([
        head,
        print_imports(file),
        printer.print_option_statements(&file.options, "FileOptions")?,
        printer.print_types(scope, &file.enums)?,
        extensions,
        services,
    ]))
}

/// A file or a message.
struct Scope<'a> {
    name: String,
    /// A map or a group takes its message from here.
    messages: IndexMap<&'a str, &'a Message>,
    taken: HashSet<&'a str>,
    declared: &'a [Message],
}

impl<'a> Scope<'a> {
    fn new(name: String, declared: &'a [Message]) -> Self {
        Self {
            name,
            messages: declared
                .iter()
                .map(|message| (message.name.as_str(), message))
                .collect(),
            taken: HashSet::new(),
            declared,
        }
    }

    /// Takes the message of this scope that is the field's type, if `is_implied` says so.
    fn take(&mut self, field: &Field, is_implied: impl Fn(&Message) -> bool) -> Option<&'a Message> {
        let simple_name = field.type_name.rsplit('.').next()?;
        let message = *self.messages.get(simple_name)?;
        let is_own = field.type_name == simple_name || field.type_name == format!(".{}", join(&self.name, simple_name));
        (is_own && is_implied(message) && self.taken.insert(&message.name)).then_some(message)
    }
}

struct Printer<'a> {
    is_proto3: bool,
    symbols: &'a Symbols<'a>,
    style: Style,
    budget: &'a mut Budget,
}

impl Printer<'_> {
    fn print_types(&mut self, scope: Scope<'_>, enums: &[Enum]) -> Result<String, FormatError> {
        let mut text = String::new();
        for message in scope.declared {
            if !scope.taken.contains(message.name.as_str()) {
                let body = self.print_body(message, &scope.name)?;
                text += &self.block(&format!("message {}", message.name), &body)?;
            }
        }
        for choice in enums {
            text += &self.print_enum(choice)?;
        }
        Ok(text)
    }

    fn print_body(&mut self, message: &Message, enclosing_scope: &str) -> Result<String, FormatError> {
        let mut scope = Scope::new(join(enclosing_scope, &message.name), &message.messages);
        let mut fields = String::new();
        // By index, in the order of their first fields.
        let mut members_of_oneofs: IndexMap<usize, String> = IndexMap::new();
        for field in &message.fields {
            let text = self.print_field(field, &mut scope)?;
            match field.declared_oneof() {
                Some(index) => *members_of_oneofs.entry(index).or_default() += &text,
                None => fields += &text,
            }
        }
        let mut oneofs = String::new();
        for (index, members) in members_of_oneofs {
            let Some(oneof) = message.oneofs.get(index) else {
                refuse!("a field of `{}` is in a oneof that does not exist", scope.name);
            };
            let options = self.print_option_statements(&oneof.options, "OneofOptions")?;
            oneofs += &self.block(&format!("oneof {}", oneof.name), &sections([options, members]))?;
        }
        let mut extension_ranges = String::new();
        for range in &message.extension_ranges {
            let options = self.read_options(&range.options, "ExtensionRangeOptions")?;
            extension_ranges += &format!("extensions {}{};\n", message_range(range), bracketed(&options));
        }
        let extensions = self.print_extensions(&message.extensions, &mut scope)?;
        Ok(sections([
            print_reserved(&message.reserved_ranges, message_range, &message.reserved_names),
            self.print_option_statements(&message.options, "MessageOptions")?,
            fields,
            oneofs,
            extension_ranges,
            self.print_types(scope, &message.enums)?,
            extensions,
        ]))
    }

    fn print_field(&mut self, field: &Field, scope: &mut Scope<'_>) -> Result<String, FormatError> {
        self.budget.spend(4 + field.type_name.len() / 4)?;
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.declared_oneof().is_some() => "",
            Label::Optional if self.is_proto3 && !field.proto3_optional() => "",
            Label::Optional => "optional ",
        };
        let end = format!("= {}{}", field.number(), self.print_field_options(field)?);
        if field.field_type() == Type::Group {
            let Some(group) = scope.take(field, |_| true) else {
                refuse!("the group `{}` has no message of its own", field.name);
            };
            let body = self.print_body(group, &scope.name)?;
            return self.block(&format!("{label}group {} {end}", group.name), &body);
        }
        let is_map = |entry: &Message| self.style != Style::Descriptor && is_entry_of(entry, field);
        Ok(match scope.take(field, is_map).map(|entry| &entry.fields[..]) {
            Some([key, value]) => format!(
                "map<{}, {}> {} {end};\n",
                key.type_text(),
                value.type_text(),
                field.name
            ),
            _ => format!("{label}{} {} {end};\n", field.type_text(), field.name),
        })
    }

    fn print_field_options(&mut self, field: &Field) -> Result<String, FormatError> {
        let mut options = self.read_options(&field.options, "FieldOptions")?;
        if let Some(default) = &field.default_value {
            options.push(match field.field_type() {
                Type::String => format!("default = {}", quoted(default.as_bytes())),
                // A descriptor has bytes with their escapes.
                Type::Bytes => format!("default = \"{default}\""),
                _ => format!("default = {default}"),
            });
        }
        // Some clients send the name that they have derived for each field.
        if let Some(name) = field
            .json_name
            .as_ref()
            .filter(|name| **name != camel_case(&field.name))
        {
            options.push(format!("json_name = {}", quoted(name.as_bytes())));
        }
        Ok(bracketed(&options))
    }

    fn print_extensions(&mut self, extensions: &[Field], scope: &mut Scope<'_>) -> Result<String, FormatError> {
        let mut text = String::new();
        for run in extensions.chunk_by(|one, next| one.extendee == next.extendee) {
            let fields = run.iter().map(|field| self.print_field(field, scope));
            let fields: String = fields.collect::<Result<_, _>>()?;
            text += &self.block(&format!("extend {}", run[0].extendee), &fields)?;
        }
        Ok(text)
    }

    fn print_enum(&mut self, choice: &Enum) -> Result<String, FormatError> {
        let mut values = String::new();
        for value in &choice.values {
            let options = self.read_options(&value.options, "EnumValueOptions")?;
            values += &format!("{} = {}{};\n", value.name, value.number(), bracketed(&options));
        }
        let enum_range = |range: &Range| print_range(range.start(), range.end(), i32::MAX);
        let reserved = print_reserved(&choice.reserved_ranges, enum_range, &choice.reserved_names);
        let options = self.print_option_statements(&choice.options, "EnumOptions")?;
        self.block(
            &format!("enum {}", choice.name),
            &sections([reserved, options + &values]),
        )
    }

    fn print_service(&mut self, service: &Service) -> Result<String, FormatError> {
        let mut methods = String::new();
        for method in &service.methods {
            let stream = |is_stream| if is_stream { "stream " } else { "" };
            let input = format!("{}{}", stream(method.client_streaming()), method.input_type);
            let output = format!("{}{}", stream(method.server_streaming()), method.output_type);
            let head = format!("rpc {} ({input}) returns ({output})", method.name);
            methods += &match self.print_option_statements(&method.options, "MethodOptions")?.as_str() {
                "" => format!("{head};\n"),
                options => self.block(&head, options)?,
            };
        }
        let options = self.print_option_statements(&service.options, "ServiceOptions")?;
        self.block(&format!("service {}", service.name), &sections([options, methods]))
    }

    fn print_option_statements(&mut self, encoded: &[u8], kind: &str) -> Result<String, FormatError> {
        let options = self.read_options(encoded, kind)?;
        Ok(options.iter().map(|option| format!("option {option};\n")).collect())
    }

    fn read_options(&mut self, encoded: &[u8], kind: &str) -> Result<Vec<String>, FormatError> {
        let mut settings = options::read(encoded, kind, self.symbols, self.budget)?;
        if self.style == Style::Normalized {
            settings.sort_by_cached_key(|setting| setting.name());
        }
        Ok(settings.iter().map(ToString::to_string).collect())
    }

    fn block(&mut self, head: &str, body: &str) -> Result<String, FormatError> {
        self.budget.spend(2 + body.len() / 16)?;
        if body.is_empty() {
            return Ok(format!("{head} {{}}\n"));
        }
        Ok(format!("{head} {{\n{}}}\n", indented(body)))
    }
}

/// Whether `map<K, V>` declares exactly this field and this message.
fn is_entry_of(entry: &Message, field: &Field) -> bool {
    field.label() == Label::Repeated
        && entry.name == camel_case(&format!("_{}_entry", field.name))
        && matches!(&entry.fields[..], [key, value] if key.number() == 1 && value.number() == 2)
        && options::is_compiled_map_entry(entry)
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
fn print_imports(file: &File) -> String {
    let public_indexes: HashSet<&i32> = file.public_imports.iter().collect();
    let weak_indexes: HashSet<&i32> = file.weak_imports.iter().collect();
    let mut private = String::new();
    let mut public = String::new();
    for (index, path) in (0..).zip(&file.imports) {
        let path = quoted(path.as_bytes());
        if public_indexes.contains(&index) {
            public += &format!("import public {path};\n");
        } else if weak_indexes.contains(&index) {
            private += &format!("import weak {path};\n");
        } else {
            private += &format!("import {path};\n");
        }
    }
    private + &public
}

fn print_reserved(ranges: &[Range], print: impl Fn(&Range) -> String, names: &[String]) -> String {
    let names = names.iter().map(|name| quoted(name.as_bytes()));
    let reserved = ranges.iter().map(print).chain(names);
    reserved.map(|reserved| format!("reserved {reserved};\n")).collect()
}

fn message_range(range: &Range) -> String {
    print_range(range.start(), range.end().saturating_sub(1), FIELD_NUMBER_MAX)
}

fn print_range(first: i32, last: i32, max: i32) -> String {
    match last {
        _ if last == first => first.to_string(),
        _ if last >= max => format!("{first} to max"),
        _ => format!("{first} to {last}"),
    }
}

fn bracketed(options: &[String]) -> String {
    match options {
        [] => String::new(),
        [single] => format!(" [{single}]"),
        several => format!(" [\n{}]", indented(&several.join(",\n"))),
    }
}

fn indented(text: &str) -> String {
    let indent = |line: &str| {
        if line.is_empty() {
            "\n".to_owned()
        } else {
            format!("  {line}\n")
        }
    };
    text.lines().map(indent).collect()
}

/// Each section is empty, or ends with a line break.
fn sections(sections: impl IntoIterator<Item = String>) -> String {
    let filled: Vec<String> = sections.into_iter().filter(|section| !section.is_empty()).collect();
    filled.join("\n")
}
