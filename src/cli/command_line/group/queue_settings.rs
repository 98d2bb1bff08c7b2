//! What the settings of a group say about it as a work queue. A group can have settings before it exists.

use bytestring::ByteString;
use millrace_client::requests::{ClientError, Cluster, tell, terminal::escaped};
use millrace_cluster::share::dead_letters::ACCEPTS;

use super::seek;
use crate::command_line::config::{Kind, describe};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

fn is_for_queues(setting: &str) -> bool {
    setting.starts_with("share.") || setting.starts_with("errors.deadletterqueue.")
}

pub(super) fn dead_letter_topic(cluster: &mut Cluster, group: &str) -> Result<Option<String>, ClientError> {
    let settings = describe(cluster, Kind::Group, group)?;
    let setting = settings.into_iter().find(|setting| setting.name == DEAD_LETTER_TOPIC);
    Ok(setting
        .and_then(|setting| setting.value)
        .filter(|topic| !topic.is_empty()))
}

/// Whether a group has settings that only a share group uses. It has none for a user who may not see them.
pub(super) fn has_any(cluster: &mut Cluster, group: &str) -> bool {
    let settings = describe(cluster, Kind::Group, group).unwrap_or_default();
    settings
        .iter()
        .any(|setting| !setting.is_default() && is_for_queues(&setting.name))
}

/// Warns if settings that were just stored will have no effect. The change is made, so errors are left out.
pub(in crate::command_line) fn warn_if_useless(mut cluster: Cluster, group: &str, settings: &[(&str, &str)]) {
    let Some((setting, _)) = settings.iter().find(|(setting, _)| is_for_queues(setting)) else {
        return;
    };
    if let Some((_, topic)) = settings
        .iter()
        .find(|(setting, topic)| *setting == DEAD_LETTER_TOPIC && !topic.is_empty())
    {
        warn_if_unfit(&mut cluster, topic);
    }
    // The group's coordinator may be down, unlike the broker that has taken the settings.
    let id = ByteString::from(group);
    if seek::hint(move || seek::is_other_than_shared(&mut cluster, &id)) == Some(true) {
        tell(format_args!(
            "millrace: {} is no share group, so {setting} has no effect on it",
            escaped(group)
        ));
    }
}

fn warn_if_unfit(cluster: &mut Cluster, topic: &str) {
    let lack = match cluster.topic(&topic.into()) {
        Err(ClientError::UnknownTopic(_)) => "does not exist yet: create it with",
        Ok(_) if refuses_letters(cluster, topic) => "takes no dead letters: give it",
        _ => return,
    };
    tell(format_args!("millrace: topic {} {lack} {ACCEPTS}=true", escaped(topic)));
}

fn refuses_letters(cluster: &mut Cluster, topic: &str) -> bool {
    let settings = describe(cluster, Kind::Topic, topic).unwrap_or_default();
    (settings.iter()).any(|setting| setting.name == ACCEPTS && setting.value.as_deref() == Some("false"))
}
