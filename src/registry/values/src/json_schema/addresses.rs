//! Finds what a `$ref` names, among a schema and its references. No address is ever fetched.

use std::collections::HashMap;

use indexmap::IndexMap;
use percent_encoding::percent_decode_str;
use url::Url;

use super::{
    draft::Draft,
    steps::{OutOfSteps, Steps},
};
use crate::ordered_json::{Json, Members};

/// Bytes of addresses that one step reads.
const BYTES_PER_STEP: usize = 16;
/// The address of a schema that has no `$id`, against which relative ones are resolved.
const ROOT: &str = "registry:///";
/// What `$recursiveAnchor` is called among the dynamic anchors. No other has an empty name.
pub(super) const RECURSIVE_ANCHOR: &str = "";

/// An index of [`Addresses::resources`].
pub(super) type ResourceId = usize;

/// A document, or a schema in it that has an `$id`. It is what `#` means.
pub(super) struct Resource<'a> {
    json: &'a Json,
    address: Url,
    pub(super) document: ResourceId,
    pub(super) draft: Draft,
    /// Whether a `$schema` has named the draft.
    pub(super) is_draft_named: bool,
    anchors: HashMap<&'a str, Located<'a>>,
    pub(super) dynamic_anchors: IndexMap<&'a str, Located<'a>>,
}

/// A schema, and where it is.
#[derive(Clone, Copy)]
pub(super) struct Located<'a> {
    pub(super) json: &'a Json,
    pub(super) resource: ResourceId,
}

#[derive(Default)]
pub(super) struct Addresses<'a> {
    pub(super) resources: Vec<Resource<'a>>,
    by_json: HashMap<*const Json, ResourceId>,
    by_address: HashMap<Url, ResourceId>,
    /// By the name of a reference, and by id, as they are written.
    by_name: IndexMap<&'a str, Located<'a>>,
    /// Of all those names.
    name_bytes: usize,
}

impl<'a> Addresses<'a> {
    /// The schema itself comes first, with an empty name.
    pub(super) fn add_document(
        &mut self,
        name: &'a str,
        json: &'a Json,
        default_draft: Draft,
        steps: &mut Steps,
    ) -> Result<Located<'a>, OutOfSteps> {
        let root = Url::parse(ROOT).expect("a valid address");
        let named_draft = Draft::named_by(json);
        let resource = self.add_resource(Resource {
            json,
            address: join(&root, name, steps)?.unwrap_or(root),
            document: self.resources.len(),
            draft: named_draft.unwrap_or(default_draft),
            is_draft_named: named_draft.is_some(),
            anchors: HashMap::new(),
            dynamic_anchors: IndexMap::new(),
        });
        let located = Located { json, resource };
        if !name.is_empty() {
            self.name_bytes += name.len();
            self.by_name.insert(name.trim_end_matches('#'), located);
        }
        self.add_schemas(located, steps)?;
        Ok(located)
    }

    fn add_resource(&mut self, resource: Resource<'a>) -> ResourceId {
        let id = self.resources.len();
        self.by_json.insert(resource.json, id);
        self.by_address.entry(resource.address.clone()).or_insert(id);
        self.resources.push(resource);
        id
    }

    /// Unknown keywords are searched too, since a `$ref` can point into them.
    fn add_schemas(&mut self, mut located: Located<'a>, steps: &mut Steps) -> Result<(), OutOfSteps> {
        let keywords = match located.json {
            Json::Object(keywords) => keywords,
            Json::Array(items) => {
                return (items.iter()).try_for_each(|json| self.add_schemas(Located { json, ..located }, steps));
            }
            _ => return Ok(()),
        };
        located.resource = self.apply_id(located, keywords, steps)?;
        self.add_names(located, keywords);
        for (keyword, json) in keywords.iter() {
            match (keyword.as_str(), json) {
                ("enum" | "const" | "default" | "examples", _) => {}
                (
                    "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies" | "dependentSchemas",
                    Json::Object(named),
                ) => (named.values()).try_for_each(|json| self.add_schemas(Located { json, ..located }, steps))?,
                _ => self.add_schemas(Located { json, ..located }, steps)?,
            }
        }
        Ok(())
    }

    /// Returns the resource of the schema's keywords.
    fn apply_id(&mut self, at: Located<'a>, keywords: &Members, steps: &mut Steps) -> Result<ResourceId, OutOfSteps> {
        let outer = &self.resources[at.resource];
        let id = text(keywords, if outer.draft == Draft::V4 { "id" } else { "$id" }).unwrap_or_default();
        let is_ignored = keywords.contains_key("$ref") && outer.draft.ignores_siblings_of_references();
        if is_ignored || id.is_empty() || id.starts_with('#') {
            return Ok(at.resource);
        }
        let address = join(&outer.address, id, steps)?.unwrap_or_else(|| outer.address.clone());
        if std::ptr::eq(outer.json, at.json) {
            self.by_address.entry(address.clone()).or_insert(at.resource);
            self.resources[at.resource].address = address;
            return Ok(at.resource);
        }
        let named_draft = Draft::named_by(at.json).filter(|_| outer.draft >= Draft::V2019);
        Ok(self.add_resource(Resource {
            json: at.json,
            address,
            document: outer.document,
            draft: named_draft.unwrap_or(outer.draft),
            is_draft_named: outer.is_draft_named || named_draft.is_some(),
            anchors: HashMap::new(),
            dynamic_anchors: IndexMap::new(),
        }))
    }

    /// Names are taken in the spellings of all drafts.
    fn add_names(&mut self, at: Located<'a>, keywords: &'a Members) {
        let id = text(keywords, "$id").or(text(keywords, "id")).unwrap_or_default();
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));
        if !name.is_empty() {
            self.name_bytes += name.len();
            self.by_name.entry(name).or_insert(at);
        }
        let resource = &mut self.resources[at.resource];
        let dynamic = text(keywords, "$dynamicAnchor");
        for anchor in [text(keywords, "$anchor"), dynamic, Some(fragment)]
            .into_iter()
            .flatten()
        {
            resource.anchors.entry(anchor).or_insert(at);
        }
        let is_recursive = keywords.get("$recursiveAnchor") == Some(&Json::Bool(true));
        let recursive = (is_recursive && std::ptr::eq(resource.json, at.json)).then_some(RECURSIVE_ANCHOR);
        for anchor in dynamic.into_iter().chain(recursive) {
            resource.dynamic_anchors.entry(anchor).or_insert(at);
        }
    }

    /// A schema that is written within `outer`.
    pub(super) fn inner(&self, outer: Located<'a>, json: &'a Json) -> Located<'a> {
        let own = self.by_json.get(&std::ptr::from_ref(json));
        let resource = own.copied().unwrap_or(outer.resource);
        Located { json, resource }
    }

    pub(super) fn top_of(&self, resource: ResourceId) -> Located<'a> {
        let json = self.resources[resource].json;
        Located { json, resource }
    }

    /// Follows the specification, and if that finds nothing, the habits of generators.
    pub(super) fn find(
        &self,
        reference: &str,
        from: ResourceId,
        steps: &mut Steps,
    ) -> Result<Option<Located<'a>>, OutOfSteps> {
        let (address, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let top = if address.is_empty() {
            Some(self.top_of(from))
        } else {
            self.find_resource(address, from, steps)?
        };
        let Some(top) = top else { return Ok(None) };
        if let Some(found) = self.find_within(top, fragment) {
            return Ok(Some(found));
        }
        // Generators give an `$id` to each property, and still point into the document.
        steps.spend(1 + self.resources.len() / BYTES_PER_STEP)?;
        let document = self.resources[top.resource].document;
        if fragment.starts_with('/') {
            return Ok(self.find_within(self.top_of(document), fragment));
        }
        let mut of_document = self.resources.iter().filter(|resource| resource.document == document);
        Ok(of_document.find_map(|resource| resource.anchors.get(fragment).copied()))
    }

    /// Failing the exact address, the longest name that ends it counts, and then a name that it ends.
    fn find_resource(
        &self,
        address: &str,
        from: ResourceId,
        steps: &mut Steps,
    ) -> Result<Option<Located<'a>>, OutOfSteps> {
        let absolute = join(&self.resources[from].address, address, steps)?;
        let exact = absolute.as_ref().and_then(|absolute| self.by_address.get(absolute));
        if let Some(found) = (exact.map(|id| self.top_of(*id))).or_else(|| self.by_name.get(address).copied()) {
            return Ok(Some(found));
        }
        steps.spend(self.by_name.len() + self.name_bytes / BYTES_PER_STEP)?;
        let is_end_of = |whole: &str, end: &str| {
            let rest = whole.strip_suffix(end);
            rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
        };
        let absolute = absolute.as_ref().map_or(address, Url::as_str);
        let endings =
            (self.by_name.iter()).filter(|(name, _)| is_end_of(absolute, name.trim_start_matches(['.', '/'])));
        let address_end = address.trim_start_matches(['.', '/']);
        let longer = || self.by_name.iter().find(|(name, _)| is_end_of(name, address_end));
        let alike = endings.max_by_key(|(name, _)| name.len()).or_else(longer);
        Ok(alike.map(|(_, located)| *located))
    }

    fn find_within(&self, mut located: Located<'a>, fragment: &str) -> Option<Located<'a>> {
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.resources[located.resource].anchors.get(fragment).copied();
        }
        // RFC 6901
        for segment in percent_decode_str(fragment).decode_utf8().ok()?.split('/').skip(1) {
            let inner = match located.json {
                Json::Object(members) => members.get(&segment.replace("~1", "/").replace("~0", "~"))?,
                Json::Array(items) => items.get(segment.parse::<usize>().ok()?)?,
                _ => return None,
            };
            located = self.inner(located, inner);
        }
        Some(located)
    }
}

fn text<'a>(keywords: &'a Members, keyword: &str) -> Option<&'a str> {
    keywords.get(keyword)?.as_str()
}

/// The absolute address, without a fragment. `None` if `relative` is no address.
fn join(base: &Url, relative: &str, steps: &mut Steps) -> Result<Option<Url>, OutOfSteps> {
    steps.spend(1 + (base.as_str().len() + relative.len()) / 4)?;
    let without_fragment = relative.split_once('#').map_or(relative, |(address, _)| address);
    Ok(base.join(without_fragment).ok())
}
