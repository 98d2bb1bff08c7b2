//! The parameters of a request. Unknown ones are ignored, because newer clients send them unasked.

use super::error::Refusal;

/// How a response has the text of a schema: the parameter `format`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Form {
    #[default]
    Stored,
    /// Protobuf as a descriptor in Base64.
    Serialized,
    /// Avro with the types of its references written out.
    Resolved,
    /// For people. Only this registry has it.
    Indented,
    /// In a list. Only this registry has it.
    Omitted,
}

#[derive(Default, Debug)]
pub(super) struct Query {
    pub(super) normalize: bool,
    pub(super) deleted: bool,
    pub(super) deleted_only: bool,
    pub(super) deleted_as_negative: bool,
    pub(super) latest_only: bool,
    pub(super) aliases: bool,
    pub(super) recursive: bool,
    pub(super) fetch_max_id: bool,
    /// Whether references name their contexts.
    pub(super) qualifies_references: bool,
    pub(super) permanent: bool,
    pub(super) verbose: bool,
    pub(super) force: bool,
    pub(super) default_to_global: bool,
    pub(super) form: Form,
    /// The version with which another one is compared.
    pub(super) since: Option<i32>,
    pub(super) subject: Option<String>,
    pub(super) subject_prefix: Option<String>,
    pub(super) context_prefix: String,
    /// The `type` of a rule that a version must have.
    pub(super) rule_type: Option<String>,
    /// Whether a list is narrowed by associations, and whether subjects without any are asked for too.
    filters_associations: bool,
    takes_unassociated: bool,
    /// The names and the values of properties that a version's metadata must have.
    pub(super) keys: Vec<String>,
    pub(super) values: Vec<String>,
    offset: usize,
    limit: Option<usize>,
}

impl Query {
    pub(super) fn parse(text: &str) -> Result<Self, Refusal> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*name {
                "normalize" => query.normalize = flag(&name, &value)?,
                "deleted" => query.deleted = flag(&name, &value)?,
                "deletedOnly" => query.deleted_only = flag(&name, &value)?,
                "deletedAsNegative" => query.deleted_as_negative = flag(&name, &value)?,
                "aliases" => query.aliases = flag(&name, &value)?,
                "recursive" => query.recursive = flag(&name, &value)?,
                "fetchMaxId" => query.fetch_max_id = flag(&name, &value)?,
                "referenceFormat" => query.qualifies_references = value == "qualified",
                "contextPrefix" => query.context_prefix = value.into_owned(),
                "ruleType" => query.rule_type = Some(value.into_owned()).filter(|name| !name.is_empty()),
                "lifecycle" if value.eq_ignore_ascii_case("none") => query.takes_unassociated = true,
                "lifecycle" | "resourceType" | "associationType" => query.filters_associations = true,
                "findTags" if !value.is_empty() => return Err(Refusal::UnsupportedPart { name: "findTags" }),
                "latestOnly" => query.latest_only = flag(&name, &value)?,
                "permanent" => query.permanent = flag(&name, &value)?,
                "verbose" => query.verbose = flag(&name, &value)?,
                "force" => query.force = flag(&name, &value)?,
                "defaultToGlobal" => query.default_to_global = flag(&name, &value)?,
                "format" => query.form = form(&value)?,
                "since" => query.since = Some(value.parse().map_err(|_| malformed(&name, &value, "a version"))?),
                "subject" => query.subject = Some(value.into_owned()).filter(|subject| !subject.is_empty()),
                "subjectPrefix" => query.subject_prefix = Some(value.into_owned()),
                "key" => query.keys.push(value.into_owned()),
                "value" => query.values.push(value.into_owned()),
                "offset" => query.offset = count(&name, &value)?.unwrap_or(0),
                "limit" => query.limit = count(&name, &value)?.filter(|limit| *limit > 0),
                _ => {}
            }
        }
        Ok(query)
    }

    /// Whether a list includes a version or a subject that is softly deleted, or one that is not.
    pub(super) fn includes(&self, is_deleted: bool) -> bool {
        if is_deleted {
            self.deleted || self.deleted_only
        } else {
            !self.deleted_only
        }
    }

    /// Whether a list includes a subject without associations, which no subject here has.
    pub(super) fn includes_unassociated(&self) -> bool {
        self.takes_unassociated || !self.filters_associations
    }

    pub(super) fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let limit = self.limit.unwrap_or(usize::MAX);
        items.into_iter().skip(self.offset).take(limit).collect()
    }
}

/// Confluent's registry ignores the forms that it does not know.
fn form(value: &str) -> Result<Form, Refusal> {
    match value.to_ascii_lowercase().as_str() {
        "serialized" => Ok(Form::Serialized),
        "resolved" => Ok(Form::Resolved),
        "indented" => Ok(Form::Indented),
        "omitted" => Ok(Form::Omitted),
        "ignore_extensions" => Err(Refusal::UnsupportedPart {
            name: "format=ignore_extensions",
        }),
        _ => Ok(Form::Stored),
    }
}

/// Python's client writes `True`.
fn flag(name: &str, value: &str) -> Result<bool, Refusal> {
    match value.to_ascii_lowercase().as_str() {
        "true" => Ok(true),
        "false" | "" => Ok(false),
        _ => Err(malformed(name, value, "`true` or `false`")),
    }
}

/// Clients send a negative number for none.
fn count(name: &str, value: &str) -> Result<Option<usize>, Refusal> {
    let number: i64 = value.parse().map_err(|_| malformed(name, value, "a number"))?;
    Ok(usize::try_from(number).ok())
}

fn malformed(name: &str, value: &str, expected: &str) -> Refusal {
    let reason = format!("`{name}` must be {expected}, and not `{value}`");
    Refusal::Malformed { reason }
}
