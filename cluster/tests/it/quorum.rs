//! Members of the metadata quorum against a network that loses, delays, doubles and cuts, and
//! crashes that forget what was not persisted; folders are emptied, nodes join, voters change.
//! Every change that was said to count is in every image that comes after, once, and all images of
//! one version are the same.
//!
//! Replay one case with `MILLRACE_SEED=n cargo test -p millrace-cluster --test it quorum`.

use std::collections::{BTreeMap, BTreeSet};

use millrace_cluster::{
    controller::members::{self, Joining},
    metadata::{Image, Member as QuorumMember, MetadataRecord, NodeId},
    raft::{Finished, Quorum, QuorumConfig, QuorumError, found, images_in, members::raft_id, quorum::Urgency},
};
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// xorshift64*, so that a seed gives the same history everywhere.
struct Rng(u64);

impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 33) % n
    }
}

struct QuorumNode {
    quorum: Option<Quorum>,
    /// Number of its folder, 0 for one that has not begun.
    directory: u8,
    /// What the cluster has told it: the generation of its folder.
    generation: Option<u32>,
    disk: Vec<Vec<u8>>,
    /// A step whose bytes are being written: done at this time.
    writing: Option<(i64, Option<Vec<u8>>)>,
}

struct Cluster {
    rng: Rng,
    now: i64,
    members: Vec<QuorumNode>,
    /// Arrival time, from, to, bytes.
    network: Vec<(i64, i32, i32, Vec<u8>)>,
    cut: BTreeSet<(i32, i32)>,
    loss: u64,
    /// Longest time that a write takes, ms.
    write_max: u64,
    next_id: u64,
    /// Topic ids whose creation was said to count, and the version it had then.
    counted: BTreeMap<u64, ()>,
    images: BTreeMap<u64, Vec<MetadataRecord>>,
    leaders: BTreeMap<u64, i32>,
    emptied: usize,
    /// When a change of the voters was last proposed.
    voters_proposed: i64,
}

const TICK_MS: i64 = 20;

fn config(node: i32, generation: u32, seed: u64) -> QuorumConfig {
    QuorumConfig {
        node: NodeId(node),
        generation,
        tick_ms: TICK_MS,
        election_ms: 200,
        heartbeat_ms: 60,
        seed,
    }
}

/// The log that a cluster of so many voters begins with.
fn founded(voters: i32) -> Vec<u8> {
    let member = |node| QuorumMember {
        node: NodeId(node),
        directory: [1; 16],
        generation: 0,
        address: String::new(),
        voter: true,
    };
    found("c", (0..voters).map(member).collect(), 1, Vec::new())
}

impl Cluster {
    /// Voters, and one node more that may join.
    fn new(seed: u64, voters: i32) -> Self {
        let mut cluster = Self {
            rng: Rng(seed * 2 + 1),
            now: 0,
            members: Vec::new(),
            network: Vec::new(),
            cut: BTreeSet::new(),
            loss: 0,
            write_max: 6,
            next_id: 1,
            counted: BTreeMap::new(),
            images: BTreeMap::new(),
            leaders: BTreeMap::new(),
            emptied: 0,
            voters_proposed: 0,
        };
        for node in 0..=voters {
            cluster.members.push(QuorumNode {
                quorum: None,
                directory: 1,
                generation: (node < voters).then_some(0),
                // The first begins the cluster, the others hear of it from there.
                disk: if node == 0 { vec![founded(voters)] } else { Vec::new() },
                writing: None,
            });
        }
        (0..voters).for_each(|n| cluster.start(n));
        cluster
    }

    fn start(&mut self, node: i32) {
        let seed = self.rng.below(1 << 30);
        if self.members[node as usize].generation.is_none() && !self.join(node) {
            return;
        }
        let member = &mut self.members[node as usize];
        let Some(generation) = member.generation else { return };
        let mut quorum = Quorum::new(&config(node, generation, seed), &member.disk).expect("the disk is sound");
        quorum.set_snapshot_bytes(3_000);
        member.quorum = Some(quorum);
    }

    /// Asks any other node for a place in the cluster.
    fn join(&mut self, node: i32) -> bool {
        let directory = [self.members[node as usize].directory; 16];
        let other = self.rng.below(self.members.len() as u64) as usize;
        let Some(quorum) = &mut self.members[other].quorum else {
            return false;
        };
        let image = quorum.image();
        if let Some(member) = image.member(NodeId(node)).filter(|m| m.directory == directory) {
            let generation = member.generation;
            self.members[node as usize].generation = Some(generation);
            return true;
        }
        if !quorum.knows_members() {
            return false;
        }
        let joining = Joining {
            node: NodeId(node),
            directory,
            address: String::new(),
            // It joins anew only once it has been emptied, which ends its process.
            old_is_gone: true,
        };
        let records = members::join(image, &joining).expect("no broker has registered");
        let base = image.version;
        let _ = quorum.propose(Urgency::Client, 0, base, records);
        false
    }

    /// A node loses its disk.
    fn empty(&mut self, node: i32) {
        self.crash(node);
        let member = &mut self.members[node as usize];
        member.disk.clear();
        member.directory += 1;
        member.generation = None;
    }

    /// Everybody is up with the same metadata, and votes if that says so: a disk more or less is no
    /// loss.
    fn is_whole(&self) -> bool {
        let version = |m: &QuorumNode| m.quorum.as_ref().map(|q| q.image().version);
        let are_equal = self.members.windows(2).all(|two| version(&two[0]) == version(&two[1]));
        are_equal
            && self.members.iter().all(|m| {
                m.quorum.as_ref().is_some_and(|q| {
                    // A node with a new disk listens first, while what it was before votes.
                    let (mut voters, listeners) = q.members();
                    voters.sort_unstable();
                    let wanted: Vec<NodeId> = q.image().members().filter(|m| m.voter).map(|m| m.node).collect();
                    voters == wanted
                        && !listeners.iter().any(|n| wanted.contains(n))
                        && q.image()
                            .member(q.node())
                            .is_some_and(|m| m.directory == [self.members[q.node().0 as usize].directory; 16])
                })
            })
    }

    /// Whether a proposal may still remove a voter: it is on its way, or in a log and not applied.
    fn may_lose_a_voter(&self) -> bool {
        let has_more = |q: &Quorum| q.matched(q.node()) > Some(q.applied_index());
        self.now - self.voters_proposed < 50 || self.members.iter().filter_map(|m| m.quorum.as_ref()).any(has_more)
    }

    /// Whether those that vote beside a node are a majority.
    fn majority_without(&self, node: i32) -> bool {
        let image = self.members[node as usize].quorum.as_ref().expect("all are up").image();
        let voters = image.members().filter(|m| m.voter).count();
        let others = image.members().filter(|m| m.voter && m.node != NodeId(node)).count();
        others > voters / 2
    }

    /// Somebody wants a node to vote, or not to.
    fn set_voter(&mut self, by: i32, node: i32, voter: bool) {
        let Some(quorum) = &mut self.members[by as usize].quorum else {
            return;
        };
        let image = quorum.image();
        if image.members().filter(|m| m.voter).count() <= 2 && !voter {
            return;
        }
        if let Ok(records) = members::set_voter(image, NodeId(node), uuid::Uuid::nil(), voter)
            && !records.is_empty()
        {
            self.voters_proposed = self.now;
            let base = image.version;
            let _ = quorum.propose(Urgency::Client, 0, base, records);
        }
    }

    fn crash(&mut self, node: i32) {
        let member = &mut self.members[node as usize];
        member.quorum = None;
        // What was being written is there or not.
        if let Some((_, Some(bytes))) = member.writing.take()
            && self.rng.below(2) == 0
        {
            member.disk.push(bytes);
        }
    }

    fn send(&mut self, from: i32, messages: Vec<millrace_cluster::raft::Outgoing>) {
        for message in messages {
            let copies = match self.rng.below(100) {
                n if n < self.loss => 0,
                n if n < self.loss + self.loss / 2 => 2,
                _ => 1,
            };
            for _ in 0..copies {
                let at = self.now + 1 + self.rng.below(if self.loss > 0 { 40 } else { 5 }) as i64;
                self.network.push((at, from, message.node.0, message.bytes.clone()));
            }
        }
    }

    fn step(&mut self, node: i32) {
        loop {
            let member = &mut self.members[node as usize];
            let Some(quorum) = &mut member.quorum else { return };
            if let Some((done, _)) = &member.writing {
                if *done > self.now {
                    let advanced = quorum.advance().expect("sound entries");
                    return self.take(node, advanced);
                }
                if let Some((_, Some(bytes))) = member.writing.take() {
                    member.disk.push(bytes);
                }
                let finished = quorum.finish().expect("sound entries");
                if let Some(due) = quorum.snapshot_due(true) {
                    member.disk = vec![quorum.compact(due.write())];
                }
                self.take(node, finished);
            }
            let Some(quorum) = &mut self.members[node as usize].quorum else {
                return;
            };
            let Some(begun) = quorum.begin() else { return };
            let done = self.now
                + if begun.persist.is_some() {
                    1 + self.rng.below(self.write_max) as i64
                } else {
                    0
                };
            self.members[node as usize].writing = Some((done, begun.persist));
            self.send(node, begun.send);
        }
    }

    /// Checks what a member has applied, and sends its messages.
    fn take(&mut self, node: i32, finished: Finished) {
        let quorum = self.members[node as usize].quorum.as_ref().expect("it runs");
        if quorum.is_leader() {
            let known = *self.leaders.entry(quorum.term()).or_insert(node);
            assert_eq!(known, node, "two leaders of term {}", quorum.term());
        }
        for applied in finished
            .applied
            .iter()
            .filter(|applied| applied.counts && applied.id > 0)
        {
            self.counted.insert(applied.id, ());
        }
        if finished.restored || !finished.applied.is_empty() {
            let image = quorum.image().clone();
            self.check(&image);
        }
        self.send(node, finished.send);
    }

    fn check(&mut self, image: &Image) {
        let records = image.snapshot();
        let known = self.images.entry(image.version).or_insert_with(|| records.clone());
        assert_eq!(*known, records, "two images of version {}", image.version);
    }

    /// Creates a topic named after the proposal's id, decided on what the member knows.
    fn propose(&mut self, node: i32) {
        let id = self.next_id;
        let Some(quorum) = &mut self.members[node as usize].quorum else {
            return;
        };
        let base = quorum.image().version;
        let records = vec![MetadataRecord::Topic {
            id: u128::from(id).to_be_bytes(),
            name: format!("t{id}"),
        }];
        if quorum.propose(Urgency::Client, id, base, records).is_ok() {
            self.next_id += 1;
        }
    }

    fn run(&mut self, ms: i64) {
        let end = self.now + ms;
        while self.now < end {
            self.now += 1;
            let (due, later): (Vec<_>, Vec<_>) = std::mem::take(&mut self.network)
                .into_iter()
                .partition(|m| m.0 <= self.now);
            self.network = later;
            for (_, from, to, bytes) in due {
                if !self.cut.contains(&(from, to))
                    && let Some(quorum) = &mut self.members[to as usize].quorum
                {
                    quorum.receive(NodeId(from), &bytes, self.now).expect("a sound message");
                }
            }
            for node in 0..self.members.len() as i32 {
                if self.now % TICK_MS == i64::from(node)
                    && let Some(quorum) = &mut self.members[node as usize].quorum
                {
                    let urgent = quorum.tick();
                    quorum.reconcile_voters().expect("sound members");
                    self.send(node, urgent);
                }
                self.step(node);
            }
        }
    }
}

/// Returns how many disks were lost.
fn history(seed: u64) -> usize {
    println!("seed {seed}");
    let voters = if seed.is_multiple_of(3) { 5 } else { 3 };
    let mut cluster = Cluster::new(seed, voters);
    let members = voters + 1;
    cluster.loss = cluster.rng.below(25);
    if seed.is_multiple_of(5) {
        cluster.write_max = 300;
    }
    for _ in 0..160 {
        let node = cluster.rng.below(members as u64) as i32;
        match cluster.rng.below(24) {
            0 => cluster.crash(node),
            1..4 => {
                if let Some(down) = cluster.members.iter().position(|m| m.quorum.is_none()) {
                    cluster.start(down as i32);
                }
            }
            4 => {
                let other = cluster.rng.below(members as u64) as i32;
                cluster.cut.insert((node, other));
                if cluster.rng.below(2) == 0 {
                    cluster.cut.insert((other, node));
                }
            }
            5 | 6 => cluster.cut.clear(),
            7 | 8 => {
                let (other, voter) = (cluster.rng.below(members as u64) as i32, cluster.rng.below(3) > 0);
                cluster.set_voter(node, other, voter);
            }
            9 | 10 if cluster.is_whole() && cluster.majority_without(node) && !cluster.may_lose_a_voter() => {
                cluster.emptied += 1;
                cluster.empty(node);
            }
            _ => cluster.propose(node),
        }
        let ms = cluster.rng.below(120) as i64;
        cluster.run(ms);
    }
    // Everything is mended: a change goes through, and all agree.
    cluster.cut.clear();
    (cluster.loss, cluster.write_max) = (0, 6);
    for _ in 0..100 {
        for node in 0..members {
            if cluster.members[node as usize].quorum.is_none() {
                cluster.start(node);
            }
        }
        cluster.run(100);
    }
    let places: Vec<String> = (cluster.members.iter())
        .map(|m| match &m.quorum {
            Some(q) => format!(
                "leads {} members {:?} wanted {:?} applied {} term {}",
                q.is_leader(),
                q.members(),
                q.image()
                    .members()
                    .map(|m| (m.node, m.generation, m.voter))
                    .collect::<Vec<_>>(),
                q.applied_index(),
                q.term(),
            ),
            None => format!("out, generation {:?}", m.generation),
        })
        .collect();
    assert!(cluster.is_whole(), "not everybody has a place in the end: {places:#?}");
    let before = cluster.counted.len();
    for _ in 0..20 {
        let node = cluster.rng.below(members as u64) as i32;
        cluster.propose(node);
        cluster.run(200);
    }
    assert!(
        cluster.counted.len() > before,
        "no progress after everything was mended"
    );
    let images: Vec<Image> = (cluster.members.iter())
        .map(|m| m.quorum.as_ref().expect("started").image().clone())
        .collect();
    for image in &images {
        assert_eq!(image.version, images[0].version, "a member does not catch up");
        assert!(
            image.snapshot() == images[0].snapshot(),
            "two images of version {}",
            image.version
        );
        for id in cluster.counted.keys() {
            assert!(
                image.topic(&format!("t{id}")).is_some(),
                "change {id} was said to count and is gone"
            );
        }
        assert_eq!(
            image.topic_count(),
            cluster.counted.len(),
            "a change counts that nobody was told of"
        );
    }
    cluster.emptied
}

#[test]
fn what_counts_stays_and_all_agree() {
    let seeds: Vec<u64> = match std::env::var("MILLRACE_SEED") {
        Ok(seed) => vec![seed.parse().expect("MILLRACE_SEED is a number")],
        Err(_) => (1..=200).collect(),
    };
    let many = seeds.len() > 1;
    let emptied: usize = seeds.into_iter().map(history).sum();
    assert!(emptied > 20 || !many, "{emptied} disks were lost");
}

#[test]
fn a_leader_with_a_slow_disk_stays_leader() {
    let mut cluster = Cluster::new(1, 3);
    cluster.run(2_000);
    let leader = |cluster: &Cluster| {
        let leads = |m: &QuorumNode| m.quorum.as_ref().is_some_and(Quorum::is_leader);
        let leader = cluster.members.iter().position(leads).expect("one leads") as i32;
        let term = cluster.members[leader as usize].quorum.as_ref().map(Quorum::term);
        (leader, term)
    };
    let before = leader(&cluster);
    // Each write takes several election timeouts, here and on the followers.
    cluster.write_max = 1_500;
    for _ in 0..20 {
        cluster.propose(before.0);
        cluster.run(2_000);
    }
    assert_eq!(leader(&cluster), before);
    assert!(!cluster.counted.is_empty());
    // A write that does not end is another matter.
    cluster.propose(before.0);
    while cluster.members[before.0 as usize].writing.is_none() {
        cluster.run(1);
    }
    if let Some((done, _)) = &mut cluster.members[before.0 as usize].writing {
        *done = i64::MAX;
    }
    cluster.write_max = 6;
    cluster.run(10_000);
    assert!(cluster.members.iter().any(|m| {
        m.quorum
            .as_ref()
            .is_some_and(|q| q.is_leader() && q.term() > before.1.expect("it leads"))
    }));
}

#[test]
fn a_learner_notices_that_the_quorum_is_lost() {
    let mut cluster = Cluster::new(1, 3);
    let leader_by_learner = |cluster: &Cluster| {
        let learner = cluster.members[3].quorum.as_ref().expect("it has joined");
        learner.leader().map(|node| node.0)
    };
    while cluster.members[3].quorum.is_none() {
        cluster.run(100);
        cluster.start(3);
    }
    cluster.run(2_000);
    let leader = leader_by_learner(&cluster).expect("it hears a leader");
    // The leader lives, and steps down without a word to learners.
    (0..3)
        .filter(|node| *node != leader)
        .for_each(|node| cluster.crash(node));
    cluster.run(2_000);
    assert_eq!(leader_by_learner(&cluster), None);
    (0..3)
        .filter(|node| *node != leader)
        .for_each(|node| cluster.start(node));
    cluster.run(2_000);
    assert!(leader_by_learner(&cluster).is_some());
}

#[test]
fn alone_it_decides_at_once_and_comes_back_as_it_was() {
    let mut disk = vec![founded(1)];
    for round in 1..=60_u64 {
        let mut quorum = Quorum::new(&config(0, 0, 0), &disk).expect("sound");
        quorum.set_snapshot_bytes(600);
        let step = |quorum: &mut Quorum, disk: &mut Vec<Vec<u8>>| {
            let mut counted = 0;
            while let Some(begun) = quorum.begin() {
                disk.extend(begun.persist);
                counted += quorum
                    .finish()
                    .expect("sound")
                    .applied
                    .iter()
                    .filter(|a| a.counts)
                    .count();
            }
            counted
        };
        step(&mut quorum, &mut disk);
        assert!(quorum.is_leader() && quorum.is_alone());
        assert_eq!(quorum.image().topic_count() as u64, round - 1);
        let base = quorum.image().version;
        let records = vec![MetadataRecord::Topic {
            id: u128::from(round).to_be_bytes(),
            name: format!("t{round}"),
        }];
        quorum
            .propose(Urgency::Client, round, base, records.clone())
            .expect("it leads");
        quorum.propose(Urgency::Client, round, base, records).expect("it leads");
        assert_eq!(
            step(&mut quorum, &mut disk),
            1,
            "the second was decided on an image gone by"
        );
        assert!(
            images_in(&disk).expect("sound") == [quorum.image().clone()],
            "round {round}"
        );
        if let Some(due) = quorum.snapshot_due(true) {
            disk = vec![quorum.compact(due.write())];
        }
    }
    assert!(disk.len() < 30, "the log is truncated by snapshots");
}

#[test]
fn garbage_from_a_peer_changes_nothing() {
    let mut quorum = Quorum::new(&config(0, 0, 0), &[] as &[Vec<u8>]).expect("new");
    for bytes in [&[][..], &[0xff; 40], &[8, 1, 16, 1, 24, 9]] {
        quorum
            .receive(NodeId(1), bytes, 0)
            .expect_err("no message of node 1 to node 0");
    }
    assert!(quorum.begin().is_none());
    assert!(Quorum::new(&config(0, 0, 0), &[vec![7_u8; 90]]).is_err());
}

/// protobuf 2, on which the raft crate depends, would recurse until the stack ends
/// (RUSTSEC-2024-0437).
#[test]
fn a_deeply_nested_message_is_refused() {
    let mut quorum = Quorum::new(&config(0, 0, 0), &[founded(1)]).expect("sound");
    while quorum.begin().is_some() {
        quorum.finish().expect("sound");
    }
    assert!(quorum.is_leader());
    // An unknown field that is a group, which holds another one, and so on.
    let nested = [0xa3, 0x01].repeat(1 << 20);
    let refused = quorum.receive(NodeId(1), &nested, 0);
    assert!(matches!(refused, Err(QuorumError::Message { .. })), "{refused:?}");

    // In an entry, which the crate decodes.
    let log_end = quorum.matched(NodeId(0));
    for kind in [EntryType::EntryConfChange, EntryType::EntryConfChangeV2] {
        let mut entry = Entry {
            data: nested.clone(),
            ..Entry::default()
        };
        entry.set_entry_type(kind);
        let mut message = Message {
            from: raft_id(NodeId(1), 0),
            to: raft_id(NodeId(0), 0),
            entries: vec![entry],
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgPropose);
        (quorum.receive(NodeId(1), &message.encode_to_vec(), 0)).expect("the proposal is dropped");
    }
    assert_eq!(quorum.matched(NodeId(0)), log_end);
}

#[test]
fn a_former_data_folder_does_not_show_that_the_member_is_alive() {
    let member = |node, generation| QuorumMember {
        node: NodeId(node),
        directory: [1; 16],
        generation,
        address: String::new(),
        voter: true,
    };
    let log = found("c", vec![member(0, 0), member(1, 5)], 1, Vec::new());
    let mut quorum = Quorum::new(&config(0, 0, 0), &[log]).expect("sound");
    for (generation, heard) in [(4, None), (5, Some(7)), (6, Some(7))] {
        let mut message = Message {
            from: raft_id(NodeId(1), generation),
            to: raft_id(NodeId(0), 0),
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgHeartbeatResponse);
        (quorum.receive(NodeId(1), &message.encode_to_vec(), 7)).expect("sound");
        assert_eq!(quorum.heard(NodeId(1)), heard, "generation {generation}");
    }
}

#[test]
fn no_election_begins_while_the_first_snapshot_is_persisted() {
    let mut founder = Quorum::new(&config(0, 0, 1), &[founded(2)]).expect("sound");
    let mut joining = Quorum::new(&config(1, 0, 1), &[] as &[&[u8]]).expect("sound");
    let mut was_slow = false;
    for tick in 1..1_000 {
        let mut messages = founder.tick();
        while let Some(begun) = founder.begin() {
            let finished = founder.finish().expect("sound");
            messages.extend(begun.send.into_iter().chain(finished.send));
        }
        for message in messages {
            (joining.receive(NodeId(0), &message.bytes, tick * TICK_MS)).expect("sound");
        }
        while let Some(begun) = joining.begin() {
            if joining.knows_members() && joining.image().version == 0 {
                // The disk takes longer than an election timeout.
                was_slow = true;
                (0..100).for_each(|_| assert!(joining.tick().is_empty()));
                joining.forget_leader();
                joining.campaign().expect("sound");
            }
            let finished = joining.finish().expect("sound");
            for message in begun.send.into_iter().chain(finished.send) {
                founder
                    .receive(NodeId(1), &message.bytes, tick * TICK_MS)
                    .expect("sound");
            }
        }
    }
    assert!(was_slow && joining.image().version > 0);
    assert_eq!(joining.leader(), Some(NodeId(0)));
}
