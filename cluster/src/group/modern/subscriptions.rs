//! The lists of topics and the patterns that the members of a group subscribe to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Profile, patterns::PatternState};

/// Memory of a list of topics, bytes.
pub(super) fn list_bytes(topics: &[String]) -> usize {
    topics.iter().map(|name| size_of::<String>() + name.len()).sum()
}

/// Invariant: a list or pattern is here exactly while a member has it. Members with equal lists
/// share one.
#[derive(Clone, Default, Debug)]
pub(super) struct Subscriptions {
    /// With the number of members that have each.
    lists: BTreeMap<Arc<[String]>, usize>,
    patterns: BTreeMap<String, PatternState>,
    /// Patterns that have lost their last member, until their tombstones are written.
    pub(super) dropped: Vec<String>,
    /// Memory of the lists and of the patterns' topics, bytes.
    bytes: usize,
}

impl Subscriptions {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_list(&self, topics: &[String]) -> bool {
        self.lists.contains_key(topics)
    }

    /// Counts a member's subscription, and lets it share the list.
    pub(super) fn add(&mut self, profile: &mut Profile) {
        match self.lists.get_key_value(&profile.topics) {
            Some((shared, _)) => profile.topics = Arc::clone(shared),
            None => self.bytes += list_bytes(&profile.topics),
        }
        *self.lists.entry(Arc::clone(&profile.topics)).or_default() += 1;
        if let Some(text) = &profile.pattern {
            self.patterns.entry(text.clone()).or_default().members += 1;
        }
    }

    pub(super) fn remove(&mut self, profile: &Profile) {
        if super::roster::uncount(&mut self.lists, &profile.topics) {
            self.bytes -= list_bytes(&profile.topics);
        }
        let Some(text) = &profile.pattern else { return };
        let matches = self.patterns.get_mut(text).expect("a member's pattern is counted");
        matches.members -= 1;
        if matches.members == 0 {
            self.bytes -= list_bytes(matches.topics());
            self.patterns.remove(text);
            self.dropped.push(text.clone());
        }
    }

    pub(super) fn pattern(&self, text: &str) -> Option<&PatternState> {
        self.patterns.get(text)
    }

    pub(super) fn patterns(&self) -> impl Iterator<Item = (&String, &PatternState)> {
        self.patterns.iter()
    }

    /// Changes the state of a pattern, if a member subscribes to it.
    pub(super) fn update_pattern(&mut self, text: &str, change: impl FnOnce(&mut PatternState)) {
        if let Some(matches) = self.patterns.get_mut(text) {
            self.bytes -= list_bytes(matches.topics());
            change(matches);
            self.bytes += list_bytes(matches.topics());
        }
    }

    /// The names of all topics that a member subscribes to, as far as its pattern is resolved.
    pub(super) fn topic_names(&self) -> BTreeSet<&str> {
        let lists = self.lists.keys().map(|list| &list[..]);
        let all = lists.chain(self.patterns.values().map(PatternState::topics));
        all.flatten().map(String::as_str).collect()
    }

    /// Upper bound of the number of pools, which are sets of topics with the same subscribers.
    pub(super) fn pools_max(&self) -> usize {
        (u32::try_from(self.lists.len()).ok())
            .and_then(|lists| 1_usize.checked_shl(lists))
            .map_or(usize::MAX, |n| n - 1)
    }

    /// The sum of the members' numbers of topics.
    pub(super) fn weight(&self) -> usize {
        let by_name = self.lists.iter().map(|(list, members)| list.len() * members);
        let by_pattern = self.patterns.values().map(|m| m.topics().len() * m.members);
        by_name.chain(by_pattern).sum()
    }
}
