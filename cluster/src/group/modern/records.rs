//! Records of consumer, share and streams groups in `__consumer_offsets`, in the format that Kafka's
//! own tools read.
//!
//! A key is the record's type, the group id, and a member id or pattern where the type has one. A
//! value is version 0 and flexible (KIP-482); a null value removes. Source: Kafka's
//! ConsumerGroup*.json, ShareGroup*.json and StreamsGroup*.json.
//!
//! | record | consumer | share | streams |
//! |---|---|---|---|
//! | the group's epoch | 3 | 11 | 17 |
//! | a member's profile | 5 | 10 | 19 |
//! | the target's epoch | 6 | 12 | 20 |
//! | a member's target | 7 | 13 | 21 |
//! | a member's progress | 8 | 14 | 22 |
//! | the topics of a pattern | 16 | | |
//! | the topics with share state | | 15 | |
//! | the topology | | | 23 |

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

use super::{
    Assignment, GroupType, ModernMember, Profile,
    context::Record,
    member::{Classic, Held, Phase, sorted},
    patterns::ResolvedTopics,
    share::ShareTopic,
    streams_records::{self, StoredProgress, StoredTasks},
};
use crate::{
    group::{
        assignors::Assignor,
        fields::{FieldReader, put_string},
        streams::Topology,
    },
    record_fields::{for_each_tagged, put_tagged, put_varint, varint},
};

/// The types of a record in consumer, share and streams groups.
type Types = [i16; 3];

const GROUP: Types = [3, 11, 17];
const PROFILE: Types = [5, 10, 19];
const TARGET_EPOCH: Types = [6, 12, 20];
const TARGET: Types = [7, 13, 21];
const PROGRESS: Types = [8, 14, 22];
const PATTERN: i16 = 16;
const SHARE_TOPICS: i16 = 15;
const TOPOLOGY: i16 = 23;

/// Makes the records of one group.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    group: String,
    is_share: bool,
    /// Only a streams group has one. It names the tasks.
    topology: Option<Arc<Topology>>,
}

/// A decoded record. `None` in it is a tombstone.
pub(crate) enum GroupRecord {
    /// Epoch, and hash of the topics.
    Group(Option<(i32, i64)>),
    /// Epoch, and time in ms.
    TargetEpoch(Option<(i32, i64)>),
    Profile(String, Option<Profile>),
    Target(String, Option<Assignment>),
    Progress(String, Option<MemberProgress>),
    Pattern(String, Option<ResolvedTopics>),
    ShareTopics(Option<BTreeMap<Uuid, ShareTopic>>),
    Topology(Option<Topology>),
    TaskTarget(String, Option<StoredTasks>),
    TaskProgress(String, Option<StoredProgress>),
}

pub(crate) struct MemberProgress {
    pub(super) epoch: i32,
    pub(super) previous_epoch: i32,
    pub(super) phase: Phase,
    pub(super) assigned: Held,
    pub(super) revoking: Held,
}

impl MemberProgress {
    /// `state` is the stored phase of a consumer group.
    pub(super) fn new(epoch: i32, previous_epoch: i32, state: i8, mut assigned: Held, revoking: Held) -> Self {
        assigned.retain(|partition, _| !revoking.contains_key(partition));
        Self {
            epoch,
            previous_epoch,
            phase: match state {
                0 if revoking.is_empty() => Phase::Stable,
                2 if revoking.is_empty() => Phase::Unreleased,
                _ => Phase::Unrevoked,
            },
            assigned,
            revoking,
        }
    }
}

fn value(fields: impl FnOnce(&mut Vec<u8>)) -> Option<Bytes> {
    let mut out = Vec::with_capacity(64);
    out.put_i16(0);
    fields(&mut out);
    Some(out.into())
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() + 1);
    out.put_slice(bytes);
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

pub(super) fn put_nullable(out: &mut Vec<u8>, text: Option<&str>) {
    match text {
        Some(text) => put_text(out, text),
        None => put_varint(out, 0),
    }
}

pub(super) fn put_list<T>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    mut put: impl FnMut(&mut Vec<u8>, T),
) {
    put_varint(out, items.len() + 1);
    items.for_each(|item| put(out, item));
}

pub(super) fn put_numbers(out: &mut Vec<u8>, numbers: impl ExactSizeIterator<Item = i32>) {
    put_list(out, numbers, Vec::put_i32);
}

pub(super) fn put_names(out: &mut Vec<u8>, names: &[String]) {
    put_list(out, names.iter(), |out, name| put_text(out, name));
}

/// Ends a structure that has no tagged field, or one with tag 0.
pub(super) fn put_end(out: &mut Vec<u8>, tagged: Option<Vec<u8>>) {
    put_tagged(out, &[(0, tagged)]);
}

/// A tagged time or hash, which is left out if it is 0.
fn unless_zero(number: i64) -> Option<Vec<u8>> {
    (number != 0).then(|| number.to_be_bytes().into())
}

fn put_held(out: &mut Vec<u8>, held: &Held, has_epochs: bool) {
    let flat: Vec<(Uuid, i32, i32)> = held.iter().map(|((id, index), since)| (*id, *index, *since)).collect();
    let topics: Vec<_> = flat.chunk_by(|a, b| a.0 == b.0).collect();
    put_list(out, topics.into_iter(), |out, partitions| {
        out.put_slice(partitions[0].0.as_bytes());
        put_numbers(out, partitions.iter().map(|partition| partition.1));
        let mut epochs = Vec::new();
        put_numbers(&mut epochs, partitions.iter().map(|partition| partition.2));
        put_end(out, has_epochs.then_some(epochs));
    });
}

/// A nullable structure. Kafka takes a member without this field for a classic one, so null is
/// written, too.
fn classic_field(classic: Option<&Classic>) -> Vec<u8> {
    let mut out = vec![u8::from(classic.is_some())];
    let Some(classic) = classic else { return out };
    out.put_i32(classic.session_timeout_ms);
    put_list(&mut out, classic.protocols.iter(), |out, (name, subscription)| {
        put_text(out, name);
        put_bytes(out, subscription);
        put_end(out, None);
    });
    put_end(&mut out, None);
    out
}

impl Keys {
    pub(super) fn new(group: &str, kind: GroupType) -> Self {
        Self {
            group: group.to_owned(),
            is_share: kind == GroupType::Share,
            topology: (kind == GroupType::Streams).then(Arc::default),
        }
    }

    pub(super) fn group(&self) -> &str {
        &self.group
    }

    pub(super) fn group_type(&self) -> GroupType {
        match self.topology {
            Some(_) => GroupType::Streams,
            None if self.is_share => GroupType::Share,
            None => GroupType::Consumer,
        }
    }

    pub(super) fn topology(&self) -> &Topology {
        self.topology.as_ref().expect("it is a streams group")
    }

    pub(super) fn set_topology(&mut self, topology: Arc<Topology>) {
        self.topology = Some(topology);
    }

    /// Memory of the group's id and topology, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.group.len() + self.topology.as_deref().map_or(0, Topology::bytes)
    }

    fn key(&self, [consumer, share, streams]: Types, name: Option<&str>) -> Bytes {
        let mut out = BytesMut::with_capacity(6 + self.group.len() + name.map_or(0, str::len));
        out.put_i16(match self.group_type() {
            GroupType::Streams => streams,
            GroupType::Share => share,
            GroupType::Classic | GroupType::Consumer => consumer,
        });
        put_string(&mut out, &self.group);
        if let Some(name) = name {
            put_string(&mut out, name);
        }
        out.freeze()
    }

    pub(super) fn group_epoch(&self, state: Option<(i32, i64)>) -> Record {
        let is_hash_tagged = self.group_type() == GroupType::Consumer;
        let fields = |(epoch, hash): (i32, i64)| {
            value(|out| {
                out.put_i32(epoch);
                if !is_hash_tagged {
                    out.put_i64(hash);
                }
                put_end(out, unless_zero(hash).filter(|_| is_hash_tagged));
            })
        };
        (self.key(GROUP, None), state.and_then(fields))
    }

    pub(super) fn target_epoch(&self, state: Option<(i32, i64)>) -> Record {
        let fields = |(epoch, at_ms): (i32, i64)| {
            value(|out| {
                out.put_i32(epoch);
                put_end(out, unless_zero(at_ms));
            })
        };
        (self.key(TARGET_EPOCH, None), state.and_then(fields))
    }

    pub(super) fn topology_record(&self) -> Record {
        let fields = value(|out| streams_records::put_topology(out, self.topology()));
        (self.key([TOPOLOGY; 3], None), fields)
    }

    pub(super) fn profile(&self, id: &str, profile: &Profile) -> Record {
        let fields = value(|out| {
            if let Some(process) = &profile.process {
                return streams_records::put_profile(out, profile, process);
            }
            if !self.is_share {
                put_nullable(out, profile.instance_id.as_deref());
            }
            put_nullable(out, profile.rack.as_deref());
            put_text(out, &profile.client_id);
            put_text(out, &profile.client_host);
            put_names(out, &profile.topics);
            if !self.is_share {
                put_nullable(out, profile.pattern.as_deref());
                out.put_i32(profile.rebalance_timeout_ms);
                put_nullable(out, profile.assignor.map(Assignor::name));
            }
            put_end(out, (!self.is_share).then(|| classic_field(profile.classic.as_ref())));
        });
        (self.key(PROFILE, Some(id)), fields)
    }

    pub(super) fn target(&self, id: &str, target: &Assignment) -> Record {
        let fields = value(|out| {
            if let Some(topology) = &self.topology {
                return streams_records::put_target(out, topology, target);
            }
            put_list(out, target.iter(), |out, (topic, indexes)| {
                out.put_slice(topic.as_bytes());
                put_numbers(out, indexes.iter().copied());
                put_end(out, None);
            });
            put_end(out, None);
        });
        (self.key(TARGET, Some(id)), fields)
    }

    pub(super) fn progress(&self, member: &ModernMember) -> Record {
        let fields = value(|out| {
            if let Some(topology) = &self.topology {
                return streams_records::put_progress(out, topology, member);
            }
            out.put_i32(member.epoch);
            out.put_i32(member.previous_epoch);
            out.put_i8(match member.phase {
                Phase::Stable => 0,
                Phase::Unrevoked => 1,
                Phase::Unreleased => 2,
            });
            put_held(out, &member.assigned, !self.is_share);
            if !self.is_share {
                put_held(out, &member.revoking, true);
            }
            put_end(out, None);
        });
        (self.key(PROGRESS, Some(&member.id)), fields)
    }

    pub(super) fn member_tombstones(&self, id: &str) -> [Record; 3] {
        [PROGRESS, TARGET, PROFILE].map(|types| (self.key(types, Some(id)), None))
    }

    pub(super) fn pattern(&self, text: &str, found: Option<&ResolvedTopics>) -> Record {
        let fields = |found: &ResolvedTopics| {
            value(|out| {
                put_names(out, &found.topics);
                out.put_i64(found.version);
                out.put_i64(found.at_ms);
                put_end(out, None);
            })
        };
        (self.key([PATTERN; 3], Some(text)), found.and_then(fields))
    }

    pub(super) fn share_topics(&self, topics: &BTreeMap<Uuid, ShareTopic>) -> Record {
        // Each list has the topics for which its function gives something: partitions, or none for
        // a deletion.
        type Listed = fn(&ShareTopic) -> Option<Option<std::ops::Range<i32>>>;
        let lists: [Listed; 3] = [
            |topic| (topic.initialized < topic.wanted).then_some(Some(topic.initialized..topic.wanted)),
            |topic| (topic.initialized > 0).then_some(Some(0..topic.initialized)),
            |topic| topic.is_deleting.then_some(None),
        ];
        let fields = value(|out| {
            for listed in lists {
                let entries: Vec<_> = (topics.iter())
                    .filter_map(|(id, topic)| Some((id, &topic.name, listed(topic)?)))
                    .collect();
                put_list(out, entries.into_iter(), |out, (id, name, partitions)| {
                    out.put_slice(id.as_bytes());
                    put_text(out, name);
                    if let Some(partitions) = partitions {
                        put_numbers(out, partitions);
                    }
                    put_end(out, None);
                });
            }
            put_end(out, None);
        });
        (self.key([SHARE_TOPICS; 3], None), fields)
    }
}

/// The group id, the group's kind and the content of a record. `None` if it is no such record.
pub(crate) fn decode(key: &[u8], value: Option<&[u8]>) -> Option<(String, GroupType, GroupRecord)> {
    let mut key = FieldReader(key);
    let record_type = key.i16()?;
    let kind = match record_type {
        3 | 5..=8 | PATTERN => GroupType::Consumer,
        10..=SHARE_TOPICS => GroupType::Share,
        17 | 19..=TOPOLOGY => GroupType::Streams,
        _ => return None,
    };
    let group = key.string()?;
    let is_share = kind == GroupType::Share;
    let is_streams = kind == GroupType::Streams;
    let is = |types: Types| types.contains(&record_type);
    let entry = if is(GROUP) {
        GroupRecord::Group(fields(value, |from| {
            let epoch = from.i32()?;
            match is_share || is_streams {
                true => {
                    let number = from.i64()?;
                    from.end().map(|()| (epoch, number))
                }
                false => Some((epoch, from.tagged_number()?)),
            }
        })?)
    } else if is(TARGET_EPOCH) {
        GroupRecord::TargetEpoch(fields(value, |from| Some((from.i32()?, from.tagged_number()?)))?)
    } else if record_type == TOPOLOGY {
        GroupRecord::Topology(fields(value, Fields::topology)?)
    } else if is_streams && is(PROFILE) {
        GroupRecord::Profile(key.string()?, fields(value, Fields::streams_profile)?)
    } else if is_streams && is(TARGET) {
        GroupRecord::TaskTarget(key.string()?, fields(value, Fields::task_target)?)
    } else if is_streams && is(PROGRESS) {
        GroupRecord::TaskProgress(key.string()?, fields(value, Fields::task_progress)?)
    } else if is(PROFILE) {
        GroupRecord::Profile(key.string()?, fields(value, |from| from.profile(is_share))?)
    } else if is(TARGET) {
        GroupRecord::Target(key.string()?, fields(value, Fields::target)?)
    } else if is(PROGRESS) {
        GroupRecord::Progress(key.string()?, fields(value, |from| from.progress(is_share))?)
    } else if record_type == PATTERN {
        GroupRecord::Pattern(key.string()?, fields(value, Fields::found)?)
    } else {
        GroupRecord::ShareTopics(fields(value, Fields::share_topics)?)
    };
    Some((group, kind, entry))
}

/// Reads a value. The inner `None` is a tombstone.
fn fields<'a, T>(value: Option<&'a [u8]>, read: impl FnOnce(&mut Fields<'a>) -> Option<T>) -> Option<Option<T>> {
    match value {
        Some([0, 0, rest @ ..]) => read(&mut Fields(rest)).map(Some),
        Some(_) => None,
        None => Some(None),
    }
}

pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn i32(&mut self) -> Option<i32> {
        self.0.try_get_i32().ok()
    }

    fn i64(&mut self) -> Option<i64> {
        self.0.try_get_i64().ok()
    }

    fn id(&mut self) -> Option<Uuid> {
        self.0.try_get_u128().ok().map(Uuid::from_u128)
    }

    fn nullable_bytes(&mut self) -> Option<Option<&'a [u8]>> {
        match varint(&mut self.0)?.checked_sub(1) {
            Some(len) => self.0.split_off(..len).map(Some),
            None => Some(None),
        }
    }

    /// No string of a request is longer than a key or a classic group's record can hold.
    pub(super) fn nullable(&mut self) -> Option<Option<String>> {
        match self.nullable_bytes()? {
            Some(bytes) if i16::try_from(bytes.len()).is_ok() => Some(Some(str::from_utf8(bytes).ok()?.to_owned())),
            Some(_) => None,
            None => Some(None),
        }
    }

    pub(super) fn text(&mut self) -> Option<String> {
        self.nullable()?
    }

    /// Each item takes a byte at least, so a wrong count ends with the value.
    pub(super) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        (1..varint(&mut self.0)?).map(|_| item(self)).collect()
    }

    /// Ends a structure, and reads its field with tag 0 if it has one.
    pub(super) fn tagged<T>(&mut self, mut read: impl FnMut(&mut Fields<'_>) -> Option<T>) -> Option<Option<T>> {
        let mut found = None;
        for_each_tagged(&mut self.0, |tag, field| {
            if tag == 0 {
                found = Some(read(&mut Fields(field))?);
            }
            Some(())
        })?;
        Some(found)
    }

    pub(super) fn end(&mut self) -> Option<()> {
        for_each_tagged(&mut self.0, |_, _| Some(()))
    }

    fn tagged_number(&mut self) -> Option<i64> {
        Some(self.tagged(|field| field.i64())?.unwrap_or(0))
    }

    fn profile(&mut self, is_share: bool) -> Option<Profile> {
        let mut profile = Profile {
            instance_id: if is_share { None } else { self.nullable()? },
            rack: self.nullable()?,
            client_id: self.text()?,
            client_host: self.text()?,
            topics: sorted(self.list(Self::text)?),
            ..Profile::default()
        };
        if is_share {
            return self.end().map(|()| profile);
        }
        profile.pattern = self.nullable()?.filter(|text| !text.is_empty());
        profile.rebalance_timeout_ms = self.i32()?;
        profile.assignor = self.nullable()?.as_deref().and_then(Assignor::from_name);
        profile.classic = self.tagged(|field| field.classic())?.flatten();
        Some(profile)
    }

    fn classic(&mut self) -> Option<Option<Classic>> {
        if varint(&mut self.0)? == 0 {
            return Some(None);
        }
        let session_timeout_ms = self.i32()?;
        let protocols = self.list(|from| {
            let protocol = (from.text()?, Bytes::copy_from_slice(from.nullable_bytes()??));
            from.end().map(|()| protocol)
        })?;
        self.end()?;
        Some(Some(Classic {
            session_timeout_ms,
            protocols: protocols.into(),
        }))
    }

    fn target(&mut self) -> Option<Assignment> {
        let held = self.held(0)?;
        self.end().map(|()| super::member::assignment_of(held.into_keys()))
    }

    /// Partitions without epochs of their own count as assigned at `epoch`.
    fn held(&mut self, epoch: i32) -> Option<Held> {
        let mut held = Held::new();
        self.list(|from| {
            let (topic, indexes) = (from.id()?, from.list(Self::i32)?);
            let epochs = from.tagged(|field| field.list(Fields::i32))?.unwrap_or_default();
            let epochs = epochs.into_iter().chain(std::iter::repeat(epoch));
            held.extend(indexes.into_iter().map(|index| (topic, index)).zip(epochs));
            Some(())
        })?;
        Some(held)
    }

    fn progress(&mut self, is_share: bool) -> Option<MemberProgress> {
        let (epoch, previous_epoch, state) = (self.i32()?, self.i32()?, self.0.try_get_i8().ok()?);
        let assigned = self.held(epoch)?;
        let revoking = if is_share { Held::new() } else { self.held(epoch)? };
        self.end()?;
        Some(MemberProgress::new(epoch, previous_epoch, state, assigned, revoking))
    }

    fn found(&mut self) -> Option<ResolvedTopics> {
        let found = ResolvedTopics {
            topics: sorted(self.list(Self::text)?),
            version: self.i64()?,
            at_ms: self.i64()?,
        };
        self.end().map(|()| found)
    }

    fn share_topics(&mut self) -> Option<BTreeMap<Uuid, ShareTopic>> {
        let mut topics = BTreeMap::<Uuid, ShareTopic>::new();
        // The partitions of a topic follow each other from 0, so their numbers say all.
        let lists: [fn(&mut ShareTopic, &mut Self) -> Option<()>; 3] = [
            |topic, from| from.count().map(|count| topic.wanted = count),
            |topic, from| {
                topic.initialized = from.count()?;
                topic
                    .wanted
                    .checked_add(topic.initialized)
                    .map(|sum| topic.wanted = sum)
            },
            |topic, _| {
                topic.is_deleting = true;
                Some(())
            },
        ];
        for read in lists {
            self.list(|from| {
                let topic = topics.entry(from.id()?).or_default();
                topic.name = from.text()?;
                read(topic, from)?;
                from.end()
            })?;
        }
        self.end().map(|()| topics)
    }

    fn count(&mut self) -> Option<i32> {
        i32::try_from(self.list(Self::i32)?.len()).ok()
    }
}
