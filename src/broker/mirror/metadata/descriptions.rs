//! Adds the source's descriptions of rkyv types to this cluster's own topic of them.
//!
//! That topic is no copy: producers write it in both clusters during a move in stages, and several
//! mirrors may fill it. A description's key is the hash of its text, so order and repetitions do not
//! matter.
//!
//! Invariants:
//! - Only a text with the hash in its key is written, so the source replaces and deletes nothing.
//! - Nothing is written while a [`stranger`] may read the topic here. No ACL is created.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use millrace_client::ResponseError;
use millrace_cluster::{
    access::acl::{ANY, ANYONE, AclFilter, Operation, PatternFilter, Permission, ResourceType},
    controller::topics::{self, NewTopic},
};
use millrace_engine::{PartitionKey, host::Host};
use millrace_layout::{DESCRIPTION_BYTES_MAX, LayoutId, TOPIC};
use millrace_net::kafka::{
    compression,
    messages::{DescribeAclsRequest, fetch::FetchPartition, metadata::MetadataResponseTopic},
};
use millrace_records::{
    fetched,
    kafka_batch::{self, BatchInfo},
    stored,
    writer::{BatchWriter, NO_PRODUCER},
};
use millrace_settings::Alterable;

use super::steward;
use crate::{
    mirror::{
        client::source::{self, Source, Wanted},
        model::{
            error::MirrorError,
            selection::Selection,
            stored::{Link, Spec},
        },
        shared::{
            calls::{self, MirrorCallKind, Results},
            reports,
            state::{DescriptionsProgress, Mirrors},
        },
    },
    node::services::NodePlatform,
    partitions::{Append, AppendRequest, append::Origin},
};

/// Different descriptions of one source.
const DESCRIPTIONS_MAX: usize = 100_000;
const FETCH_BYTES: i32 = 1 << 20;
/// Bytes of a batch after decompression.
const BATCH_BYTES_MAX: usize = 16 << 20;
/// It is below the timeout of a call between nodes.
const COMMIT_PATIENCE: Duration = Duration::from_secs(3);
/// Pauses before a write is repeated. The leader of a new topic may not have opened its log yet.
const RETRIES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(500)];
/// Time between two requests that the source denies, since its authorizer logs each.
const DENIAL_PAUSE: Duration = Duration::from_mins(10);
/// The settings with which producers create the topic.
const SETTINGS: [(&str, &str); 3] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "uncompressed"),
    ("segment.bytes", "1048576"),
];

/// An ACL that covers the topic.
struct Rule {
    principal: String,
    host: String,
    is_about_reading: bool,
    allows: bool,
}

impl Rule {
    fn new(principal: &str, host: &str, operation: i8, permission: i8) -> Self {
        Self {
            principal: principal.into(),
            host: host.into(),
            is_about_reading: [Operation::Read.code(), Operation::All.code()].contains(&operation),
            allows: permission == Permission::Allow.code(),
        }
    }

    /// Whether it is about every client that `other` is about.
    fn includes(&self, other: &Self) -> bool {
        [ANYONE, &other.principal].contains(&&*self.principal) && [ANY, &other.host].contains(&&*self.host)
    }
}

/// Somebody who may read the topic here, and perhaps not at the source. `is_open` says that everybody
/// may read a topic without ACLs here. If the mirror's spec `chooses` the topic, this cluster's
/// permissions count as they do for a copy.
fn stranger<'a>(here: &'a [Rule], there: &[Rule], is_open: bool, chooses: bool) -> Option<&'a str> {
    fn reading(rules: &[Rule], allows: bool) -> impl Iterator<Item = &Rule> {
        (rules.iter()).filter(move |rule| rule.is_about_reading && rule.allows == allows)
    }
    if is_open && here.is_empty() {
        return (!chooses || !there.is_empty()).then_some("everybody");
    }
    let is_strange = |reader: &&Rule| {
        let meets =
            |denial: &Rule| reader.principal == ANYONE || [ANYONE, &reader.principal].contains(&&*denial.principal);
        let is_lost = |denial: &Rule| !reading(here, false).any(|own| own.includes(denial));
        let is_allowed = chooses || reading(there, true).any(|rule| rule.includes(reader));
        !is_allowed || reading(there, false).any(|denial| meets(denial) && is_lost(denial))
    };
    reading(here, true).find(is_strange).map(|reader| &*reader.principal)
}

/// The source's ACLs that cover the topic; `None` if it has no authorizer.
async fn rules_of(source: &Source) -> Result<Option<Vec<Rule>>, MirrorError> {
    // A filter's numbers for any value, and for the patterns that match a name.
    let (any, matching) = (1, 2);
    let request = DescribeAclsRequest {
        resource_type_filter: ResourceType::Topic.code(),
        resource_name_filter: Some(TOPIC.into()),
        pattern_type_filter: matching,
        principal_filter: None,
        host_filter: None,
        operation: any,
        permission_type: any,
    };
    let response = source.ask(None, 1..=3, request).await?;
    if response.error_code == ResponseError::SecurityDisabled.code() {
        return Ok(None);
    }
    MirrorError::check(response.error_code, || "its ACLs".into())?;
    let all = response.resources.iter().flat_map(|resource| &resource.acls);
    let rules = all.map(|acl| Rule::new(&acl.principal, &acl.host, acl.operation, acl.permission_type));
    Ok(Some(rules.collect()))
}

enum SourceDescriptions {
    Nothing,
    /// The source does not tell a user without rights whether it has the topic. Most have none.
    Hidden,
    Topic {
        topic: MetadataResponseTopic,
        has_acls: bool,
    },
}

/// The source's topic, if the mirror takes its descriptions.
async fn original<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, cluster_id): (&str, &str),
    spec: &Spec,
    source: &Source,
) -> Result<SourceDescriptions, MirrorError> {
    let (view, selection) = (mirrors.context.view(), Selection::of(spec)?);
    let is_copy = match view.image.topic(TOPIC) {
        Some(topic) => view.image.mirrored().mirror_of(&topic.id) == Some(name),
        None => selection.named.contains(TOPIC),
    };
    if is_copy || selection.excludes(TOPIC) {
        return Ok(SourceDescriptions::Nothing);
    }
    let topics = source.metadata(Some(cluster_id), Some(vec![TOPIC])).await?.topics;
    let topic = match topics.into_iter().find(|topic| source::name_of(topic) == TOPIC) {
        Some(topic) if topic.error_code == ResponseError::TopicAuthorizationFailed.code() => {
            return Ok(SourceDescriptions::Hidden);
        }
        Some(topic) if topic.error_code != ResponseError::UnknownTopicOrPartition.code() => topic,
        _ => return Ok(SourceDescriptions::Nothing),
    };
    MirrorError::check(topic.error_code, || TOPIC.into())?;
    let there = if spec.skips_acls { None } else { rules_of(source).await? };
    let Some(there) = there else {
        return Ok(SourceDescriptions::Topic { topic, has_acls: false });
    };
    let covering = AclFilter {
        resource: Some(ResourceType::Topic),
        pattern: PatternFilter::Match,
        name: Some(TOPIC.into()),
        ..AclFilter::default()
    };
    let (view, access) = (mirrors.context.view(), mirrors.access);
    let here = (view.image.acls().iter()).filter(|acl| access.is_on && covering.selects(acl));
    let here = Vec::from_iter(
        here.map(|acl| Rule::new(&acl.principal, &acl.host, acl.operation.code(), acl.permission.code())),
    );
    let is_open = !access.is_on || access.allows_without_acl;
    let has_acls = !there.is_empty();
    match stranger(&here, &there, is_open, selection.has_topic(TOPIC)) {
        None => Ok(SourceDescriptions::Topic { topic, has_acls }),
        Some(reader) => Err(MirrorError::refused(format!(
            "{reader} may read {TOPIC} here, but the source's ACLs do not allow that: make the ACLs of that topic agree"
        ))),
    }
}

fn explained(error: MirrorError) -> MirrorError {
    let next = format!("To do without them, repeat `millrace mirror create` with --exclude {TOPIC}");
    error
        .about("the descriptions of rkyv types are not copied")
        .with_note(&next)
}

/// What the plan of a mirror says of descriptions.
pub(in crate::mirror) async fn note<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    names: (&str, &str),
    spec: &Spec,
    source: &Source,
) -> Option<String> {
    let copies_all_acls = spec.is_all && steward::site(mirrors, &mirrors.context.view().image, names.0).is_alone();
    match original(mirrors, names, spec, source).await {
        Ok(SourceDescriptions::Topic { has_acls: true, .. }) if !copies_all_acls => Some(format!(
            "the descriptions of rkyv types are added to this cluster's {TOPIC}, whose ACLs are not copied: allow \
             producers Write and readers Read on it with `millrace acl add`"
        )),
        Ok(_) => None,
        Err(error) => Some(explained(error).to_string()),
    }
}

/// The steward's part of a round.
pub(in crate::mirror) async fn follow<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
) -> Result<(), MirrorError> {
    let (mirror, now) = (mirrors.running.borrow().get(name).cloned(), mirrors.context.now());
    let denied = mirror.and_then(|mirror| mirror.descriptions.borrow().denied_at);
    match denied.is_some_and(|denied| now < denied + DENIAL_PAUSE) {
        true => Ok(()),
        false => copy(mirrors, (name, link), source).await.map_err(explained),
    }
}

/// The last copy before a promotion. Returns a note if only the operator can remove its obstacle.
pub(in crate::mirror) async fn copy_last<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    mirror: (&str, &Link),
    source: &Source,
) -> Result<Vec<String>, MirrorError> {
    match copy(mirrors, mirror, source).await.map_err(explained) {
        Err(error) if !error.is_passing() => Ok(vec![error.to_string()]),
        outcome => outcome.map(|()| Vec::new()),
    }
}

/// Adds the descriptions that the source has got since the last call on this shard.
async fn copy<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, link): (&str, &Link),
    source: &Source,
) -> Result<(), MirrorError> {
    let found = original(mirrors, (name, &link.cluster_id), &link.spec, source).await?;
    let mirror = mirrors.running.borrow().get(name).cloned().unwrap_or_default();
    mirror.descriptions.borrow_mut().denied_at =
        matches!(found, SourceDescriptions::Hidden).then(|| mirrors.context.now());
    let SourceDescriptions::Topic { topic, .. } = found else {
        return Ok(());
    };
    let key = own_topic(mirrors, name, link).await?;
    let (mut progress, topic_ids) = (mirror.descriptions.take(), (topic.topic_id, key.topic));
    if progress.topic_ids != topic_ids {
        progress = DescriptionsProgress {
            topic_ids,
            ..DescriptionsProgress::default()
        };
    }
    let outcome = catch_up(mirrors, (name, key), (source, &topic), &mut progress).await;
    mirror.descriptions.replace(progress);
    outcome
}

/// The partition of this cluster's topic, which is created if it is missing.
async fn own_topic<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    name: &str,
    link: &Link,
) -> Result<PartitionKey, MirrorError> {
    if mirrors.context.view().image.topic(TOPIC).is_none() {
        let topic = NewTopic {
            name: TOPIC.into(),
            partitions: 1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: SETTINGS.map(|(name, value)| (name.into(), Some(value.into()))).into(),
        };
        let id = mirrors.context.host.random_id();
        let created = mirrors.change_each(name, link, vec![topic], move |defaults, image, topic| {
            Ok(match image.topic(TOPIC) {
                Some(_) => Vec::new(),
                None => topics::create(image, defaults, &Alterable, topic, id)?,
            })
        });
        MirrorError::all(&created.await)?;
    }
    let view = mirrors.context.view();
    let topic = (view.image.topic(TOPIC)).ok_or_else(|| MirrorError::not_yet(format!("{TOPIC} is being created")))?;
    let mirrored = view.image.mirrored();
    match mirrored.guard_of(&topic.id).and(mirrored.mirror_of(&topic.id)) {
        Some(other) => Err(MirrorError::refused(format!(
            "{TOPIC} is read-only as a topic of mirror {other}"
        ))),
        None => Ok(topic.key(0)),
    }
}

async fn catch_up<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, key): (&str, PartitionKey),
    (source, topic): (&Source, &MetadataResponseTopic),
    progress: &mut DescriptionsProgress,
) -> Result<(), MirrorError> {
    let (leader, current_leader_epoch) = source::leader_of(topic, 0)?;
    let (mut end, mut has_restarted) = (None, false);
    while end.is_none_or(|end| progress.offset < end) {
        let fetch_offset = progress.offset;
        let partition = FetchPartition {
            partition: 0,
            current_leader_epoch,
            fetch_offset,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        };
        let asked = vec![(TOPIC, topic.topic_id, partition)];
        let data = (source.fetch((leader, None), asked, FETCH_BYTES, Duration::ZERO).await).remove(0)?;
        if data.error_code == ResponseError::OffsetOutOfRange.code() && !has_restarted {
            let starts = source.offsets_of([topic].into_iter(), Wanted::LogStart).await?;
            (progress.offset, has_restarted) = (starts.into_values().next().unwrap_or(0), true);
            continue;
        }
        MirrorError::check(data.error_code, || TOPIC.into())?;
        let (end, mut batches) = (
            *end.get_or_insert(data.high_watermark),
            data.records.unwrap_or_default(),
        );
        while let Some((base_offset, info, packed)) = fetched::take_batch(&mut batches).map_err(MirrorError::refused)? {
            let found = mirrors
                .context
                .host
                .spawn_blocking(move || descriptions_in(&info, packed))
                .await;
            let mut new = found.unwrap_or_else(|reason| {
                tracing::warn!(
                    mirror = name,
                    base_offset,
                    reason,
                    "a batch of the source's {TOPIC} is skipped"
                );
                Vec::new()
            });
            new.retain(|(id, _)| !progress.written.contains(id.as_bytes()));
            if progress.written.len() + new.len() > DESCRIPTIONS_MAX {
                return Err(MirrorError::refused(format!(
                    "the source has more than {DESCRIPTIONS_MAX}"
                )));
            }
            write(mirrors, (name, key), &new).await?;
            progress.written.extend(new.iter().map(|(id, _)| *id.as_bytes()));
            progress.offset = base_offset.saturating_add(i64::from(info.last_offset_delta) + 1);
        }
        if progress.offset <= fetch_offset && fetch_offset < end {
            return Err(MirrorError::not_yet(format!(
                "the source has not sent offset {fetch_offset} of {TOPIC} yet"
            )));
        }
    }
    Ok(())
}

/// The texts in a batch that have the hash in their key. They are not parsed, so later formats pass too.
fn descriptions_in(info: &BatchInfo, packed: Bytes) -> Result<Vec<(LayoutId, String)>, String> {
    let records = match info.compression() {
        0 => packed,
        codec => compression::decompress(codec, &packed, BATCH_BYTES_MAX).map_err(|error| error.to_string())?,
    };
    let mut found = Vec::new();
    for record in stored::records(&records, info) {
        let record = record.map_err(|error| error.to_string())?;
        let text = record.value.filter(|text| text.len() <= DESCRIPTION_BYTES_MAX);
        // A description has no control characters, which would grow sixfold in a call.
        let text = text
            .and_then(|text| str::from_utf8(text).ok())
            .filter(|text| !text.contains(char::is_control));
        let described = text.map(|text| (LayoutId::of_text(text.as_bytes()), text.to_owned()));
        found.extend(described.filter(|(id, _)| record.key == Some(id.to_string().as_bytes())));
    }
    Ok(found)
}

async fn write<P: NodePlatform>(
    mirrors: &Mirrors<P>,
    (name, key): (&str, PartitionKey),
    descriptions: &[(LayoutId, String)],
) -> Result<(), MirrorError> {
    let mut pauses = RETRIES.into_iter();
    loop {
        let texts = descriptions.iter().map(|(_, text)| (key, text));
        let results: Results<()> = calls::to_leaders(mirrors, name, MirrorCallKind::Describe, texts).await;
        match (results.into_iter().find_map(Result::err), pauses.next()) {
            (None, _) => return Ok(()),
            (Some(error), Some(pause)) if error.is_passing() => mirrors.context.sleep(pause).await,
            (Some(error), _) => return Err(error),
        }
    }
}

/// Serves a call of [`write()`].
pub(in crate::mirror) async fn append<P: NodePlatform>(
    mirrors: Rc<Mirrors<P>>,
    _: String,
    key: PartitionKey,
    text: String,
) -> Result<(), MirrorError> {
    let (context, (_, epoch, min_insync)) = (&mirrors.context, reports::led(&mirrors, key)?);
    let (now_ms, id) = (context.wall_ms(), LayoutId::of_text(text.as_bytes()).to_string());
    let mut batch = BatchWriter::new(now_ms, text.len());
    batch.push(now_ms, Some(id.as_bytes()), Some([text.as_bytes()]), &[]);
    let batch = batch.finish(NO_PRODUCER);
    let (info, _) = kafka_batch::parse(&batch).expect("the batch was just built");
    let append = Append {
        key,
        epoch,
        batches: vec![(info, batch)],
        min_insync,
    };
    let appended = AppendRequest::batches(append, Origin::Client)
        .submit(&mirrors.node.replication)
        .await?;
    Ok(appended.committed_within(&context.host, COMMIT_PATIENCE).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+a` allows the user `a` to read, `-a` denies it, and `wa` allows it to write.
    fn rules(text: &str) -> Vec<Rule> {
        let rule = |word: &str| {
            let (sign, user) = word.split_at(1);
            let operation = if sign == "w" { Operation::Write } else { Operation::Read };
            let permission = if sign == "-" {
                Permission::Deny
            } else {
                Permission::Allow
            };
            Rule::new(&format!("User:{user}"), ANY, operation.code(), permission.code())
        };
        text.split_whitespace().map(rule).collect()
    }

    #[test]
    fn a_reader_here_must_be_one_at_the_source() {
        for (here, there, is_open, chooses, expected) in [
            ("", "+a", false, false, None),
            ("+a wb", "+a", true, false, None),
            ("+a", "+*", false, false, None),
            ("+* -b", "+* -b", false, false, None),
            ("+b", "+a", false, true, None),
            ("", "", true, true, None),
            ("", "", true, false, Some("everybody")),
            ("", "wa", true, true, Some("everybody")),
            ("+a +b", "+a wb", false, false, Some("User:b")),
            ("+*", "+a", false, false, Some("User:*")),
            ("+*", "+* -b", false, true, Some("User:*")),
            ("+a", "+a -*", false, true, Some("User:a")),
        ] {
            let (own, theirs) = (rules(here), rules(there));
            assert_eq!(
                stranger(&own, &theirs, is_open, chooses),
                expected,
                "{here} and {there}"
            );
        }
    }
}
