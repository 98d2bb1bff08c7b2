//! Copies the settings that groups have of their own at the source.
//!
//! Invariant: a mirror removes only the settings that it has copied.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::ResponseError;
use millrace_cluster::{
    controller::configs::{self, Operation, Registry},
    metadata::{ConfigResource, Image, MetadataRecord, SAFE_DEFAULTS_LEVEL, rows},
};
use millrace_net::kafka::messages::{
    DescribeConfigsRequest, ListConfigResourcesRequest, describe_configs::DescribeConfigsResource,
    list_groups::ListedGroup,
};
use millrace_settings::{Alterable, DEAD_LETTER_TOPIC};

use crate::{
    mirror::{
        client::source::Source,
        model::{error::MirrorError, selection::Selection, stored::Link},
        shared::state::Mirrors,
    },
    node::services::NodePlatform,
};

/// Numbers of DescribeConfigs: the resource type, and the source of a group's own value.
const GROUP: i8 = 32;
const OWN: i8 = 8;
/// Groups in one request for settings.
const DESCRIBED_AT_ONCE: usize = 200;

type Settings = BTreeMap<String, String>;

/// What the source has told of some groups.
#[derive(Default)]
pub(in crate::mirror) struct Described {
    /// Without the groups that have an error.
    groups: BTreeMap<String, Settings>,
    pub notes: Vec<String>,
    pub errors: Vec<MirrorError>,
}

/// Whether settings have an effect on a group of this type. Sources that tell no type have no settings of groups.
pub(in crate::mirror) fn apply_to(group: &ListedGroup) -> bool {
    !group.group_type.is_empty() && !group.group_type.eq_ignore_ascii_case("classic")
}

/// The groups that have settings at the source, whether they exist or not. `None` if the source cannot tell, or does
/// not let the mirror's user ask.
pub(super) async fn configured(source: &Source) -> Result<Option<BTreeSet<String>>, MirrorError> {
    let request = ListConfigResourcesRequest {
        resource_types: vec![GROUP],
    };
    let response = match source.ask(None, 1..=1, request).await {
        Err(MirrorError::Lacks { .. }) => return Ok(None),
        response => response?,
    };
    // That broker lacks its quorum for now, which is no refusal of the user.
    if response.error_code == ResponseError::NotController.code() {
        MirrorError::check(response.error_code, || "its groups with settings".into())?;
    }
    let names = response.config_resources.iter().map(|it| it.resource_name.to_string());
    Ok((response.error_code == 0).then(|| names.collect()))
}

pub(in crate::mirror) async fn read(source: &Source, groups: &[&str]) -> Described {
    let mut described = Described::default();
    for some in groups.chunks(DESCRIBED_AT_ONCE) {
        if let Err(error) = described.add(source, some).await {
            described.errors.push(error);
            break;
        }
    }
    described
}

impl Described {
    async fn add(&mut self, source: &Source, groups: &[&str]) -> Result<(), MirrorError> {
        let resource = |group: &&str| DescribeConfigsResource {
            resource_type: GROUP,
            resource_name: (*group).into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: groups.iter().map(resource).collect(),
            ..Default::default()
        };
        let results = source.ask(None, 1..=4, request).await?.results;
        for &group in groups {
            let result = results.iter().find(|result| result.resource_name == group);
            let untold = || MirrorError::not_yet(format!("the source tells no settings of group {group}"));
            let result = result.ok_or_else(untold)?;
            if result.error_code == ResponseError::GroupAuthorizationFailed.code() {
                self.errors.push(MirrorError::refused(format!(
                    "the settings of group {group} cannot be read: allow the mirror's user DescribeConfigs on it at \
                     the source"
                )));
                continue;
            }
            // Before 4.0, Kafka has no settings of groups.
            if result.error_code != ResponseError::InvalidRequest.code() {
                MirrorError::check(result.error_code, || format!("group {group}"))?;
            }
            let mut settings = Settings::new();
            for setting in result.configs.iter().filter(|setting| setting.config_source == OWN) {
                let (name, value) = (&setting.name, setting.value.as_deref().unwrap_or_default());
                match Alterable.read_group(name, value) {
                    Ok(value) => _ = settings.insert(name.to_string(), value),
                    Err(_) => (self.notes).push(format!("the setting {name}={value} of group {group} is not copied")),
                }
            }
            self.groups.insert(group.into(), settings);
        }
        Ok(())
    }
}

/// The groups of the source, as one round has found them.
pub(super) struct SourceGroups<'a> {
    pub listed: &'a [(i32, ListedGroup)],
    /// Those that read the copies.
    pub readers: &'a [&'a ListedGroup],
    /// The result of [`configured`].
    pub configured: Option<&'a BTreeSet<String>>,
}

/// Gives the readers of the copies their settings, and also the groups that have settings but have not started yet.
pub(super) async fn follow<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
    found: SourceGroups<'_>,
) -> Result<Described, MirrorError> {
    let (view, selection) = (mirrors.context.view(), Selection::of(&link.spec)?);
    let listed = BTreeSet::from_iter(found.listed.iter().map(|(_, group)| &*group.group_id));
    let may_have_settings = |group: &&&ListedGroup| {
        let is_configured = found.configured.map(|all| all.contains(&*group.group_id));
        is_configured.unwrap_or_else(|| apply_to(group))
            || (view.image.row(&rows::MIRRORED_GROUP.of(name).at(&*group.group_id))).is_some_and(|it| !it.is_empty())
    };
    // A group that has moved in a stage may have been deleted at the source since.
    let may_have_moved = |group: &str| link.stages > 0 && view.image.group_configs(group).is_some();
    let is_unstarted = |group: &&str| selection.has_group(group) && !listed.contains(*group) && !may_have_moved(group);
    let copied = view.image.rows(&rows::MIRRORED_GROUP.of(name));
    let copied = copied.iter().filter(|(_, names)| !names.is_empty());
    let others = found.configured.into_iter().flatten().chain(copied.map(|(id, _)| id));
    let readers = found.readers.iter().filter(may_have_settings);
    let mut asked = BTreeSet::from_iter(readers.map(|group| &*group.group_id));
    asked.extend(others.map(String::as_str).filter(is_unstarted));
    let mut described = read(source, &Vec::from_iter(asked.iter().copied())).await;

    let shared = (found.readers.iter()).filter(|group| group.group_type.eq_ignore_ascii_case("share"));
    let shared = BTreeSet::from_iter(shared.map(|group| &*group.group_id));
    let mut groups = std::mem::take(&mut described.groups);
    groups.extend(shared.difference(&asked).map(|id| ((*id).to_owned(), Settings::new())));
    let mut changes = Vec::new();
    for (id, settings) in groups {
        let letters = settings.get(DEAD_LETTER_TOPIC).filter(|topic| !topic.is_empty());
        if let Some(topic) = letters.filter(|topic| view.image.topic(topic).is_none()) {
            (described.notes).push(format!(
                "group {id} needs its dead-letter topic {topic} here. Add that to the mirror, or the failed jobs \
                 in it stay at the source"
            ));
        }
        let is_share = shared.contains(&*id);
        let group = Original { id, is_share, settings };
        if !group.follow(&view.image, name).is_ok_and(|records| records.is_empty()) {
            changes.push(group);
        }
    }
    let mirror = name.to_owned();
    let changed = mirrors.change_each(name, link, changes, move |_, image, group| group.follow(image, &mirror));
    described.errors.extend(changed.await);
    Ok(described)
}

/// A group of the source.
struct Original {
    id: String,
    is_share: bool,
    settings: Settings,
}

impl Original {
    /// The records that bring its settings here up to date.
    fn follow(&self, image: &Image, mirror: &str) -> Result<Vec<MetadataRecord>, MirrorError> {
        let resource = ConfigResource::Group(self.id.clone());
        let row = rows::MIRRORED_GROUP.of(mirror).at(&self.id);
        let copied = image.row(&row);
        let gone = copied.iter().flat_map(|names| names.split_whitespace());
        let gone = gone.filter(|name| !self.settings.contains_key(*name));
        let changed =
            (self.settings.iter()).filter(|(name, value)| image.config(&resource, name) != Some(value.as_str()));
        let mut changes = Vec::from_iter(gone.map(|name| (name.to_owned(), Operation::Delete, None)));
        changes.extend(changed.map(|(name, value)| (name.clone(), Operation::Set, Some(value.clone()))));
        let mut records = Vec::new();
        if !changes.is_empty() {
            let altered = configs::alter_incrementally(image, &Alterable, &resource, &changes);
            records = altered.map_err(|error| MirrorError::from(error).about(format!("group {}", self.id)))?;
        }
        let names = Vec::from_iter(self.settings.keys().map(String::as_str)).join(" ");
        let names = (self.is_share || !names.is_empty()).then_some(names);
        if names != copied && image.feature_level >= SAFE_DEFAULTS_LEVEL {
            records.push(row.set_or_remove(names));
        }
        Ok(records)
    }
}
