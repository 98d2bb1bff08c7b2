//! An input with numbers in place of ids. Partitions are numbered through all topics, in the order
//! of the topics' ids.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
    sync::Arc,
};

use rustc_hash::FxHashMap;
use uuid::Uuid;

use super::{Assignment, Input, SubscribedTopic, Subscriber};

/// Topics with the same subscribers. For balance, their partitions are interchangeable.
pub(super) struct Pool {
    /// The partitions of each topic.
    pub topics: Vec<Range<usize>>,
    /// Ascending, and not empty.
    pub members: Vec<usize>,
}

impl Pool {
    pub(super) fn partitions(&self) -> impl Iterator<Item = usize> {
        self.topics.iter().cloned().flatten()
    }
}

pub(super) struct Layout<'a> {
    pub members: &'a [Subscriber],
    pub pools: Vec<Pool>,
    /// For each partition, a previous owner that still subscribes to it.
    pub owners: Vec<Option<usize>>,
    /// Each topic's id and partitions.
    topics: Vec<(Uuid, Range<usize>)>,
    by_id: FxHashMap<Uuid, usize>,
    /// Only racks with both a member and a replica have a number.
    member_racks: Vec<Option<usize>>,
    /// Ascending for each partition. Empty if no member has a rack.
    partition_racks: Vec<Rc<[usize]>>,
}

/// Members with the same subscription.
struct Class {
    topics: Vec<usize>,
    members: Vec<usize>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(input: &'a Input) -> Self {
        let mut sorted: Vec<&SubscribedTopic> = input.topics.iter().filter(|t| t.partitions > 0).collect();
        sorted.sort_by_key(|topic| topic.id);
        sorted.dedup_by_key(|topic| topic.id);
        let mut end = 0;
        let numbered = sorted.iter().map(|topic| {
            end += topic.partition_count();
            (topic.id, end - topic.partition_count()..end)
        });
        let topics: Vec<_> = numbered.collect();
        let mut layout = Self {
            members: &input.members,
            pools: Vec::new(),
            owners: vec![None; end],
            by_id: topics.iter().enumerate().map(|(index, (id, _))| (*id, index)).collect(),
            topics,
            member_racks: vec![None; input.members.len()],
            partition_racks: Vec::new(),
        };
        let classes = layout.classes();
        layout.pools = layout.pools_of(&classes);
        layout.owners = layout.owners_among(&classes);
        layout.number_racks(&sorted);
        layout
    }

    fn classes(&self) -> Vec<Class> {
        let mut classes: Vec<Class> = Vec::new();
        let mut by_topics: BTreeMap<&[Uuid], usize> = BTreeMap::new();
        // Saves the comparison of long lists that members share.
        let mut by_address: FxHashMap<*const [Uuid], usize> = FxHashMap::default();
        for (index, member) in self.members.iter().enumerate() {
            let add = || {
                let known = member.topics.iter().filter_map(|id| self.by_id.get(id).copied());
                let mut topics: Vec<usize> = known.collect();
                topics.sort_unstable();
                topics.dedup();
                let members = Vec::new();
                classes.push(Class { topics, members });
                classes.len() - 1
            };
            let class = *(by_address.entry(Arc::as_ptr(&member.topics)))
                .or_insert_with(|| *by_topics.entry(&member.topics).or_insert_with(add));
            classes[class].members.push(index);
        }
        classes
    }

    fn pools_of(&self, classes: &[Class]) -> Vec<Pool> {
        let mut subscribers = vec![Vec::new(); self.topics.len()];
        for (index, class) in classes.iter().enumerate() {
            class.topics.iter().for_each(|topic| subscribers[*topic].push(index));
        }
        let mut pools: BTreeMap<Vec<usize>, Vec<Range<usize>>> = BTreeMap::new();
        for (of_topic, (_, partitions)) in subscribers.into_iter().zip(&self.topics) {
            if !of_topic.is_empty() {
                pools.entry(of_topic).or_default().push(partitions.clone());
            }
        }
        let pool = |(of_pool, topics): (Vec<usize>, _)| {
            let mut members: Vec<usize> = of_pool.iter().flat_map(|c| &classes[*c].members).copied().collect();
            members.sort();
            Pool { topics, members }
        };
        pools.into_iter().map(pool).collect()
    }

    fn owners_among(&self, classes: &[Class]) -> Vec<Option<usize>> {
        let mut owners = vec![None; self.owners.len()];
        for class in classes {
            for &member in &class.members {
                for (topic, partition) in self.numbered(&self.members[member].assigned) {
                    if class.topics.binary_search(&topic).is_ok() {
                        owners[partition].get_or_insert(member);
                    }
                }
            }
        }
        owners
    }

    fn number_racks(&mut self, topics: &[&SubscribedTopic]) {
        let of_members: BTreeSet<&str> = self.members.iter().filter_map(|m| m.rack.as_deref()).collect();
        if of_members.is_empty() {
            return;
        }
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        let mut known: BTreeMap<&[String], Rc<[usize]>> = BTreeMap::new();
        let mut by_address: FxHashMap<*const [String], Rc<[usize]>> = FxHashMap::default();
        for topic in topics {
            by_address.clear();
            for index in 0..topic.partition_count() {
                let names: &[String] = topic.racks.get(index).map_or(&[], |names| names);
                let number_all = || {
                    let used = names.iter().filter(|name| of_members.contains(name.as_str()));
                    let racks = used.map(|name| {
                        let next = numbers.len();
                        *numbers.entry(name).or_insert(next)
                    });
                    racks.collect::<BTreeSet<_>>().into_iter().collect()
                };
                let look_up = || Rc::clone(known.entry(names).or_insert_with(number_all));
                let racks = by_address.entry(names).or_insert_with(look_up);
                self.partition_racks.push(Rc::clone(racks));
            }
        }
        let number = |member: &Subscriber| numbers.get(member.rack.as_deref()?).copied();
        self.member_racks = self.members.iter().map(number).collect();
    }

    pub(super) fn member_rack(&self, member: usize) -> Option<usize> {
        self.member_racks[member]
    }

    pub(super) fn partition_racks(&self, partition: usize) -> &[usize] {
        self.partition_racks.get(partition).map_or(&[], |racks| racks)
    }

    /// The topic and the number of each partition of an assignment that exists.
    pub(super) fn numbered(&self, assignment: &Assignment) -> impl Iterator<Item = (usize, usize)> {
        let known = assignment
            .iter()
            .filter_map(|(id, indexes)| Some((*self.by_id.get(id)?, indexes)));
        known.flat_map(|(topic, indexes)| {
            let all = &self.topics[topic].1;
            let number = |index: &i32| all.clone().nth(usize::try_from(*index).ok()?);
            indexes.iter().filter_map(number).map(move |number| (topic, number))
        })
    }

    /// Turns ascending pairs of partition and member into each member's assignment.
    pub(super) fn assignments(&self, pairs: impl Iterator<Item = (usize, usize)>) -> Vec<Assignment> {
        let mut assignments = vec![Assignment::new(); self.members.len()];
        let mut topic = 0;
        for (partition, member) in pairs {
            while self.topics[topic].1.end <= partition {
                topic += 1;
            }
            let (id, all) = &self.topics[topic];
            let index = (partition - all.start) as i32;
            assignments[member].entry(*id).or_default().push(index);
        }
        assignments
    }
}
