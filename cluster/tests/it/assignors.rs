//! The assignors against their definitions, on seeded random groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use millrace_cluster::group::assignors::{Assignment, Assignor, Input, SubscribedTopic, Subscriber, assign_shared};
use uuid::Uuid;

type Partition = (Uuid, i32);

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = (self.0.wrapping_mul(6_364_136_223_846_793_005)).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn rack(&mut self) -> String {
        format!("rack {}", self.below(4))
    }
}

#[derive(Clone, Copy)]
struct Shape {
    members: usize,
    topics: usize,
    partitions: usize,
    is_equal: bool,
    has_racks: bool,
}

const EQUAL: Shape = Shape {
    members: 12,
    topics: 5,
    partitions: 14,
    is_equal: true,
    has_racks: false,
};

fn id(n: usize) -> Uuid {
    Uuid::from_u128(n as u128 + 1)
}

/// A group whose previous assignment has stale and doubled partitions too.
fn random_group(seed: u64, shape: Shape) -> Input {
    let random = &mut Random(seed);
    let mut input = Input::default();
    let topics = 1 + random.below(shape.topics);
    for n in (0..topics).rev() {
        let mut topic = SubscribedTopic::new(id(n), random.below(shape.partitions + 1) as i32);
        for _ in (0..topic.partitions).filter(|_| shape.has_racks) {
            topic.racks.push((0..random.below(3)).map(|_| random.rack()).collect());
        }
        input.topics.push(topic);
    }
    for n in 0..=random.below(shape.members) {
        let subscribed = (0..=topics).filter(|_| shape.is_equal || random.below(5) < 2).map(id);
        let mut member = Subscriber {
            id: format!("m{n:02}"),
            topics: subscribed.collect(),
            ..Subscriber::default()
        };
        member.rack = (shape.has_racks && random.below(6) > 0).then(|| random.rack());
        let greed = random.below(6);
        for topic in 0..=topics {
            let owned = (-1..=shape.partitions as i32).filter(|_| random.below(10) < greed);
            member.assigned.insert(id(topic), owned.collect());
        }
        input.members.push(member);
    }
    input
}

fn plain_group(partitions: &[i32], members: usize) -> Input {
    let topics: Arc<[Uuid]> = (0..partitions.len()).map(id).collect();
    let member = |n| Subscriber {
        id: format!("m{n:05}"),
        topics: Arc::clone(&topics),
        ..Subscriber::default()
    };
    Input {
        topics: (partitions.iter().zip(0..))
            .map(|(p, n)| SubscribedTopic::new(id(n), *p))
            .collect(),
        members: (0..members).map(member).collect(),
    }
}

fn partitions(assignment: &Assignment) -> impl Iterator<Item = Partition> {
    (assignment.iter()).flat_map(|(topic, indexes)| indexes.iter().map(|index| (*topic, *index)))
}

fn subscribed(input: &Input) -> Vec<Partition> {
    let is_wanted = |topic: &&SubscribedTopic| input.members.iter().any(|m| m.topics.contains(&topic.id));
    let wanted = input.topics.iter().filter(is_wanted);
    let mut all: Vec<_> = wanted.flat_map(|t| (0..t.partitions).map(|p| (t.id, p))).collect();
    all.sort_unstable();
    all
}

/// The members of each partition. Checks that they subscribe to it, and the form of each list.
fn holders(input: &Input, target: &[Assignment]) -> BTreeMap<Partition, Vec<usize>> {
    assert_eq!(target.len(), input.members.len());
    let mut holders: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (member, assignment) in target.iter().enumerate() {
        for (topic, indexes) in assignment {
            assert!(input.members[member].topics.contains(topic));
            assert!(!indexes.is_empty() && indexes.is_sorted_by(|a, b| a < b));
        }
        partitions(assignment).for_each(|partition| holders.entry(partition).or_default().push(member));
    }
    holders
}

/// Checks that each subscribed partition has one owner.
fn owners(input: &Input, target: &[Assignment]) -> BTreeMap<Partition, usize> {
    let holders = holders(input, target);
    assert!(holders.keys().eq(&subscribed(input)) && holders.values().all(|members| members.len() == 1));
    holders.into_iter().map(|(p, members)| (p, members[0])).collect()
}

fn adopt(input: &mut Input, target: &[Assignment]) {
    (input.members.iter_mut().zip(target)).for_each(|(member, assigned)| member.assigned = assigned.clone());
}

fn moved(input: &Input, target: &[Assignment]) -> usize {
    let had =
        |member: &Subscriber, (topic, index): &Partition| member.assigned.get(topic).is_some_and(|p| p.contains(index));
    let each = input.members.iter().zip(target);
    each.map(|(m, now)| partitions(now).filter(|p| !had(m, p)).count())
        .sum()
}

fn is_local(input: &Input, (topic, index): Partition, member: usize) -> bool {
    let topic = input.topics.iter().find(|t| t.id == topic).expect("a topic");
    (input.members[member].rack.as_ref()).is_some_and(|rack| topic.racks[index as usize].contains(rack))
}

/// Whether no chain of handovers leads from a member to one with at least two partitions fewer.
fn is_balanced(input: &Input, target: &[Assignment]) -> bool {
    let load = |member: usize| partitions(&target[member]).count();
    (0..target.len()).all(|first| {
        let (mut reached, mut open) = (BTreeSet::from([first]), vec![first]);
        while let Some(giver) = open.pop() {
            let can_take = |m: &usize| target[giver].keys().any(|t| input.members[*m].topics.contains(t));
            open.extend((0..target.len()).filter(can_take).filter(|m| reached.insert(*m)));
        }
        reached.into_iter().all(|last| load(last) + 1 >= load(first))
    })
}

#[test]
fn uniform_is_as_balanced_as_subscriptions_allow_and_then_stays() {
    for seed in 0..2_000 {
        let shape = Shape {
            is_equal: seed % 4 == 0,
            has_racks: seed % 3 == 0,
            ..EQUAL
        };
        let mut input = random_group(seed, shape);
        let target = Assignor::Uniform.assign(&input);
        owners(&input, &target);
        assert!(is_balanced(&input, &target), "seed {seed}");
        // With unequal subscriptions, one pool's choice of racks can open a better one for another.
        if shape.is_equal || !shape.has_racks {
            adopt(&mut input, &target);
            assert_eq!(Assignor::Uniform.assign(&input), target, "seed {seed}");
        }
    }
}

#[test]
fn uniform_moves_only_what_balance_needs() {
    for seed in 0..500 {
        let mut input = random_group(seed, EQUAL);
        let mut unowned: BTreeSet<Partition> = subscribed(&input).into_iter().collect();
        let (total, members) = (unowned.len(), input.members.len());
        let mut loads = Vec::new();
        for member in &mut input.members {
            (member.assigned.iter_mut()).for_each(|(t, indexes)| indexes.retain(|p| unowned.remove(&(*t, *p))));
            loads.push(partitions(&member.assigned).count());
        }
        let base = total / members;
        let extras = loads.iter().filter(|load| **load > base).count().min(total % members);
        let kept = loads.iter().map(|load| base.min(*load)).sum::<usize>() + extras;
        assert_eq!(
            moved(&input, &Assignor::Uniform.assign(&input)),
            total - kept,
            "seed {seed}"
        );
    }
}

#[test]
fn no_balanced_assignment_has_more_partitions_in_their_racks() {
    let shape = Shape {
        members: 4,
        topics: 2,
        partitions: 3,
        is_equal: true,
        has_racks: true,
    };
    for seed in 0..1_000 {
        let input = random_group(seed, shape);
        let (all, members) = (subscribed(&input), input.members.len());
        let local_if_balanced = |code: usize| {
            let (mut loads, mut local) = ([0; 4], 0);
            for (partition, digit) in all.iter().zip(0..) {
                let member = code / members.pow(digit) % members;
                loads[member] += 1;
                local += usize::from(is_local(&input, *partition, member));
            }
            let even = all.len() / members..=all.len().div_ceil(members);
            loads[..members].iter().all(|l| even.contains(l)).then_some(local)
        };
        let best = (0..members.pow(all.len() as u32)).filter_map(local_if_balanced).max();
        let owners = owners(&input, &Assignor::Uniform.assign(&input));
        let local = owners.into_iter().filter(|(p, m)| is_local(&input, *p, *m)).count();
        assert_eq!(Some(local), best, "seed {seed}");
    }
}

#[test]
fn a_new_member_gets_a_part_of_each_topic() {
    let mut input = plain_group(&[4, 4, 4], 2);
    input.members[0].assigned = (0..3).map(|topic| (id(topic), vec![0, 1, 2, 3])).collect();
    let target = Assignor::Uniform.assign(&input);
    assert_eq!(target[1].values().map(Vec::len).collect::<Vec<_>>(), [2, 2, 2]);
}

#[test]
fn a_large_group_moves_only_the_partitions_of_those_who_come_or_go() {
    for is_equal in [true, false] {
        let mut input = plain_group(&[1_000; 100], 10_000);
        let racks: Arc<[String]> = ["0", "1", "2"].map(String::from).into();
        (input.topics.iter_mut()).for_each(|topic| topic.racks = vec![Arc::clone(&racks); 1_000]);
        for (n, member) in input.members.iter_mut().enumerate() {
            member.rack = Some((n % 3).to_string());
            if !is_equal {
                member.topics = (n..n + 10).map(|topic| id(topic % 100)).collect();
            }
        }
        let target = Assignor::Uniform.assign(&input);
        assert!(target.iter().all(|assignment| partitions(assignment).count() == 10));
        adopt(&mut input, &target);
        let mut gone = input.members.remove(7);
        let target = Assignor::Uniform.assign(&input);
        assert_eq!(moved(&input, &target), 10);
        adopt(&mut input, &target);
        gone.assigned.clear();
        input.members.push(gone);
        assert_eq!(moved(&input, &Assignor::Uniform.assign(&input)), 10);
    }
}

#[test]
fn ranges_are_contiguous_even_and_alike_for_like_topics() {
    for seed in 0..1_000 {
        let shape = Shape {
            partitions: 5 + seed as usize % 20,
            is_equal: seed % 2 == 0,
            has_racks: seed % 3 == 0,
            ..EQUAL
        };
        let mut input = random_group(seed, shape);
        let target = Assignor::Range.assign(&input);
        owners(&input, &target);
        let mut seen = BTreeMap::new();
        for topic in &input.topics {
            let subscribers = (0..target.len()).filter(|m| input.members[*m].topics.contains(&topic.id));
            let subscribers: Vec<usize> = subscribers.collect();
            let range = |member: &usize| target[*member].get(&topic.id).cloned().unwrap_or_default();
            let ranges: Vec<Vec<i32>> = subscribers.iter().map(range).collect();
            for range in &ranges {
                assert!(range.is_sorted_by(|a, b| a + 1 == *b), "seed {seed}");
                let (count, base) = (range.len(), topic.partitions as usize / ranges.len());
                assert!(count == base || count == base + 1, "seed {seed}");
            }
            let first = seen.entry((subscribers, topic.partitions)).or_insert(ranges.clone());
            assert_eq!(*first, ranges, "seed {seed}");
        }
        adopt(&mut input, &target);
        assert_eq!(Assignor::Range.assign(&input), target, "seed {seed}");
    }
}

#[test]
fn ranges_go_by_rack_then_by_owner_then_by_instance_id() {
    let ranges = |input: &Input| -> Vec<Vec<i32>> {
        let target = Assignor::Range.assign(input).into_iter();
        target.flat_map(Assignment::into_values).collect()
    };
    let mut input = plain_group(&[7], 3);
    assert_eq!(ranges(&input), [vec![0, 1, 2], vec![3, 4], vec![5, 6]]);
    input.members[2].instance_id = Some("z".into());
    assert_eq!(ranges(&input), [vec![3, 4], vec![5, 6], vec![0, 1, 2]]);
    input.members[0].assigned.insert(id(0), vec![4, 5, 6]);
    assert_eq!(ranges(&input)[0], [5, 6]);
    input.members[1].rack = Some("b".into());
    input.topics[0].racks = ["a", "a", "b", "a", "a", "b", "b"]
        .map(|r| [r.to_owned()].into())
        .into();
    assert_eq!(ranges(&input)[1], [5, 6]);
}

#[test]
fn in_a_share_group_no_member_and_no_assignable_partition_is_idle() {
    for seed in 0..1_000 {
        let shape = Shape {
            members: 25,
            is_equal: seed % 2 == 0,
            ..EQUAL
        };
        let mut input = random_group(seed, shape);
        let ready = |topic: &SubscribedTopic| (topic.id, (0..topic.partitions).filter(|p| p % 5 != 3).collect());
        let assignable: Assignment = input.topics.iter().map(ready).collect();
        let target = assign_shared(&input, &assignable);
        let holders = holders(&input, &target);
        let expected = subscribed(&input).into_iter().filter(|(_, index)| index % 5 != 3);
        assert!(holders.keys().copied().eq(expected), "seed {seed}");
        for (member, assignment) in input.members.iter().zip(&target) {
            let has_work = holders.keys().any(|(topic, _)| member.topics.contains(topic));
            assert_eq!(!assignment.is_empty(), has_work, "seed {seed}");
        }
        if shape.is_equal && !holders.is_empty() {
            let sharing = target.len().div_ceil(holders.len());
            assert!(holders.values().all(|members| members.len() == sharing), "seed {seed}");
            let loads: BTreeSet<usize> = target.iter().map(|a| partitions(a).count()).collect();
            assert!(loads.iter().all(|a| loads.iter().all(|b| *a <= b + 1)), "seed {seed}");
        }
        adopt(&mut input, &target);
        assert_eq!(assign_shared(&input, &assignable), target, "seed {seed}");
    }
}
