//! The regular expressions by which Kafka's tools select topics.

use fancy_regex::Regex;
use millrace_cli_common::requests::Cluster;
use millrace_client::requests::ClientError;
use millrace_net::kafka::messages::metadata::MetadataResponseTopic;

use super::tool::refused;

/// An expression that must match the whole name of a topic.
#[derive(Clone)]
pub(super) struct Pattern {
    regex: Regex,
}

impl Pattern {
    /// As `kafka-topics` reads it: commas separate alternatives, and spaces and outer quotes do not count.
    pub(super) fn of_list(text: &str) -> Result<Self, String> {
        let expression = text.replace(',', "|").replace(' ', "");
        Self::new(expression.trim().trim_matches(['"', '\'']))
    }

    pub(super) fn new(expression: &str) -> Result<Self, String> {
        // The group around it would hide a stray parenthesis.
        let regex = Regex::new(expression).and_then(|_| Regex::new(&format!("^(?:{expression})$")));
        Ok(Self {
            regex: regex.map_err(|error| format!("it is no regular expression: {error}"))?,
        })
    }
}

pub(super) fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

/// The topics that match, or all without a pattern, in the order of their names.
pub(super) fn select(
    cluster: &mut Cluster,
    pattern: Option<&Pattern>,
) -> Result<Vec<MetadataResponseTopic>, ClientError> {
    let mut selected = Vec::new();
    for topic in cluster.metadata(None)?.topics {
        let is_match = pattern.map_or(Ok(true), |pattern| pattern.regex.is_match(name_of(&topic)));
        if is_match.map_err(|error| refused(format!("the pattern cannot be matched: {error}")))? {
            selected.push(topic);
        }
    }
    selected.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(selected)
}
