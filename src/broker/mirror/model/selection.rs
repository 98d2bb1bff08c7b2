//! Which topics and groups a mirror's spec chooses.

use std::collections::BTreeSet;

use millrace_cluster::access::letter_topics::own_topic;
use regex_lite::{Regex, RegexBuilder};

use super::{error::MirrorError, stored::Spec};

/// Patterns of each kind.
const PATTERNS_MAX: usize = 64;
/// Bytes of a compiled pattern.
const COMPILED_MAX: usize = 256 << 10;

pub(in crate::mirror) struct Selection {
    pub named: BTreeSet<String>,
    is_all: bool,
    patterns: Vec<Regex>,
    excluded: Vec<Regex>,
    groups: Vec<Regex>,
    excluded_groups: Vec<Regex>,
    moved: BTreeSet<String>,
}

fn compile(patterns: &[String]) -> Result<Vec<Regex>, MirrorError> {
    if patterns.len() > PATTERNS_MAX {
        return Err(MirrorError::refused(format!(
            "a mirror takes at most {PATTERNS_MAX} patterns of a kind: join some with `|`"
        )));
    }
    let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(COMPILED_MAX).build();
    // Alone first, so that `a)|(b` cannot leave the anchors.
    let whole = |pattern: &String| {
        (build(pattern).and_then(|_| build(&format!("^(?:{pattern})$")))).map_err(|error| {
            MirrorError::refused(format!(
                "the pattern {pattern} is no regular expression ({error}): write it like `orders-.*`"
            ))
        })
    };
    patterns.iter().map(whole).collect()
}

fn matches(patterns: &[Regex], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.is_match(name))
}

impl Selection {
    pub(in crate::mirror) fn of(spec: &Spec) -> Result<Self, MirrorError> {
        Ok(Self {
            named: spec.topics.iter().cloned().collect(),
            is_all: spec.is_all,
            patterns: compile(&spec.patterns)?,
            excluded: compile(&spec.excluded)?,
            groups: compile(&spec.groups)?,
            excluded_groups: compile(&spec.excluded_groups)?,
            moved: BTreeSet::new(),
        })
    }

    /// Leaves out the topics that have moved.
    pub(in crate::mirror) fn without(mut self, moved: BTreeSet<String>) -> Self {
        self.named.retain(|name| !moved.contains(name));
        Self { moved, ..self }
    }

    /// Leaves out the topic of [descriptions](crate::mirror::metadata::descriptions), unless it is named. Call it last.
    pub(in crate::mirror) fn without_descriptions(mut self) -> Self {
        self.moved.insert(millrace_layout::TOPIC.to_owned());
        self
    }

    pub(in crate::mirror) fn excludes(&self, name: &str) -> bool {
        matches(&self.excluded, name)
    }

    /// Whether it can choose a topic that it does not name.
    pub(in crate::mirror) fn is_open(&self) -> bool {
        self.is_all || !self.patterns.is_empty()
    }

    pub(in crate::mirror) fn has_topic(&self, name: &str) -> bool {
        let is_left_out = || self.moved.contains(name) || matches(&self.excluded, name);
        self.named.contains(name) || (self.is_all || matches(&self.patterns, name)) && !is_left_out()
    }

    /// The own dead-letter topic of a topic that is copied, unless it is left out. Its jobs are finished for their
    /// groups, so a copy without it would lose them.
    pub(in crate::mirror) fn letters_of(&self, topic: &str) -> Option<String> {
        Some(own_topic(topic)).filter(|letters| !self.moved.contains(letters) && !self.excludes(letters))
    }

    /// For each pattern of topics, whether it matches none of these.
    pub(in crate::mirror) fn unmatched(&self, topics: &[String]) -> impl Iterator<Item = bool> {
        (self.patterns.iter()).map(|pattern| !topics.iter().any(|topic| pattern.is_match(topic)))
    }

    pub(in crate::mirror) fn has_group(&self, name: &str) -> bool {
        (self.groups.is_empty() || matches(&self.groups, name)) && !matches(&self.excluded_groups, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names_and_a_named_topic_is_never_excluded() {
        let spec = Spec {
            topics: vec!["a-old".into()],
            patterns: vec!["a-.*|b".into()],
            excluded: vec![".*-old".into()],
            ..Spec::default()
        };
        let selection = Selection::of(&spec).expect("valid");
        let names = ["a-1", "b", "bb", "xa-1", "a-old", "a-2-old"];
        assert_eq!(
            names.map(|name| selection.has_topic(name)),
            [true, true, false, false, true, false]
        );
        assert!(compile(&["a)|(b".into()]).is_err());
    }
}
