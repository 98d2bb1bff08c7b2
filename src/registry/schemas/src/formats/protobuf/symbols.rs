//! The messages, enums and extensions of a schema and its imports, by their full names. A full name
//! has no leading dot.

use std::collections::HashMap;

use indexmap::IndexMap;

use super::{
    built_in::implied_files,
    descriptor::{Enum, Field, File, Message, ProtoFile},
};
use crate::{
    formats::{
        error::{FormatError, refuse},
        work::Budget,
    },
    limits::FULL_NAME_BYTES_MAX,
};

#[derive(Clone, Copy)]
pub(super) enum Item<'a> {
    Message(&'a Message),
    Enum(&'a Enum),
    Extension(&'a Field),
}

#[derive(Clone, Copy)]
struct Declared<'a> {
    item: Item<'a>,
    file: &'a File,
}

#[derive(Clone, Copy)]
pub(super) struct Symbol<'a> {
    pub(super) name: &'a str,
    pub(super) item: Item<'a>,
    pub(super) file: &'a File,
}

impl<'a> Symbol<'a> {
    /// The message or package in which the symbol is declared.
    pub(super) fn scope(&self) -> &'a str {
        self.name.rsplit_once('.').map_or("", |(scope, _)| scope)
    }
}

pub(super) struct Symbols<'a> {
    pub(super) own_file: &'a File,
    /// The file whose messages records name: the first that is more than one public import.
    pub(super) file_of_records: &'a File,
    /// Of two declarations with one name, the first counts. Those of the schema's own file are first.
    declared: IndexMap<String, Declared<'a>>,
    /// Indexes of `declared`, by the extended message and then by number.
    extensions: HashMap<String, HashMap<i32, usize>>,
}

impl<'a> Symbols<'a> {
    pub(super) fn of(sources: &'a [ProtoFile], budget: &mut Budget) -> Result<Self, FormatError> {
        let own_file = &sources[0].file;
        let is_only_import = |file: &File| {
            file.imports.len() == 1 && file.public_imports == [0] && file.messages.is_empty() && file.enums.is_empty()
        };
        let mut symbols = Self {
            own_file,
            // The source after a file with one import is that import.
            file_of_records: (sources.iter().map(|source| &source.file))
                .find(|file| !is_only_import(file))
                .unwrap_or(own_file),
            declared: IndexMap::new(),
            extensions: HashMap::new(),
        };
        for file in sources.iter().map(|source| &source.file).chain(implied_files()) {
            let items = items(&file.messages, &file.enums, &file.extensions);
            symbols.declare(file, &file.package, items, budget)?;
        }
        let mut extensions: HashMap<String, HashMap<i32, usize>> = HashMap::new();
        for (index, symbol) in symbols.all().enumerate() {
            if let Item::Extension(field) = symbol.item
                && let Some(extended) = symbols.find_type(&field.extendee, symbol.scope(), budget)?
            {
                let numbers = extensions.entry(extended.name.to_owned()).or_default();
                numbers.entry(field.number()).or_insert(index);
            }
        }
        symbols.extensions = extensions;
        Ok(symbols)
    }

    fn declare(
        &mut self,
        file: &'a File,
        scope: &str,
        declared: Vec<Item<'a>>,
        budget: &mut Budget,
    ) -> Result<(), FormatError> {
        for item in declared {
            budget.spend(2)?;
            let name = match item {
                Item::Message(message) => join(scope, &message.name),
                Item::Enum(choice) => join(scope, &choice.name),
                Item::Extension(field) => join(scope, &field.name),
            };
            if name.len() > FULL_NAME_BYTES_MAX {
                refuse!("a full name has more than {FULL_NAME_BYTES_MAX} bytes; shorten it: {name}");
            }
            self.declared.entry(name.clone()).or_insert(Declared { item, file });
            if let Item::Message(message) = item {
                let nested = items(&message.messages, &message.enums, &message.extensions);
                self.declare(file, &name, nested, budget)?;
            }
        }
        Ok(())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Symbol<'_>> {
        (0..self.declared.len()).filter_map(|index| self.at(index))
    }

    fn at(&self, index: usize) -> Option<Symbol<'_>> {
        let (name, &Declared { item, file }) = self.declared.get_index(index)?;
        Some(Symbol { name, item, file })
    }

    pub(super) fn get(&self, full_name: &str) -> Option<Symbol<'_>> {
        self.at(self.declared.get_index_of(full_name)?)
    }

    pub(super) fn extension_of(&self, message: &str, number: i32) -> Option<Symbol<'_>> {
        self.at(*self.extensions.get(message)?.get(&number)?)
    }

    /// The message or enum that `name` means within `scope`.
    pub(super) fn find_type(
        &self,
        name: &str,
        scope: &str,
        budget: &mut Budget,
    ) -> Result<Option<Symbol<'_>>, FormatError> {
        self.find(name, scope, |item| !matches!(item, Item::Extension(_)), budget)
    }

    pub(super) fn find_extension(
        &self,
        name: &str,
        scope: &str,
        budget: &mut Budget,
    ) -> Result<Option<Symbol<'_>>, FormatError> {
        self.find(name, scope, |item| matches!(item, Item::Extension(_)), budget)
    }

    /// Searches from the innermost scope outwards.
    fn find(
        &self,
        name: &str,
        mut scope: &str,
        is_wanted: fn(Item<'_>) -> bool,
        budget: &mut Budget,
    ) -> Result<Option<Symbol<'_>>, FormatError> {
        let relative = name.strip_prefix('.').inspect(|_| scope = "").unwrap_or(name);
        loop {
            budget.spend(1 + (scope.len() + relative.len()) / 64)?;
            let found = self.get(&join(scope, relative)).filter(|symbol| is_wanted(symbol.item));
            if found.is_some() || scope.is_empty() {
                return Ok(found);
            }
            scope = scope.rsplit_once('.').map_or("", |(outer, _)| outer);
        }
    }
}

pub(super) fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

fn items<'a>(messages: &'a [Message], enums: &'a [Enum], extensions: &'a [Field]) -> Vec<Item<'a>> {
    let types = messages.iter().map(Item::Message).chain(enums.iter().map(Item::Enum));
    types.chain(extensions.iter().map(Item::Extension)).collect()
}
