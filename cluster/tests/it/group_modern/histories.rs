//! Random histories of members of both protocols, with lost responses, refused writes, late jobs,
//! failovers and snapshots that end anywhere. No two members that trust their last response own one
//! partition, and after the faults every partition has an owner.

use std::collections::BTreeSet;

use millrace_cluster::group::modern::HeartbeatError;
use proptest::{
    prelude::Rng,
    test_runner::{RngAlgorithm, TestRng},
};

use super::*;

/// What a member sends next under the classic protocol.
#[derive(Clone)]
enum Next {
    Join,
    Sync(Vec<(String, Bytes)>),
    Heartbeat,
}

struct RunningMember {
    client: Client,
    /// `None` under the consumer protocol.
    classic: Option<Next>,
    is_running: bool,
    /// Its request, and when it was sent.
    awaited: Option<(ReplyId, i64)>,
    /// When it sent the last request that prolonged its session.
    trusted_ms: i64,
    /// The assignment that it takes up at its next turn, after one more heartbeat.
    delayed: Option<Assignment>,
}

impl RunningMember {
    fn partitions(&self) -> Vec<i32> {
        self.client.owned().into_values().flatten().collect()
    }

    /// Gives up its partitions, and joins again.
    fn lose(&mut self) {
        (self.client.full.member_epoch, self.client.full.owned) = (0, Some(of_t(&[])));
        (self.client.is_full, self.awaited, self.delayed) = (true, None, None);
        self.classic = self.classic.as_ref().map(|_| Next::Join);
    }

    fn classic_error(&mut self, error: GroupError) {
        self.classic = Some(Next::Join);
        match error {
            GroupError::RebalanceInProgress | GroupError::NotCoordinator | GroupError::Loading => {}
            GroupError::UnknownMember | GroupError::IllegalGeneration => {
                self.lose();
                self.client.full.member_id.clear();
            }
            other => panic!("{other}"),
        }
    }
}

struct History {
    story: Story,
    random: TestRng,
    members: Vec<RunningMember>,
    jobs: Vec<Job>,
    partitions: u32,
    has_faults: bool,
    started: usize,
}

impl History {
    fn one_in(&mut self, n: u32) -> bool {
        self.random.next_u32().is_multiple_of(n)
    }

    fn fault(&mut self, n: u32) -> bool {
        self.has_faults && self.one_in(n)
    }

    fn new_member(&mut self, place: usize) -> RunningMember {
        self.started += 1;
        let (id, is_classic) = (format!("m{}", self.started), self.one_in(2));
        let client = match (is_classic, place % 3) {
            (true, _) => Client::new(""),
            (false, 0) => Client::of_instance(&id, &format!("i{place}")),
            (false, 1) => Client::new(&id).with(|full| (full.topics, full.pattern) = (None, Some("t.*".into()))),
            (false, _) => Client::new(&id),
        };
        RunningMember {
            client,
            classic: is_classic.then_some(Next::Join),
            is_running: true,
            awaited: None,
            trusted_ms: self.story.now,
            delayed: None,
        }
    }

    /// Stops a member, with or without a word, or starts one in its place.
    fn restart(&mut self, place: usize) {
        if !self.members[place].is_running {
            self.members[place] = self.new_member(place);
            return;
        }
        let is_polite = !self.one_in(4);
        let (member, story) = (&mut self.members[place], &mut self.story);
        member.lose();
        member.is_running = false;
        let full = &member.client.full;
        match member.classic {
            Some(_) if is_polite => _ = story.groups.leave("g", &full.member_id, None, story.now),
            None if is_polite => _ = story.begin(member.client.at(if full.instance_id.is_some() { -2 } else { -1 })),
            _ => {}
        }
    }

    fn send(&mut self, place: usize) {
        let (member, story) = (&mut self.members[place], &mut self.story);
        let (id, epoch) = (member.client.full.member_id.clone(), member.client.epoch());
        let reply = match member.classic.clone() {
            None => story.begin(member.client.heartbeat()),
            Some(Next::Join) => story.begin_join(&id, &member.partitions(), |_| ()),
            Some(Next::Sync(assignments)) => story.begin_sync(caller(&id, epoch), assignments),
            Some(Next::Heartbeat) => {
                return match story.groups.heartbeat("g", caller(&id, epoch), story.now) {
                    Ok(()) => member.trusted_ms = story.now,
                    Err(error) => member.classic_error(error),
                };
            }
        };
        member.awaited = Some((reply, story.now));
    }

    fn receive(&mut self, place: usize, answer: Output, sent_ms: i64) {
        let (is_slow, partitions) = (self.one_in(3), self.partitions);
        let member = &mut self.members[place];
        match answer {
            Output::Heartbeat(_, _, Ok(mut response)) => {
                member.trusted_ms = sent_ms;
                let was_delayed = member.delayed.is_some();
                response.assignment = response.assignment.or(member.delayed.take());
                member.delayed = None;
                // It has what it gains at once, and may need time to revoke.
                let owned: BTreeSet<i32> = member.partitions().into_iter().collect();
                let only_revokes = |next: &mut Assignment| next.values().flatten().all(|p| owned.contains(p));
                if is_slow && !was_delayed {
                    member.delayed = response.assignment.take_if(only_revokes);
                }
                member.client.follow(&response);
            }
            Output::Heartbeat(_, _, Err(error)) => match error {
                HeartbeatError::Group(GroupError::NotCoordinator | GroupError::Loading) => member.client.is_full = true,
                _ => member.lose(),
            },
            Output::Joined(_, _, Ok(joined)) => {
                member.trusted_ms = sent_ms;
                member.classic = Some(Next::Sync(lead(&joined, partitions)));
                (member.client.full.member_id, member.client.full.member_epoch) = (joined.member_id, joined.generation);
            }
            Output::Synced(_, _, Ok(synced)) => {
                let next = assigned(&synced);
                let has_revoked = member.partitions().iter().any(|p| next.binary_search(p).is_err());
                member.classic = Some(if has_revoked { Next::Join } else { Next::Heartbeat });
                (member.client.full.owned, member.trusted_ms) = (Some(of_t(&next)), sent_ms);
            }
            Output::Joined(_, _, Err((error, _))) | Output::Synced(_, _, Err(error)) => member.classic_error(error),
            Output::Persist { .. } => unreachable!("it is no answer"),
        }
    }

    fn take_turn(&mut self, place: usize) {
        let Some((reply, sent_ms)) = self.members[place].awaited else {
            return self.send(place);
        };
        let Some(answer) = self.story.answers.remove(&reply) else {
            return;
        };
        self.members[place].awaited = None;
        if self.fault(8) {
            let member = &mut self.members[place];
            member.client.is_full = true;
            member.classic = member.classic.as_ref().map(|_| Next::Join);
        } else {
            self.receive(place, answer, sent_ms);
        }
    }

    fn snapshot(&mut self) {
        let snapshot = self.story.snapshot();
        if self.one_in(3) {
            self.story.log = snapshot;
            return;
        }
        let cut = self.random.next_u32() as usize % (snapshot.len() + 1);
        self.story.log.extend_from_slice(&snapshot[..cut]);
        self.fail_over();
    }

    fn fail_over(&mut self) {
        self.jobs.clear();
        self.story.fail_over();
    }

    fn step(&mut self) {
        let place = self.random.next_u32() as usize % self.members.len();
        if self.fault(25) {
            self.restart(place);
        } else if self.members[place].is_running {
            self.take_turn(place);
        }
        self.jobs.extend(std::iter::from_fn(|| self.story.groups.poll_job()));
        if self.one_in(4) && !self.jobs.is_empty() {
            let job = self.jobs.remove(0);
            self.story.finish(job);
        }
        if self.fault(60) {
            self.snapshot();
        } else if self.fault(100) {
            self.fail_over();
        } else if self.fault(200) {
            self.partitions += 1;
            self.story.topic("t", self.partitions);
        }
        if self.one_in(3) {
            let (random, has_faults) = (&mut self.random, self.has_faults);
            self.story.drain_with(|| match random.next_u32() % 12 {
                0 if has_faults => (false, true),
                1 if has_faults => (false, false),
                _ => (true, true),
            });
        }
        self.story.now += if self.fault(150) { SESSION_MS / 2 } else { 200 };
        self.story.groups.tick(self.story.now);
        for member in &mut self.members {
            let owns_any = member.client.full.owned.as_ref().is_some_and(|owned| !owned.is_empty());
            if owns_any && self.story.now >= member.trusted_ms + SESSION_MS {
                member.lose();
            }
        }
    }

    /// How many partitions have an owner.
    fn owned(&self) -> usize {
        let mut has_owner = vec![false; self.partitions as usize];
        for partition in self.members.iter().flat_map(RunningMember::partitions) {
            let had_owner = std::mem::replace(&mut has_owner[partition as usize], true);
            assert!(
                !had_owner,
                "two own partition {partition}: {:#?}",
                self.story.groups.group("g").map(Group::state_name)
            );
        }
        has_owner.into_iter().filter(|has| *has).count()
    }
}

/// The assignments of a cooperative leader: it gives no member a partition that another still owns.
fn lead(joined: &Joined, count: u32) -> Vec<(String, Bytes)> {
    let claims = |subscription: &Bytes| partitions(&subscription[SUBSCRIPTION_START.len()..]);
    let claimed: BTreeSet<i32> = joined.members.iter().flat_map(|member| claims(&member.2)).collect();
    let assign = |(place, (id, _, subscription)): (usize, &(String, _, Bytes))| {
        let own = claims(subscription);
        let share = (0..count as i32).skip(place).step_by(joined.members.len());
        let free: Vec<i32> = share
            .filter(|p| own.binary_search(p).is_ok() || !claimed.contains(p))
            .collect();
        (id.clone(), assignment(&free))
    };
    joined.members.iter().enumerate().map(assign).collect()
}

/// `MILLRACE_TEST_GROUP_SEEDS` searches longer.
fn seeds() -> u16 {
    std::env::var("MILLRACE_TEST_GROUP_SEEDS").map_or(64, |count| count.parse().expect("a number below 65,536"))
}

fn run(seed: u16, partitions: u32) {
    println!("seed {seed}");
    let mut history = History {
        story: Story::new(partitions),
        random: TestRng::from_seed(RngAlgorithm::ChaCha, &seed.to_be_bytes().repeat(16)),
        members: Vec::new(),
        jobs: Vec::new(),
        partitions,
        has_faults: true,
        started: 0,
    };
    history.story.set().consumer.assignment_interval_ms = i32::from(seed % 2) * 1000;
    history.members = (0..2 + usize::from(seed % 4))
        .map(|place| history.new_member(place))
        .collect();
    for _ in 0..1500 {
        history.step();
        history.owned();
    }
    history.has_faults = false;
    if !history.members[0].is_running {
        history.restart(0);
    }
    // Members that are gone, or whose ids were lost, have to time out, some of them one after the
    // other.
    for step in 0..4 * SESSION_MS / 200 {
        // In a classic group it is the clients that notice new partitions.
        if step == 100
            && history
                .story
                .groups
                .group("g")
                .is_some_and(|group| group.modern().is_none())
        {
            let classic = history.members.iter_mut().filter_map(|member| member.classic.as_mut());
            classic
                .filter(|next| matches!(next, Next::Heartbeat))
                .for_each(|next| *next = Next::Join);
        }
        history.step();
        history.owned();
    }
    assert_eq!(
        (history.owned(), history.story.state()),
        (history.partitions as usize, "Stable")
    );
    history.story.drain();
    let members = history.story.group().member_count();
    history.fail_over();
    assert_eq!(
        (history.story.group().member_count(), history.story.state()),
        (members, "Stable")
    );
}

#[test]
fn no_partition_has_two_owners_and_each_has_one_in_the_end() {
    (0..seeds()).for_each(|seed| run(seed, 7));
}

#[test]
fn so_it_is_with_targets_that_are_jobs() {
    (0..seeds().div_ceil(64)).for_each(|seed| run(seed + 1, 5001));
}
