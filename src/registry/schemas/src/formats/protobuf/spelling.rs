//! A file's text, and where each declaration stands in it. A descriptor keeps neither the lines that
//! errors name, nor the spelling that Confluent's registry prints, such as `reserved 2, 3;`.

use std::{fmt::Display, ops::Range};

use millrace_values::ProtobufTokens;

use crate::formats::error::FormatError;

/// The numbers of the fields of `descriptor.proto` that lead to a declaration.
pub(super) mod tag {
    pub(crate) const FILE_IMPORTS: i32 = 3;
    pub(crate) const FILE_SERVICES: i32 = 6;
    pub(crate) const MESSAGE_FIELDS: i32 = 2;
    pub(crate) const MESSAGE_EXTENSION_RANGES: i32 = 5;
    pub(crate) const FIELD_EXTENDEE: i32 = 2;
    pub(crate) const FIELD_DEFAULT: i32 = 7;
    pub(crate) const ENUM_VALUES: i32 = 2;
    pub(crate) const SERVICE_METHODS: i32 = 2;

    /// Of what both a file and a message declare.
    pub(crate) struct Declarations {
        pub(crate) messages: i32,
        pub(crate) enums: i32,
        pub(crate) extensions: i32,
    }

    pub(crate) const IN_FILE: Declarations = Declarations {
        messages: 4,
        enums: 5,
        extensions: 7,
    };
    pub(crate) const IN_MESSAGE: Declarations = Declarations {
        messages: 3,
        enums: 4,
        extensions: 6,
    };

    pub(crate) struct Reserved {
        pub(crate) ranges: i32,
        pub(crate) names: i32,
    }

    pub(crate) const MESSAGE_RESERVED: Reserved = Reserved { ranges: 9, names: 10 };
    pub(crate) const ENUM_RESERVED: Reserved = Reserved { ranges: 4, names: 5 };
}

#[derive(Clone, Copy, Default)]
pub(super) enum Origin {
    #[default]
    File,
    /// The text is printed from a descriptor, so its author does not know its lines.
    Descriptor,
}

pub(super) struct Span {
    /// The tags and indexes that lead to a part of the descriptor.
    pub(super) path: Vec<i32>,
    pub(super) bytes: Range<usize>,
}

/// The default one has no text, and knows no place.
#[derive(Default)]
pub(super) struct Spelling {
    pub(super) text: String,
    pub(super) origin: Origin,
    /// Sorted by their paths.
    pub(super) spans: Vec<Span>,
}

impl Spelling {
    pub(super) fn root(&self) -> Place<'_> {
        Place {
            spelling: self,
            path: Vec::new(),
        }
    }

    pub(super) fn refusal_at(&self, offset: usize, reason: impl Display) -> FormatError {
        let (before, after) = self.text.split_at(self.text.floor_char_boundary(offset));
        let start_of_line = before.rsplit('\n').next().unwrap_or_default();
        match self.origin {
            Origin::File => {
                let line = 1 + before.matches('\n').count();
                let column = 1 + start_of_line.chars().count();
                FormatError::invalid(format_args!("line {line}, column {column}: {reason}"))
            }
            Origin::Descriptor => {
                let line = format!("{start_of_line}{}", after.lines().next().unwrap_or_default());
                FormatError::invalid(format_args!("{reason} (the descriptor declares `{}`)", line.trim()))
            }
        }
    }

    fn find(&self, path: &[i32]) -> Option<Range<usize>> {
        let found = self.spans.binary_search_by(|span| span.path[..].cmp(path));
        Some(self.spans[found.ok()?].bytes.clone())
    }
}

/// A part of a descriptor. What the parser has implied, such as a map's entry, is not in the text.
#[derive(Clone)]
pub(super) struct Place<'a> {
    spelling: &'a Spelling,
    path: Vec<i32>,
}

impl<'a> Place<'a> {
    pub(super) fn member(&self, tag: i32) -> Self {
        Self {
            spelling: self.spelling,
            path: [&self.path[..], &[tag]].concat(),
        }
    }

    /// The `items` of the repeated field `tag`, each with its place.
    pub(super) fn each<'i, T>(&self, tag: i32, items: &'i [T]) -> impl Iterator<Item = (Self, &'i T)> + use<'a, 'i, T> {
        let list = self.member(tag);
        (0..).map(move |index| list.member(index)).zip(items)
    }

    pub(super) fn offset(&self) -> Option<usize> {
        Some(self.spelling.find(&self.path)?.start)
    }

    pub(super) fn tokens(&self) -> Option<ProtobufTokens<'a>> {
        let bytes = self.spelling.find(&self.path)?;
        self.spelling.text.get(bytes).map(ProtobufTokens)
    }

    /// Whether its statement goes on with a further item.
    pub(super) fn is_before_comma(&self) -> bool {
        let bytes = self.spelling.find(&self.path);
        let rest = bytes.and_then(|bytes| self.spelling.text.get(bytes.end..));
        rest.is_some_and(|rest| ProtobufTokens(rest).next() == Some(","))
    }

    /// Names this place, or else the nearest declaration around it.
    pub(super) fn refusal(&self, reason: impl Display) -> FormatError {
        let mut around = (1..=self.path.len()).rev().step_by(2);
        match around.find_map(|len| self.spelling.find(&self.path[..len])) {
            Some(bytes) => self.spelling.refusal_at(bytes.start, reason),
            None => FormatError::invalid(reason),
        }
    }
}
