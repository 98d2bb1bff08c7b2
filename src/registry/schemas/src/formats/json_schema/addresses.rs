//! Finds what a `$ref` names, among a schema and its references. No address is ever fetched.

use std::collections::HashMap;

use indexmap::IndexMap;
use millrace_values::ordered_json::Json;
use percent_encoding::percent_decode_str;

/// Bytes of names that one step compares with an address.
const BYTES_PER_STEP: usize = 16;

/// A schema, and where it is.
#[derive(Clone, Copy)]
pub(super) struct Located<'a> {
    pub(super) json: &'a Json,
    /// What `#` means: the document, or the nearest enclosing schema that has an `$id`.
    pub(super) resource: &'a Json,
    pub(super) document: &'a Json,
}

impl<'a> Located<'a> {
    pub(super) fn document(document: &'a Json) -> Self {
        Self {
            json: document,
            resource: document,
            document,
        }
    }

    /// A schema that is written within this one.
    pub(super) fn inner(self, json: &'a Json) -> Self {
        let is_resource = id_of(json).is_some_and(|id| !id.is_empty() && !id.starts_with('#'));
        Self {
            json,
            resource: if is_resource { json } else { self.resource },
            document: self.document,
        }
    }
}

/// A name that `$anchor` or `$id` gives to a schema within a document.
#[derive(PartialEq, Eq, Hash)]
struct Anchor<'a> {
    document: *const Json,
    name: &'a str,
}

#[derive(Default)]
pub(super) struct Addresses<'a> {
    /// By the name of a reference, and by `$id`.
    resources: IndexMap<&'a str, Located<'a>>,
    /// Of all those names.
    name_bytes: usize,
    anchors: HashMap<Anchor<'a>, Located<'a>>,
}

impl<'a> Addresses<'a> {
    pub(super) fn add_document(&mut self, name: &'a str, document: &'a Json) {
        let located = Located::document(document);
        if !name.is_empty() {
            self.name_bytes += name.len();
            self.resources.insert(name.trim_end_matches('#'), located);
        }
        self.add_ids(located);
    }

    fn add_ids(&mut self, located: Located<'a>) {
        let members = match located.json {
            Json::Object(members) => members,
            Json::Array(items) => return items.iter().for_each(|item| self.add_ids(located.inner(item))),
            _ => return,
        };
        let id = id_of(located.json).unwrap_or_default();
        let anchors = ["$anchor", "$dynamicAnchor"].map(|keyword| members.get(keyword).and_then(Json::as_str));
        for name in anchors.into_iter().flatten().chain(id.strip_prefix('#')) {
            let document = located.document;
            self.anchors.entry(Anchor { document, name }).or_insert(located);
        }
        if !id.is_empty() && !id.starts_with('#') {
            self.name_bytes += id.len();
            self.resources.entry(id.trim_end_matches('#')).or_insert(located);
        }
        members.values().for_each(|value| self.add_ids(located.inner(value)));
    }

    /// The steps that [`Self::find`] may take.
    pub(super) fn search_steps(&self, reference: &str) -> usize {
        if reference.starts_with('#') {
            return 1;
        }
        1 + self.resources.len() + self.name_bytes / BYTES_PER_STEP
    }

    pub(super) fn find(&self, reference: &str, from: Located<'a>) -> Option<Located<'a>> {
        let (address, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        if !address.is_empty() {
            return self.find_within(self.find_resource(address)?, fragment);
        }
        let resource = Located {
            json: from.resource,
            ..from
        };
        // Generators give an `$id` to each property, and still point into the document.
        (self.find_within(resource, fragment)).or_else(|| self.find_within(Located::document(from.document), fragment))
    }

    /// A relative address matches the end of a name, and a relative name the end of an address.
    fn find_resource(&self, address: &str) -> Option<Located<'a>> {
        let is_end_of = |whole: &str, end: &str| {
            let rest = whole.strip_suffix(end);
            rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
        };
        let address_end = address.trim_start_matches(['.', '/']);
        let is_alike =
            |name: &str| is_end_of(name, address_end) || is_end_of(address, name.trim_start_matches(['.', '/']));
        let alike = || self.resources.iter().find(|(name, _)| is_alike(name));
        let exact = self.resources.get(address);
        exact.or_else(|| alike().map(|(_, located)| located)).copied()
    }

    fn find_within(&self, mut located: Located<'a>, fragment: &str) -> Option<Located<'a>> {
        if !fragment.is_empty() && !fragment.starts_with('/') {
            let anchor = Anchor {
                document: located.document,
                name: fragment,
            };
            let anchors: &HashMap<Anchor<'_>, Located<'a>> = &self.anchors;
            return anchors.get(&anchor).copied();
        }
        // RFC 6901
        for segment in percent_decode_str(fragment).decode_utf8().ok()?.split('/').skip(1) {
            let inner = match located.json {
                Json::Object(members) => members.get(&segment.replace("~1", "/").replace("~0", "~"))?,
                Json::Array(items) => items.get(segment.parse::<usize>().ok()?)?,
                _ => return None,
            };
            located = located.inner(inner);
        }
        Some(located)
    }
}

/// Draft 4 has `id`, and later drafts `$id`.
fn id_of(json: &Json) -> Option<&str> {
    let members = json.as_object()?;
    members.get("$id").or_else(|| members.get("id"))?.as_str()
}
