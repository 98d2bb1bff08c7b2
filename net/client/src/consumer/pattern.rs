//! Finds the topics that match a pattern, where no coordinator does that.
//!
//! All topics are listed after each metadata response, as Java's client does. So a new topic is found
//! within `metadata_max_age`, and a deleted one as soon as a fetch from it fails.

use std::collections::BTreeSet;

use bytestring::ByteString;
use regex_lite::Regex;

use crate::{
    calls::{Calls, ListTopics, Outcome},
    error::Error,
    network::Network,
};

pub(super) struct Pattern {
    regex: Regex,
    listing: Option<Outcome<Vec<String>>>,
    /// The metadata version at which the last listing began.
    listed_at: Option<u64>,
    /// The topics that matched in the last listing.
    matches: Option<BTreeSet<ByteString>>,
    /// Why the last listing failed, until the application is told.
    pub(super) error: Option<Error>,
}

/// The topics that match now.
pub(super) struct Matches {
    pub(super) all: BTreeSet<ByteString>,
    /// Those that have appeared since the first listing.
    pub(super) added: Vec<ByteString>,
}

impl Pattern {
    pub(super) fn new(pattern: &str) -> Result<Self, Error> {
        // Compile the pattern alone first, since `a)|(b` would be valid in the parentheses, and
        // escape the anchors.
        let regex = Regex::new(pattern).and_then(|_| Regex::new(&format!(r"\A(?:{pattern})\z")));
        Ok(Self {
            regex: regex.map_err(|error| Error::Config {
                setting: "pattern",
                reason: error.to_string(),
            })?,
            listing: None,
            listed_at: None,
            matches: None,
            error: None,
        })
    }

    pub(super) fn is_match(&self, topic: &str) -> bool {
        self.regex.is_match(topic)
    }

    pub(super) fn has_listed(&self) -> bool {
        self.matches.is_some()
    }

    /// Takes a finished listing and starts the next. Returns the matches if they have changed.
    pub(super) fn advance(&mut self, network: &mut Network, calls: &mut Calls) -> Option<Matches> {
        let finished = self.listing.as_ref().and_then(|listing| listing.try_recv().ok());
        let matches = finished.and_then(|listed| self.take(network, listed));
        if self.listing.is_none() && self.listed_at != Some(network.metadata_version()) {
            self.listed_at = Some(network.metadata_version());
            self.listing = Some(calls.start(network, ListTopics));
            calls.advance(network, network.now());
        }
        matches
    }

    fn take(&mut self, network: &mut Network, listed: Result<Vec<String>, Error>) -> Option<Matches> {
        (self.listing, self.error) = (None, listed.as_ref().err().cloned());
        let Ok(names) = listed else {
            // A timeout has already paused. Other failures wait for the next metadata.
            self.listed_at
                .take_if(|_| matches!(self.error, Some(Error::TimedOut { .. })));
            network.refresh_metadata();
            return None;
        };
        let matching = names.into_iter().filter(|name| self.is_match(name));
        let all: BTreeSet<ByteString> = matching.map(Into::into).collect();
        let added = match self.matches.replace(all.clone()) {
            Some(earlier) if earlier == all => return None,
            Some(earlier) => all.difference(&earlier).cloned().collect(),
            None => Vec::new(),
        };
        tracing::debug!(
            pattern = self.regex.as_str(),
            topics = all.len(),
            "the matching topics have changed"
        );
        Some(Matches { all, added })
    }
}
