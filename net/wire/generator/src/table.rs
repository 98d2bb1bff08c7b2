//! Reads the table of definitions; its notation is described at its head.

use std::fmt;

/// A range of versions, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Versions {
    pub(crate) first: i16,
    /// `i16::MAX` for "and all later ones".
    pub(crate) last: i16,
}

impl Versions {
    /// `A-B`, `A+` or `A`; `None` for anything else.
    fn parse(text: &str) -> Option<Self> {
        let (first, last) = match (text.strip_suffix('+'), text.split_once('-')) {
            (Some(first), _) => (first, i16::MAX),
            (None, Some((first, last))) => (first, last.parse().ok()?),
            (None, None) => (text, text.parse().ok()?),
        };
        let first = first.parse().ok()?;
        Some(Self { first, last })
    }

    /// Those that are in both.
    pub(crate) fn and(self, other: Self) -> Option<Self> {
        let first = self.first.max(other.first);
        let last = self.last.min(other.last);
        (first <= last).then_some(Self { first, last })
    }

    /// Whether all of `other` are in it.
    pub(crate) fn covers(self, other: Self) -> bool {
        self.and(other) == Some(other)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.last {
            last if last == self.first => write!(f, "{last}"),
            last => write!(f, "{}–{last}", self.first),
        }
    }
}

/// One API.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) name: String,
    pub(crate) key: i16,
    /// Those that Kafka serves.
    pub(crate) versions: Versions,
    /// First version with compact lengths and tagged fields; `i16::MAX` if there is none.
    pub(crate) flexible_from: i16,
    /// Those that we serve.
    pub(crate) served: Option<Versions>,
    /// Those that ApiVersions names.
    pub(crate) offered: Option<Versions>,
    pub(crate) note: String,
    pub(crate) request: Vec<Field>,
    pub(crate) response: Vec<Field>,
    /// The API whose response this one has, in place of its own.
    pub(crate) response_of: Option<String>,
}

/// One field of a message or structure.
#[derive(Debug)]
pub(crate) struct Field {
    /// As Kafka writes it: `TopicId`.
    pub(crate) name: String,
    /// Without `[]`.
    pub(crate) element: String,
    /// The API that defines `element`, if it is another one.
    pub(crate) element_of: Option<String>,
    pub(crate) is_array: bool,
    /// `None` if it is in every version of what it belongs to.
    pub(crate) versions: Option<Versions>,
    /// Versions in which it may be null.
    pub(crate) nullable: Option<Versions>,
    pub(crate) tag: Option<u32>,
    pub(crate) default: Option<String>,
    pub(crate) ignorable: bool,
    /// Those of its structure, if that is defined here.
    pub(crate) fields: Vec<Field>,
}

impl Field {
    pub(crate) fn is_structure(&self) -> bool {
        self.element.starts_with(|c: char| c.is_ascii_uppercase())
    }
}

struct Line<'a> {
    number: usize,
    depth: usize,
    text: &'a str,
}

impl Line<'_> {
    fn error(&self, what: &str) -> String {
        format!("line {}: {what}: {}", self.number, self.text)
    }
}

/// Reads all APIs.
pub(crate) fn parse(text: &str) -> Result<Vec<Api>, String> {
    let mut lines = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let text = line.trim_start();
        if !text.is_empty() && !text.starts_with('#') {
            lines.push(Line {
                number: at + 1,
                depth: (line.len() - text.len()) / 2,
                text,
            });
        }
    }
    let mut rest = &lines[..];
    let mut apis = Vec::new();
    while let Some((head, after)) = rest.split_first() {
        let end = after.iter().position(|l| l.depth == 0).unwrap_or(after.len());
        apis.push(parse_api(head, &after[..end])?);
        rest = &after[end..];
    }
    Ok(apis)
}

fn parse_api(head: &Line<'_>, body: &[Line<'_>]) -> Result<Api, String> {
    let mut words = head.text.split_whitespace();
    let mut api = Api {
        name: words.next().unwrap_or_default().to_owned(),
        key: -1,
        versions: Versions { first: 0, last: 0 },
        flexible_from: i16::MAX,
        served: None,
        offered: None,
        note: String::new(),
        request: Vec::new(),
        response: Vec::new(),
        response_of: None,
    };
    while let Some(word) = words.next() {
        let value = words.next().ok_or_else(|| head.error("a word without a value"))?;
        let versions = Versions::parse(value).ok_or_else(|| head.error("not a number or versions"))?;
        match word {
            "key" => api.key = versions.first,
            "versions" => api.versions = versions,
            "flexible" => api.flexible_from = versions.first,
            "served" => api.served = Some(versions),
            "offered" => api.offered = Some(versions),
            _ => return Err(head.error("unknown word")),
        }
    }
    let mut rest = body;
    while let Some((line, after)) = rest.split_first() {
        let end = after.iter().position(|l| l.depth <= 1).unwrap_or(after.len());
        match line.text.split_once(' ').unwrap_or((line.text, "")) {
            ("note", text) => text.clone_into(&mut api.note),
            ("request", "") => api.request = parse_fields(&after[..end])?,
            ("response", "") => api.response = parse_fields(&after[..end])?,
            ("response", other) => api.response_of = Some(other.to_owned()),
            _ => return Err(line.error("neither note, request nor response")),
        }
        rest = &after[end..];
    }
    Ok(api)
}

fn parse_fields(lines: &[Line<'_>]) -> Result<Vec<Field>, String> {
    let mut rest = lines;
    let mut fields = Vec::new();
    while let Some((line, after)) = rest.split_first() {
        let end = after.iter().position(|l| l.depth <= line.depth).unwrap_or(after.len());
        let mut field = parse_field(line)?;
        field.fields = parse_fields(&after[..end])?;
        fields.push(field);
        rest = &after[end..];
    }
    Ok(fields)
}

fn parse_field(line: &Line<'_>) -> Result<Field, String> {
    let mut words = line.text.split_whitespace().peekable();
    let name = words.next().unwrap_or_default().to_owned();
    let kind = words.next().ok_or_else(|| line.error("a field without a type"))?;
    let path = kind.trim_start_matches("[]");
    let (element_of, element) = path
        .split_once('.')
        .map_or((None, path), |(api, name)| (Some(api), name));
    let mut field = Field {
        name,
        is_array: path.len() < kind.len(),
        element: element.to_owned(),
        element_of: element_of.map(str::to_owned),
        versions: None,
        nullable: None,
        tag: None,
        default: None,
        ignorable: false,
        fields: Vec::new(),
    };
    while let Some(word) = words.next() {
        let mut value = || words.next().ok_or_else(|| line.error("an attribute without a value"));
        match word {
            "tag" => field.tag = Some(value()?.parse().map_err(|_| line.error("not a tag"))?),
            "default" => field.default = Some(value()?.to_owned()),
            "ignorable" => field.ignorable = true,
            "nullable" => {
                let versions = words.peek().and_then(|w| Versions::parse(w));
                if versions.is_some() {
                    words.next();
                }
                let always = Versions {
                    first: 0,
                    last: i16::MAX,
                };
                field.nullable = Some(versions.unwrap_or(always));
            }
            versions => {
                let versions = Versions::parse(versions).ok_or_else(|| line.error("unknown attribute"))?;
                field.versions = Some(versions);
            }
        }
    }
    Ok(field)
}
