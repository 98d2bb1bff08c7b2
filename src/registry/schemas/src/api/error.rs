//! Why a request is refused, and the code by which Confluent's clients know the reason.

use thiserror::Error;

use crate::{
    formats::FormatError,
    limits::{
        CONTEXTS_MAX, REFERENCE_NAME_BYTES_MAX, REFERENCES_MAX, STORED_BYTES_MAX, SUBJECT_BYTES_MAX, VERSIONS_MAX,
    },
    store::{Subject, VersionName},
};

#[derive(Debug, Error)]
pub(super) enum Refusal {
    #[error("the registry has no such route")]
    UnknownRoute,
    #[error("the route does not take this method")]
    WrongMethod,
    #[error("the request is malformed: {reason}")]
    Malformed { reason: String },
    #[error("the request has more than {bytes_max} bytes")]
    LongRequest { bytes_max: usize },
    #[error("the response would have more than {bytes_max} bytes; ask for a part with `offset` and `limit`")]
    LongResponse { bytes_max: usize },
    #[error("this needs {needed}; ask an administrator for that ACL")]
    Denied { needed: String },

    #[error("Subject '{subject}' not found.")]
    NoSubject { subject: Subject },
    #[error("Version {} not found in the subject '{}'.", name.number, name.subject)]
    NoVersion { name: VersionName },
    #[error("Schema not found: {sought}")]
    NoSchema { sought: String },
    #[error("the subject `{subject}` is deleted already; add `permanent=true` to remove it for good")]
    SubjectDeleted { subject: Subject },
    #[error("the subject `{subject}` is not deleted yet; first delete it without `permanent=true`")]
    SubjectNotDeleted { subject: Subject },
    #[error("{name} is deleted already; add `permanent=true` to remove it for good")]
    VersionDeleted { name: VersionName },
    #[error("{name} is not deleted yet; first delete it without `permanent=true`")]
    VersionNotDeleted { name: VersionName },
    #[error(
        "the subject `{subject}` has no settings of its own; add `defaultToGlobal=true` for those that it inherits"
    )]
    NoConfig { subject: Subject },
    #[error("the subject `{subject}` has no mode of its own; add `defaultToGlobal=true` for the one that it inherits")]
    NoMode { subject: Subject },

    #[error(
        "Schema being registered is incompatible with an earlier schema for subject \"{subject}\": {}",
        reasons.join(" ")
    )]
    Incompatible { subject: Subject, reasons: Vec<String> },
    #[error("Invalid schema: {0}")]
    InvalidSchema(#[from] FormatError),
    #[error("Invalid schema: it refers to {target}, which does not exist; register that schema first")]
    MissingReference { target: VersionName },
    #[error("Invalid schema: its references form a cycle through {target}")]
    ReferenceCycle { target: VersionName },
    #[error(
        "Invalid schema: its references lead to both {one} and {other} under one name, and clients differ in which \
         they take; refer to schemas that all use the same one"
    )]
    TwoReferences { one: VersionName, other: VersionName },
    #[error(
        "Invalid schema: it refers to {meant}, but because of an alias its client gets {reached}, which differs; \
         write the reference with its context, and with a subject that is no alias"
    )]
    AliasedReference { meant: VersionName, reached: VersionName },
    #[error("Invalid schema: it refers to more than {REFERENCES_MAX} others, directly or not")]
    TooManyReferences,
    #[error("Invalid schema: the name of a reference has more than {REFERENCE_NAME_BYTES_MAX} bytes; shorten it")]
    LongReference,
    #[error("Invalid schema: the next version of `{}` is {}; leave `version` out", next.subject, next.number)]
    NotNextVersion { next: VersionName },
    #[error("the stored {name} cannot be used: {source}. Delete that version, or set the compatibility level NONE")]
    UnusableVersion { name: VersionName, source: FormatError },
    #[error("`{given}` is not a version; use a number from 1, or `latest`")]
    InvalidVersion { given: String },
    #[error(
        "`{given}` is not a compatibility level; use NONE, or BACKWARD, FORWARD or FULL with or without _TRANSITIVE"
    )]
    InvalidLevel { given: String },
    #[error("`{given}` is not a mode; use READWRITE, READONLY, READONLY_OVERRIDE or IMPORT")]
    InvalidMode { given: String },
    #[error("the setting `{name}` is not supported; leave it out")]
    UnsupportedSetting { name: String },
    #[error("`{name}` is not supported; leave it out")]
    UnsupportedPart { name: &'static str },
    #[error(
        "a subject needs a name of 1 to {SUBJECT_BYTES_MAX} bytes without control characters, and a context one of \
         letters, digits, `.`, `_` and `-`"
    )]
    InvalidSubject,
    #[error("the context `.__GLOBAL` has only settings, and no subjects; use another context")]
    GlobalSubject,

    #[error("`{subject}` is in the mode READONLY; change the mode first")]
    ReadOnly { subject: Subject },
    #[error("the subject `{subject}` is not in the mode IMPORT; leave `id` out, or change the mode")]
    NotImporting { subject: Subject },
    #[error("the subject `{subject}` is in the mode IMPORT; give the schema's `id`, or change the mode")]
    ImportWithoutId { subject: Subject },
    #[error("the id {id} belongs to another schema; import into another context")]
    IdTaken { id: i32 },
    #[error("{name} is another schema; delete it permanently first, or import into another context")]
    VersionTaken { name: VersionName },
    #[error("there are schemas already, whose ids an import may meet; add `force=true` to enter the mode IMPORT")]
    ImportIntoSchemas,
    #[error("the schema with the id {referrer_id} refers to {name}; delete that schema first, in the same way")]
    Referenced { name: VersionName, referrer_id: i32 },
    #[error("the context still has subjects; delete them permanently first")]
    ContextNotEmpty,

    #[error("the subject `{subject}` has {VERSIONS_MAX} versions; delete old ones permanently")]
    TooManyVersions { subject: Subject },
    #[error("the registry has had {CONTEXTS_MAX} contexts; use one of them")]
    TooManyContexts,
    #[error("the {numbers} are used up, because an import has taken the highest; use another {scope}")]
    NumbersUsedUp { numbers: &'static str, scope: &'static str },
    #[error("the registry holds {} MiB; delete unused subjects permanently", STORED_BYTES_MAX >> 20)]
    Full,

    #[error("the registry is still reading the subject's versions; try again")]
    Preparing,
    #[error("{sought} is unknown so far, but this registry is a mirror's copy, which may get it soon; try again")]
    NotCopiedYet { sought: String },
}

impl Refusal {
    /// The HTTP status, or else the status and two more digits.
    pub(super) fn code(&self) -> u32 {
        match self {
            Self::Malformed { .. } => 400,
            Self::Denied { .. } => 40301,
            Self::UnknownRoute => 404,
            Self::NoSubject { .. } => 40401,
            Self::NoVersion { .. } => 40402,
            Self::NoSchema { .. } => 40403,
            Self::SubjectDeleted { .. } => 40404,
            Self::SubjectNotDeleted { .. } => 40405,
            Self::VersionDeleted { .. } => 40406,
            Self::VersionNotDeleted { .. } => 40407,
            Self::NoConfig { .. } => 40408,
            Self::NoMode { .. } => 40409,
            Self::WrongMethod => 405,
            Self::Incompatible { .. } => 40901,
            Self::UnsupportedSetting { .. } | Self::UnsupportedPart { .. } | Self::LongResponse { .. } => 422,
            Self::InvalidSchema(FormatError::TooLong) | Self::LongRequest { .. } => 42209,
            Self::InvalidSchema(_)
            | Self::MissingReference { .. }
            | Self::ReferenceCycle { .. }
            | Self::TwoReferences { .. }
            | Self::AliasedReference { .. }
            | Self::TooManyReferences
            | Self::LongReference
            | Self::NotNextVersion { .. }
            | Self::UnusableVersion { .. } => 42201,
            Self::InvalidVersion { .. } => 42202,
            Self::InvalidLevel { .. } => 42203,
            Self::InvalidMode { .. } => 42204,
            Self::ReadOnly { .. }
            | Self::NotImporting { .. }
            | Self::ImportWithoutId { .. }
            | Self::IdTaken { .. }
            | Self::VersionTaken { .. }
            | Self::ImportIntoSchemas
            | Self::TooManyVersions { .. }
            | Self::TooManyContexts
            | Self::NumbersUsedUp { .. }
            | Self::Full => 42205,
            Self::Referenced { .. } => 42206,
            Self::InvalidSubject | Self::GlobalSubject => 42208,
            Self::ContextNotEmpty => 42211,
            Self::Preparing | Self::NotCopiedYet { .. } => 503,
        }
    }
}
