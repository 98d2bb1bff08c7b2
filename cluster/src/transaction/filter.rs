//! Selects transactional ids for ListTransactions (KIP-664, KIP-994, KIP-1152).

use std::collections::HashSet;

use millrace_engine::ProducerId;
use regex_lite::{Regex, RegexBuilder};
use thiserror::Error;

use super::Transaction;

/// Bytes of a compiled pattern. The time of a match grows with it and with the length of the id.
const PATTERN_BYTES_MAX: usize = 32 << 10;

/// Conditions on the state of an id that must all hold. An empty condition matches every id.
#[derive(Clone, Default, Debug)]
pub struct Filter {
    /// Kafka's names of states.
    pub states: HashSet<String>,
    /// Producer ids.
    pub producer_ids: HashSet<ProducerId>,
    /// The latest transaction began before this time, ms since 1970.
    pub started_before_ms: Option<i64>,
}

impl Filter {
    /// Whether an id with this state is listed.
    #[must_use]
    pub fn matches(&self, transaction: &Transaction) -> bool {
        (self.states.is_empty() || self.states.contains(transaction.state.name()))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&transaction.producer.id))
            && self
                .started_before_ms
                .is_none_or(|before| transaction.started_ms < before)
    }
}

/// A pattern is not a regular expression, or is too large.
#[derive(Debug, Error)]
#[error("the pattern for transactional ids cannot be used: {0}")]
pub struct PatternError(#[from] regex_lite::Error);

/// A regular expression that a whole transactional id must match.
#[derive(Clone, Debug)]
pub struct IdPattern(Regex);

impl IdPattern {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// The pattern is not a valid regular expression, or compiles to more than 32 KiB.
    pub fn new(pattern: &str) -> Result<Self, PatternError> {
        let compile = |pattern: &str| RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
        // `a)(b` would be valid inside the group.
        compile(pattern)?;
        Ok(Self(compile(&format!("^(?:{pattern})$"))?))
    }

    /// Whether the id is listed.
    #[must_use]
    pub fn matches(&self, id: &str) -> bool {
        self.0.is_match(id)
    }
}
