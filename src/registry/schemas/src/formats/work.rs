//! What all formats share while they parse and compare: the bound on the work, and the findings.

use std::fmt::{self, Display};

pub(crate) use millrace_values::avro::Strictness;
use millrace_values::json_schema::{OutOfSteps, Steps};

use super::error::{FormatError, shortened};
use crate::limits::STEPS_MAX;

/// Reasons that one comparison lists.
const BREAKS_MAX: usize = 10;

/// The text of a schema that another one refers to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Referenced<'a> {
    /// An Avro type's name, a Protobuf import's path or a JSON Schema's address.
    pub(crate) name: &'a str,
    pub(crate) text: &'a str,
}

/// The steps that are left to one request.
pub(crate) struct Budget {
    steps: Steps,
}

impl Budget {
    pub(crate) fn new() -> Self {
        Self {
            steps: Steps::new(STEPS_MAX),
        }
    }

    /// For work that delays other lookups: a few milliseconds.
    pub(crate) fn small() -> Self {
        Self {
            steps: Steps::new(STEPS_MAX / 400),
        }
    }

    pub(crate) fn spent(&self) -> usize {
        STEPS_MAX - self.steps.left()
    }

    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), FormatError> {
        Ok(self.steps.spend(steps)?)
    }

    pub(crate) fn steps(&mut self) -> &mut Steps {
        &mut self.steps
    }
}

impl From<OutOfSteps> for FormatError {
    fn from(_: OutOfSteps) -> Self {
        Self::TooSlow
    }
}

/// A reason for which a reader cannot read a writer's data.
pub(crate) struct Incompatibility {
    pub(crate) cause: String,
    /// What the author of the reader's schema can do.
    advice: Option<&'static str>,
}

impl Incompatibility {
    pub(crate) fn new(cause: impl Display, advice: &'static str) -> Self {
        Self {
            cause: shortened(cause),
            advice: Some(advice),
        }
    }
}

impl Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause)?;
        self.advice.map_or(Ok(()), |advice| write!(f, "; {advice}"))
    }
}

/// The incompatibilities that one comparison has found.
#[derive(Default)]
pub(crate) struct Breaks {
    listed: Vec<Incompatibility>,
    unlisted_count: usize,
}

impl Breaks {
    pub(crate) fn add(&mut self, cause: impl Display, advice: &'static str) {
        if self.listed.len() < BREAKS_MAX {
            self.listed.push(Incompatibility::new(cause, advice));
        } else {
            self.unlisted_count += 1;
        }
    }

    pub(crate) fn into_reasons(mut self) -> Vec<Incompatibility> {
        if self.unlisted_count > 0 {
            let cause = format!("there are {} more such differences", self.unlisted_count);
            self.listed.push(Incompatibility { cause, advice: None });
        }
        self.listed
    }
}
