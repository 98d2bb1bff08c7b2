//! Makes a parsed file what `protoc` would: types have their full names and kinds, and options are
//! compiled. A name that nothing defines stays as it is written.

use std::collections::HashSet;

use super::{
    descriptor::{Enum, Field, File, Message, Service, Type},
    options::{self, Uncompiled},
    symbols::{Item, Symbols, join},
};
use crate::formats::{error::FormatError, work::Budget};

pub(super) fn link(symbols: &Symbols<'_>, uncompiled: Uncompiled, budget: &mut Budget) -> Result<File, FormatError> {
    let mut linker = Linker {
        symbols,
        uncompiled,
        budget,
    };
    let file = symbols.own_file;
    let mut linked = file.clone();
    put_implied_last(&mut linked.messages, file.extensions.iter());
    let scope = &file.package;
    linker.link_options(&mut linked.options, "FileOptions", scope)?;
    linker.link_declarations(&mut linked.messages, &mut linked.enums, &mut linked.extensions, scope)?;
    for service in &mut linked.services {
        linker.link_service(service, scope)?;
    }
    Ok(linked)
}

struct Linker<'a> {
    symbols: &'a Symbols<'a>,
    uncompiled: Uncompiled,
    budget: &'a mut Budget,
}

impl<'a> Linker<'a> {
    fn link_declarations(
        &mut self,
        messages: &mut [Message],
        enums: &mut [Enum],
        extensions: &mut [Field],
        scope: &str,
    ) -> Result<(), FormatError> {
        for message in messages {
            self.link_message(message, scope)?;
        }
        for choice in enums {
            self.link_options(&mut choice.options, "EnumOptions", scope)?;
            for value in &mut choice.values {
                self.link_options(&mut value.options, "EnumValueOptions", scope)?;
            }
        }
        extensions
            .iter_mut()
            .try_for_each(|field| self.link_field(field, scope))
    }

    fn link_message(&mut self, message: &mut Message, enclosing_scope: &str) -> Result<(), FormatError> {
        put_implied_last(&mut message.messages, message.fields.iter().chain(&message.extensions));
        let scope = &join(enclosing_scope, &message.name);
        self.link_options(&mut message.options, "MessageOptions", scope)?;
        for field in &mut message.fields {
            self.link_field(field, scope)?;
        }
        for oneof in &mut message.oneofs {
            self.link_options(&mut oneof.options, "OneofOptions", scope)?;
        }
        for range in &mut message.extension_ranges {
            self.link_options(&mut range.options, "ExtensionRangeOptions", scope)?;
        }
        self.link_declarations(
            &mut message.messages,
            &mut message.enums,
            &mut message.extensions,
            scope,
        )
    }

    fn link_field(&mut self, field: &mut Field, scope: &str) -> Result<(), FormatError> {
        self.qualify(&mut field.extendee, scope)?;
        match self.qualify(&mut field.type_name, scope)? {
            Some(Item::Enum(_)) => field.set_field_type(Type::Enum),
            Some(_) if field.field_type.is_none() => field.set_field_type(Type::Message),
            _ => {}
        }
        self.link_options(&mut field.options, "FieldOptions", scope)
    }

    fn link_service(&mut self, service: &mut Service, scope: &str) -> Result<(), FormatError> {
        self.link_options(&mut service.options, "ServiceOptions", scope)?;
        for method in &mut service.methods {
            self.qualify(&mut method.input_type, scope)?;
            self.qualify(&mut method.output_type, scope)?;
            self.link_options(&mut method.options, "MethodOptions", scope)?;
        }
        Ok(())
    }

    fn qualify(&mut self, type_name: &mut String, scope: &str) -> Result<Option<Item<'a>>, FormatError> {
        if type_name.is_empty() {
            return Ok(None);
        }
        let found = self.symbols.find_type(type_name, scope, self.budget)?;
        Ok(found.map(|symbol| {
            *type_name = format!(".{}", symbol.name);
            symbol.item
        }))
    }

    fn link_options(&mut self, encoded: &mut Vec<u8>, kind: &str, scope: &str) -> Result<(), FormatError> {
        *encoded = options::interpret(encoded, kind, scope, self.uncompiled, self.symbols, self.budget)?;
        Ok(())
    }
}

/// A record names its message by positions, which in a text count only `message` declarations. So the
/// messages that the parser has made for maps and groups go last.
fn put_implied_last<'a>(messages: &mut [Message], fields: impl Iterator<Item = &'a Field>) {
    let groups = fields.filter(|field| field.field_type() == Type::Group);
    let groups: HashSet<&str> = groups.map(|field| field.type_name.as_str()).collect();
    messages.sort_by_cached_key(|message| options::is_compiled_map_entry(message) || groups.contains(&*message.name));
}
