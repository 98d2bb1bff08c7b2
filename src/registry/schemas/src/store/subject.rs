//! The names of contexts, subjects and versions.

use std::{
    fmt::{self, Display},
    sync::{Arc, LazyLock},
};

use serde::{Serialize, Serializer};

static DEFAULT_CONTEXT: LazyLock<Context> = LazyLock::new(|| Context(".".into()));
static GLOBAL_CONTEXT: LazyLock<Context> = LazyLock::new(|| Context(".__GLOBAL".into()));

/// A part of the registry with its own subjects, ids and settings. Its name begins with a dot.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Context(Arc<str>);

impl Default for Context {
    fn default() -> Self {
        DEFAULT_CONTEXT.clone()
    }
}

impl Context {
    /// `name` may lack the dot, or have the colons of a subject's prefix.
    pub(crate) fn named(name: &str) -> Self {
        let name = name.trim_matches(':');
        Self(format!(".{}", name.strip_prefix('.').unwrap_or(name)).into())
    }

    /// It has only settings, which all other contexts inherit.
    pub(crate) fn global() -> &'static Self {
        &GLOBAL_CONTEXT
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    pub(crate) fn is_default(&self) -> bool {
        self.name() == "."
    }

    pub(crate) fn subject(&self, name: &str) -> Subject {
        Subject {
            context: self.clone(),
            name: name.into(),
        }
    }
}

/// With an empty name, it stands for its context, whose settings apply to all subjects there.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Subject {
    pub(crate) context: Context,
    pub(crate) name: Arc<str>,
}

impl Subject {
    /// A `text` that does not begin with `:.context:` is in the context `enclosing`.
    pub(crate) fn parse(text: &str, enclosing: &Context) -> Self {
        let Some(qualified) = text.strip_prefix(":.") else {
            return enclosing.subject(text);
        };
        let (context, name) = qualified.split_once(':').unwrap_or((qualified, ""));
        Context(format!(".{context}").into()).subject(name)
    }

    /// As [`Self::parse`] reads it in any context.
    pub(crate) fn with_context(&self) -> String {
        format!(":{}:{}", self.context.name(), self.name)
    }

    pub(crate) fn is_context(&self) -> bool {
        self.name.is_empty()
    }

    /// Whether this is `scope`, or inherits its settings.
    pub(crate) fn is_under(&self, scope: &Self) -> bool {
        self == scope || scope.is_context() && [&self.context, Context::global()].contains(&&scope.context)
    }

    /// The topic whose rights the subject has.
    pub(crate) fn topic(&self) -> &str {
        let topic = self.name.strip_suffix("-value").or(self.name.strip_suffix("-key"));
        topic.unwrap_or(&self.name)
    }

    pub(crate) fn version(&self, number: i32) -> VersionName {
        VersionName {
            subject: self.clone(),
            number,
        }
    }
}

/// As [`Subject::parse`] reads it in the default context.
impl Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.context.is_default() || self.name.starts_with(":.") {
            write!(f, ":{}:", self.context.name())?;
        }
        f.write_str(&self.name)
    }
}

impl Serialize for Subject {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct VersionName {
    pub(crate) subject: Subject,
    pub(crate) number: i32,
}

impl Display for VersionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} of `{}`", self.number, self.subject)
    }
}
