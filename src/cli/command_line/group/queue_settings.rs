//! What the settings of a group say about it as a work queue. A group can have settings before it exists.

use std::collections::BTreeMap;

use bytestring::ByteString;
use millrace_cli_common::requests::Cluster;
use millrace_client::{
    Admin, Config, Error,
    admin::Setting,
    requests::{ClientError, Target, tell, terminal::escaped},
};
use millrace_cluster::share::dead_letters::ACCEPTS;

use super::seek;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

fn is_for_queues(setting: &str) -> bool {
    setting.starts_with("share.") || setting.starts_with("errors.deadletterqueue.")
}

fn settings_of(target: &Target, group: &str) -> Result<BTreeMap<String, Setting>, Error> {
    Admin::new(&Config::from(target))?.group_settings(group)
}

pub(super) fn dead_letter_topic(target: &Target, group: &str) -> Result<Option<String>, ClientError> {
    let mut settings = settings_of(target, group).map_err(|error| ClientError::Refused(error.to_string()))?;
    let topic = settings.remove(DEAD_LETTER_TOPIC).and_then(|setting| setting.value);
    Ok(topic.filter(|topic| !topic.is_empty()))
}

/// The dead-letter topic that a group names before its settings change. It has none for a user who may not see them.
pub(in crate::command_line) struct NamedLetters(Option<String>);

impl NamedLetters {
    pub(in crate::command_line) fn of(target: &Target, group: &str) -> Self {
        Self(dead_letter_topic(target, group).unwrap_or_default())
    }

    pub(in crate::command_line) fn warn_if_replaced(&self, target: &Target, group: &str) {
        if let Some(topic) = &self.0
            && Self::of(target, group).0 != self.0
        {
            tell(format_args!(
                "millrace: `group resend` no longer reads {}. If that has letters to send, name it again for one run",
                escaped(topic)
            ));
        }
    }
}

/// Whether a group has settings that only a share group uses. It has none for a user who may not see them.
pub(super) fn has_any(target: &Target, group: &str) -> bool {
    let settings = settings_of(target, group).unwrap_or_default();
    (settings.iter()).any(|(name, setting)| !setting.is_default && is_for_queues(name))
}

/// Warns if settings that were just stored will have no effect. The change is made, so errors are left out.
pub(in crate::command_line) fn warn_if_useless(
    target: &Target,
    mut cluster: Cluster,
    group: &str,
    settings: &[(&str, &str)],
) {
    let Some((setting, _)) = settings.iter().find(|(setting, _)| is_for_queues(setting)) else {
        return;
    };
    let is_letters = |(setting, topic): &&(&str, &str)| *setting == DEAD_LETTER_TOPIC && !topic.is_empty();
    if let Some((_, topic)) = settings.iter().find(is_letters) {
        warn_if_unfit(target, &mut cluster, topic);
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

fn warn_if_unfit(target: &Target, cluster: &mut Cluster, topic: &str) {
    let lack = match cluster.topic(&topic.into()) {
        Err(ClientError::UnknownTopic(_)) => "does not exist yet: create it with",
        Ok(_) if refuses_letters(target, topic) => "takes no dead letters: give it",
        _ => return,
    };
    tell(format_args!("millrace: topic {} {lack} {ACCEPTS}=true", escaped(topic)));
}

fn refuses_letters(target: &Target, topic: &str) -> bool {
    let settings = Admin::new(&Config::from(target)).and_then(|admin| admin.topic_settings(topic));
    settings.is_ok_and(|all| {
        all.get(ACCEPTS)
            .is_some_and(|setting| setting.value.as_deref() == Some("false"))
    })
}
