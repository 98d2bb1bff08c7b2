//! Reads a broker's settings, in the same way for `serve` and for the commands that examine its host.

use std::{collections::BTreeMap, env, ffi::OsString, path::Path};

use millrace_broker::data_dir::identity;
use millrace_cli_common::at::{BOOTSTRAP_VARIABLE, PROFILE_VARIABLE};
use millrace_cluster::metadata::NodeId;
use millrace_settings::{ConfigError, StaticSettings, Surroundings};

/// Settings from a file, the environment and options, with what a container's image adds.
///
/// # Errors
/// The file cannot be read, or a setting is unknown or invalid.
pub fn surroundings_of(file: Option<&Path>, sets: &[(String, String)]) -> Result<Surroundings, ConfigError> {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let mut variables: BTreeMap<_, _> = env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    // These choose the cluster of other commands, and are no settings.
    variables.retain(|name, _| name != BOOTSTRAP_VARIABLE && name != PROFILE_VARIABLE);
    // A short name for the setting `logging.level`.
    if let Some(levels) = variables.remove("MILLRACE_LOG") {
        variables.entry("MILLRACE_LOGGING_LEVEL".to_owned()).or_insert(levels);
    }
    let mut surroundings = Surroundings::load(file, variables)?;
    for (name, value) in sets {
        surroundings.sources.set("--set", name, value)?;
    }
    Ok(surroundings)
}

/// The id that a broker takes: the configured one, or else that of its data folder. `None` if the
/// folder is new or unreadable.
pub fn node_id_of(settings: &StaticSettings, data_dir: &Path) -> Option<NodeId> {
    match settings.is_set("node.id") {
        true => Some(NodeId(settings.broker(|_| None).node_id)),
        false => identity::node_id(data_dir),
    }
}
