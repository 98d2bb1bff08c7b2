//! The values of a streams group's records that differ from those of a consumer group. Source: Kafka's
//! StreamsGroup*Value.json. There are no warm-up tasks, and no sources that are patterns.

// A length or count that is stored or sent must not wrap.
#![cfg_attr(not(test), warn(clippy::cast_possible_truncation))]

use std::{collections::BTreeMap, sync::Arc};

use bytes::{Buf, BufMut};

use super::{
    Assignment, ModernMember, Profile,
    member::{Held, Phase, assignment_of},
    records::{Fields, MemberProgress, put_end, put_list, put_names, put_nullable, put_numbers, put_text},
};
use crate::group::streams::{CopartitionGroup, Endpoint, Process, Subtopology, TopicSpec, Topology, tasks::Role};

/// The roles of a record's first two lists of tasks. The third has the warm-up tasks.
const ROLES: [Role; 2] = [Role::Active, Role::Standby];
/// A list without items.
const EMPTY: u8 = 1;

fn put_pairs(out: &mut Vec<u8>, pairs: &BTreeMap<String, String>) {
    put_list(out, pairs.iter(), |out, (key, value)| {
        put_text(out, key);
        put_text(out, value);
        put_end(out, None);
    });
}

fn put_topics(out: &mut Vec<u8>, topics: &[TopicSpec]) {
    put_list(out, topics.iter(), |out, topic| {
        put_text(out, &topic.name);
        out.put_i32(topic.partitions);
        out.put_i16(topic.replication_factor);
        put_pairs(out, &topic.configs);
        put_end(out, None);
    });
}

pub(super) fn put_topology(out: &mut Vec<u8>, topology: &Topology) {
    out.put_i32(topology.epoch());
    put_list(out, topology.subtopologies().iter(), |out, one| {
        put_text(out, &one.id);
        put_names(out, &one.sources);
        out.put_u8(EMPTY);
        put_topics(out, &one.changelogs);
        put_names(out, &one.repartition_sinks);
        put_topics(out, &one.repartition_sources);
        put_list(out, one.copartition_groups.iter(), |out, group| {
            for indexes in [&group.sources[..], &[], &group.repartition_sources] {
                put_list(out, indexes.iter().copied(), Vec::put_i16);
            }
            put_end(out, None);
        });
        put_end(out, None);
    });
    put_end(out, None);
}

pub(super) fn put_profile(out: &mut Vec<u8>, profile: &Profile, process: &Process) {
    put_nullable(out, profile.instance_id.as_deref());
    put_nullable(out, profile.rack.as_deref());
    put_text(out, &profile.client_id);
    put_text(out, &profile.client_host);
    out.put_i32(profile.rebalance_timeout_ms);
    out.put_i32(process.topology_epoch);
    put_text(out, &process.id);
    out.put_i8(if process.endpoint.is_some() { 1 } else { -1 });
    if let Some(endpoint) = &process.endpoint {
        put_text(out, &endpoint.host);
        out.put_u16(endpoint.port);
        put_end(out, None);
    }
    put_pairs(out, &process.tags);
    put_end(out, None);
}

/// Writes the three lists of tasks. Only active tasks that a member holds have epochs.
fn put_tasks(out: &mut Vec<u8>, topology: &Topology, tasks: &Assignment, held: Option<&Held>) {
    for role in ROLES {
        let of_role = Vec::from_iter(tasks.iter().filter(|(key, _)| Role::of(key) == role));
        put_list(out, of_role.into_iter(), |out, (key, partitions)| {
            put_text(out, &topology.of_key(key).id);
            put_numbers(out, partitions.iter().copied());
            let epochs = held.filter(|_| role == Role::Active).map(|held| {
                let mut epochs = Vec::new();
                put_numbers(
                    &mut epochs,
                    partitions.iter().map(|partition| held[&(*key, *partition)]),
                );
                epochs
            });
            put_end(out, epochs);
        });
    }
    out.put_u8(EMPTY);
}

pub(super) fn put_target(out: &mut Vec<u8>, topology: &Topology, target: &Assignment) {
    put_tasks(out, topology, target, None);
    put_end(out, None);
}

pub(super) fn put_progress(out: &mut Vec<u8>, topology: &Topology, member: &ModernMember) {
    out.put_i32(member.epoch);
    out.put_i32(member.previous_epoch);
    out.put_i8(match member.phase {
        Phase::Stable => 1,
        Phase::Unrevoked => 2,
        Phase::Unreleased => 3,
    });
    for held in [&member.assigned, &member.revoking] {
        put_tasks(out, topology, &assignment_of(held.keys().copied()), Some(held));
    }
    put_end(out, None);
}

/// Decoded tasks. They get their keys from the group that loads them, which has the topology.
pub(crate) struct StoredTasks(Vec<StoredIds>);

struct StoredIds {
    role: Role,
    subtopology: String,
    partitions: Vec<i32>,
    epochs: Vec<i32>,
}

impl StoredTasks {
    /// Tasks without epochs of their own count as assigned at `epoch`. Those of an unknown subtopology are left
    /// out, since no member can list them.
    pub(super) fn keyed(self, topology: &Topology, epoch: i32) -> Held {
        let mut held = Held::new();
        for ids in self.0 {
            if let Some(index) = topology.index_of(&ids.subtopology) {
                let tasks = ids
                    .partitions
                    .into_iter()
                    .map(|partition| (ids.role.key(index), partition));
                held.extend(tasks.zip(ids.epochs.into_iter().chain(std::iter::repeat(epoch))));
            }
        }
        held
    }
}

pub(crate) struct StoredProgress {
    epoch: i32,
    previous_epoch: i32,
    state: i8,
    assigned: StoredTasks,
    revoking: StoredTasks,
}

impl StoredProgress {
    pub(super) fn keyed(self, topology: &Topology) -> MemberProgress {
        MemberProgress::new(
            self.epoch,
            self.previous_epoch,
            // The states of consumer groups begin at 0.
            self.state.wrapping_sub(1),
            self.assigned.keyed(topology, self.epoch),
            self.revoking.keyed(topology, self.epoch),
        )
    }
}

impl Fields<'_> {
    fn i16(&mut self) -> Option<i16> {
        self.0.try_get_i16().ok()
    }

    /// Reads a structure that `read` has the fields of.
    fn structure<T>(&mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        read(self).filter(|_| self.end().is_some())
    }

    fn pairs(&mut self) -> Option<BTreeMap<String, String>> {
        let pairs = self.list(|from| from.structure(|from| Some((from.text()?, from.text()?))))?;
        Some(pairs.into_iter().collect())
    }

    fn topic(&mut self) -> Option<TopicSpec> {
        self.structure(|from| {
            Some(TopicSpec {
                name: from.text()?,
                partitions: from.i32()?,
                replication_factor: from.i16()?,
                configs: from.pairs()?,
            })
        })
    }

    fn copartition_group(&mut self) -> Option<CopartitionGroup> {
        self.structure(|from| {
            let sources = from.list(Self::i16)?;
            from.list(Self::i16).filter(Vec::is_empty)?;
            Some(CopartitionGroup {
                sources,
                repartition_sources: from.list(Self::i16)?,
            })
        })
    }

    fn subtopology(&mut self) -> Option<Subtopology> {
        self.structure(|from| {
            let id = from.text()?;
            let sources = from.list(Self::text)?;
            from.list(Self::text).filter(Vec::is_empty)?;
            Some(Subtopology {
                id,
                sources,
                changelogs: from.list(Self::topic)?,
                repartition_sinks: from.list(Self::text)?,
                repartition_sources: from.list(Self::topic)?,
                copartition_groups: from.list(Self::copartition_group)?,
            })
        })
    }

    pub(super) fn topology(&mut self) -> Option<Topology> {
        self.structure(|from| Topology::new(from.i32()?, from.list(Self::subtopology)?).ok())
    }

    fn endpoint(&mut self) -> Option<Option<Endpoint>> {
        if self.0.try_get_i8().ok()? < 0 {
            return Some(None);
        }
        self.structure(|from| {
            Some(Some(Endpoint {
                host: from.text()?,
                port: from.0.try_get_u16().ok()?,
            }))
        })
    }

    pub(super) fn streams_profile(&mut self) -> Option<Profile> {
        self.structure(|from| {
            Some(Profile {
                instance_id: from.nullable()?,
                rack: from.nullable()?,
                client_id: from.text()?,
                client_host: from.text()?,
                rebalance_timeout_ms: from.i32()?,
                process: Some(Arc::new(Process {
                    topology_epoch: from.i32()?,
                    id: from.text()?.into(),
                    endpoint: from.endpoint()?,
                    tags: from.pairs()?,
                })),
                ..Profile::default()
            })
        })
    }

    /// Reads the three lists of tasks. Warm-up tasks count as standbys.
    fn tasks(&mut self) -> Option<StoredTasks> {
        let mut all = Vec::new();
        for role in ROLES.into_iter().chain([Role::Standby]) {
            all.extend(self.list(|from| {
                Some(StoredIds {
                    role,
                    subtopology: from.text()?,
                    partitions: from.list(Self::i32).filter(|all| all.iter().all(|p| *p >= 0))?,
                    epochs: from.tagged(|field| field.list(Fields::i32))?.unwrap_or_default(),
                })
            })?);
        }
        Some(StoredTasks(all))
    }

    pub(super) fn task_target(&mut self) -> Option<StoredTasks> {
        self.structure(Self::tasks)
    }

    pub(super) fn task_progress(&mut self) -> Option<StoredProgress> {
        self.structure(|from| {
            Some(StoredProgress {
                epoch: from.i32()?,
                previous_epoch: from.i32()?,
                state: from.0.try_get_i8().ok()?,
                assigned: from.tasks()?,
                revoking: from.tasks()?,
            })
        })
    }
}
