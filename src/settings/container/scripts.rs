//! What Kafka's images would run at their start. The image creates the topics that they would, and runs no script.

use std::fs;

use millrace_cluster::controller::topics::NewTopic;
use millrace_net::text;

use super::Image;
use crate::{errors::ConfigError, sources::Sources};

/// Bitnami's image runs the scripts in this folder.
const INIT_FOLDER: &str = "docker-entrypoint-initdb.d";
/// Start scripts add their commands to these files of Confluent's image, which are empty here.
const HOOKS: [&str; 2] = ["etc/confluent/docker/configure", "etc/confluent/docker/ensure"];
/// Words of a script that may restrict clients.
const RESTRICTING: [&str; 9] = [
    "acl",
    "acls",
    "authorizer",
    "jaas",
    "listener",
    "listeners",
    "sasl",
    "security",
    "ssl",
];

/// Warns of each script that is not run, and fails if the broker might be more open without it.
pub(super) fn check(image: &Image, sources: &mut Sources) -> Result<(), ConfigError> {
    let entries = fs::read_dir(image.root.join(INIT_FOLDER))
        .into_iter()
        .flatten()
        .flatten();
    let paths = entries
        .map(|entry| entry.path())
        .chain(HOOKS.map(|hook| image.root.join(hook)));
    for path in paths.filter(|path| path.is_file()) {
        let failed = |reason: String| ConfigError::File {
            path: path.clone(),
            reason: format!(
                "the image runs no script, and {reason}: put its settings into variables, run its commands in \
                 another container, and remove it"
            ),
        };
        let script = text::read(&path).map_err(|error| failed(format!("cannot read this one ({error})")))?;
        let script = script.to_ascii_lowercase();
        let lines = script.lines().filter(|line| !line.trim_start().starts_with('#'));
        let words = lines.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric()));
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        if let Some(word) = words.iter().find(|word| RESTRICTING.contains(word)) {
            return Err(failed(format!("this one may restrict clients ({word})")));
        }
        if !words.is_empty() {
            let reason = "the image runs no script; run its commands in another container if they are needed";
            sources.warn(format!("{}: {reason}", path.display()));
        }
    }
    Ok(())
}

/// The topics of `KAFKA_CREATE_TOPICS`.
pub(super) fn take_topics(image: &mut Image, sources: &mut Sources) -> Vec<NewTopic> {
    let Some(given) = image.deferred.remove("create.topics") else {
        return Vec::new();
    };
    let separator = image.deferred.remove("create.topics.separator");
    let separator = separator.as_ref().map_or(",", |given| &given.value);
    // wurstmeister's guide spells the end of a line as the shell does.
    let separator = if separator.contains("\\n") { "\n" } else { separator };
    let all = given.value.split(|c| c == '\n' || separator.contains(c)).map(str::trim);
    let read = |text: &str| {
        let found = topic(text);
        if found.is_none() {
            sources.warn(format!(
                "{}: {text:?} is not NAME:PARTITIONS:REPLICAS, or that with :CLEANUP_POLICY",
                given.origin
            ));
        }
        found
    };
    all.filter(|text| !text.is_empty()).filter_map(read).collect()
}

fn topic(text: &str) -> Option<NewTopic> {
    let mut parts = text.splitn(4, ':');
    Some(NewTopic {
        name: parts.next()?.to_owned(),
        partitions: parts.next()?.parse().ok()?,
        replication_factor: parts.next()?.parse().ok()?,
        assignments: Vec::new(),
        configs: Vec::from_iter(parts.map(|policy| ("cleanup.policy".to_owned(), Some(policy.to_owned())))),
    })
}
