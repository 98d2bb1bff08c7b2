//! What a new schema must satisfy beyond its syntax, so that clients can load it.

use std::collections::HashSet;

use super::{
    descriptor::{Enum, Field, File, Message},
    source::ProtoFile,
    symbols::{Symbols, join},
};
use crate::formats::{
    error::{FormatError, refuse},
    work::Budget,
};

pub(super) fn check(sources: &[ProtoFile], symbols: &Symbols<'_>, budget: &mut Budget) -> Result<(), FormatError> {
    let file = symbols.own_file;
    let mut checker = Checker {
        symbols,
        visible: visible_files(sources)?,
        budget,
    };
    let services = file.services.iter().map(|service| service.name.as_str());
    check_names(&file.package, &file.messages, &file.enums, services.collect())?;
    checker.check_declarations(&file.package, &file.messages, &file.enums, &file.extensions)?;
    for method in file.services.iter().flat_map(|service| &service.methods) {
        checker.check_type(&method.input_type, &file.package)?;
        checker.check_type(&method.output_type, &file.package)?;
    }
    Ok(())
}

/// The schema's own file, its imports, and what those import publicly.
fn visible_files(sources: &[ProtoFile]) -> Result<HashSet<*const File>, FormatError> {
    let own = &sources[0].file;
    let mut visible = HashSet::from([std::ptr::from_ref(own)]);
    let mut waiting: Vec<&String> = own.imports.iter().collect();
    while let Some(path) = waiting.pop() {
        let Some(ProtoFile { file, .. }) = sources.iter().find(|source| source.path == *path) else {
            refuse!("the import `{path}` is not built in; register that file, and add a reference with this name");
        };
        if visible.insert(file) {
            let indexes = file
                .public_imports
                .iter()
                .filter_map(|index| usize::try_from(*index).ok());
            waiting.extend(indexes.filter_map(|index| file.imports.get(index)));
        }
    }
    Ok(visible)
}

fn check_names<'a>(
    scope: &str,
    messages: &'a [Message],
    enums: &'a [Enum],
    mut names: Vec<&'a str>,
) -> Result<(), FormatError> {
    names.extend(messages.iter().map(|message| message.name.as_str()));
    names.extend(enums.iter().map(|choice| choice.name.as_str()));
    let mut seen = HashSet::new();
    match names.into_iter().find(|name| !seen.insert(*name)) {
        Some(name) => refuse!("`{}` is declared twice; rename one", join(scope, name)),
        None => Ok(()),
    }
}

struct Checker<'a> {
    symbols: &'a Symbols<'a>,
    visible: HashSet<*const File>,
    budget: &'a mut Budget,
}

impl Checker<'_> {
    fn check_declarations(
        &mut self,
        scope: &str,
        messages: &[Message],
        enums: &[Enum],
        extensions: &[Field],
    ) -> Result<(), FormatError> {
        for message in messages {
            self.check_message(&join(scope, &message.name), message)?;
        }
        for choice in enums {
            let name = join(scope, &choice.name);
            if choice.values.is_empty() {
                refuse!("the enum `{name}` needs at least one value");
            }
            check_names(
                &name,
                &[],
                &[],
                choice.values.iter().map(|value| value.name.as_str()).collect(),
            )?;
        }
        for extension in extensions {
            self.check_type(&extension.extendee, scope)?;
            self.check_type(&extension.type_name, scope)?;
        }
        Ok(())
    }

    fn check_message(&mut self, name: &str, message: &Message) -> Result<(), FormatError> {
        let members = message.fields.iter().chain(&message.extensions);
        let members = members.map(|field| field.name.as_str());
        check_names(name, &message.messages, &message.enums, members.collect())?;
        let mut numbers = HashSet::new();
        for field in &message.fields {
            (self.budget).spend(1 + (message.reserved_ranges.len() + message.reserved_names.len()) / 8)?;
            let number = field.number();
            if !numbers.insert(number) {
                refuse!(
                    "two fields of `{name}` have the number {number}; give `{}` another",
                    field.name
                );
            }
            let mut ranges = message.reserved_ranges.iter();
            if ranges.any(|range| (range.start()..range.end()).contains(&number))
                || message.reserved_names.contains(&field.name)
            {
                refuse!(
                    "the field `{}` of `{name}` has a reserved name or number; choose another",
                    field.name
                );
            }
            self.check_type(&field.type_name, name)?;
        }
        self.check_declarations(name, &message.messages, &message.enums, &message.extensions)
    }

    /// A scalar has an empty `type_name`.
    fn check_type(&mut self, type_name: &str, scope: &str) -> Result<(), FormatError> {
        if type_name.is_empty() {
            return Ok(());
        }
        let found = self.symbols.find_type(type_name, scope, self.budget)?;
        if !found.is_some_and(|symbol| self.visible.contains(&std::ptr::from_ref(symbol.file))) {
            refuse!("the type `{type_name}` is not defined; define it, or import its file");
        }
        Ok(())
    }
}
