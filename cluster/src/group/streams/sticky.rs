//! The assignor of tasks, which leaves them where their state is.
//!
//! # Invariants
//!
//! - Each task is active on one member. The members' numbers of active tasks differ by at most one, and so
//!   do their numbers of those with a changelog.
//! - No process has a task twice. Only tasks with a changelog have standbys, and each has as many as
//!   are wanted, or one in every other process.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::{
    TaskOffset, Topology,
    tasks::{Role, subtopology_of},
};
use crate::group::assignors::Assignment;

/// The offset that Kafka Streams reports for a task that is running.
const RUNNING: i64 = -2;
/// Loads are tasks per member, in this many parts of a task.
const LOAD_SCALE: usize = 1 << 20;

pub(crate) struct StreamsClient<'a> {
    pub(crate) process: &'a str,
    pub(crate) previous: &'a Assignment,
    pub(crate) offsets: &'a [TaskOffset],
}

/// Tasks are ordered by their partitions first, so that a member that keeps the first of its tasks
/// keeps some of each subtopology.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    partition: i32,
    subtopology: usize,
}

/// Why a member should get a task, the best reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    WasActive,
    WasStandby,
    HasState,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    reason: Reason,
    /// An index into the sorted tasks.
    task: usize,
    offset: Reverse<i64>,
    member: usize,
}

/// The target of each member. `task_counts` has the tasks of each subtopology.
pub(crate) fn assign(
    topology: &Topology,
    task_counts: &[i32],
    standbys: usize,
    members: &[StreamsClient<'_>],
) -> Vec<Assignment> {
    if members.is_empty() {
        return Vec::new();
    }
    let of_subtopology =
        |(subtopology, count): (usize, &i32)| (0..*count).map(move |partition| Task { partition, subtopology });
    let mut tasks = Vec::from_iter(task_counts.iter().enumerate().flat_map(of_subtopology));
    tasks.sort_unstable();
    let claims = claims(topology, &tasks, members);
    let mut plan = Plan::new(members, tasks.len());
    let has_state = |task: &Task| !topology.subtopologies()[task.subtopology].changelogs.is_empty();
    // Free tasks go round by subtopology. By partition, two members would get a subtopology each.
    let mut order = Vec::from_iter(0..tasks.len());
    order.sort_by_key(|task| tasks[*task].subtopology);
    // Tasks with state are the heavy ones, so they are evened out among themselves first.
    let stateful = Vec::from_iter(order.iter().copied().filter(|task| has_state(&tasks[*task])));
    let stateful_claims = Vec::from_iter(claims.iter().copied().filter(|claim| has_state(&tasks[claim.task])));
    plan.place_active(&stateful_claims, &stateful);
    plan.place_active(&claims, &order);
    let standbys = standbys.min(plan.processes.len() - 1);
    let copies = Vec::from_iter(tasks.iter().map(|task| 1 + standbys * usize::from(has_state(task))));
    plan.place_standbys(&claims, &copies);

    let mut targets = vec![Assignment::new(); members.len()];
    for ((task, holders), copies) in tasks.iter().zip(&plan.holders).zip(copies) {
        assert_eq!(holders.len(), copies, "a task lacks a member");
        let roles = std::iter::once(Role::Active).chain(std::iter::repeat(Role::Standby));
        for (member, role) in holders.iter().zip(roles) {
            let partitions = targets[*member].entry(role.key(task.subtopology)).or_default();
            partitions.push(task.partition);
        }
    }
    targets
}

/// The members' claims to the tasks that exist, the best first.
fn claims(topology: &Topology, tasks: &[Task], members: &[StreamsClient<'_>]) -> Vec<Claim> {
    let mut claims = Vec::new();
    for (member, state) in members.iter().enumerate() {
        let mut claim = |reason, subtopology, partition, offset| {
            if let Ok(task) = tasks.binary_search(&Task { partition, subtopology }) {
                claims.push(Claim {
                    reason,
                    task,
                    offset: Reverse(offset),
                    member,
                });
            }
        };
        for (key, partitions) in state.previous {
            let reason = match Role::of(key) {
                Role::Active => Reason::WasActive,
                Role::Standby => Reason::WasStandby,
            };
            for partition in partitions {
                claim(reason, subtopology_of(key), *partition, 0);
            }
        }
        for reported in state.offsets {
            if let Some(subtopology) = topology.index_of(&reported.subtopology) {
                let offset = Some(reported.offset).filter(|offset| *offset != RUNNING);
                claim(
                    Reason::HasState,
                    subtopology,
                    reported.partition,
                    offset.unwrap_or(i64::MAX),
                );
            }
        }
    }
    claims.sort_unstable();
    claims
}

#[derive(Default)]
struct ProcessLoad {
    /// The number of tasks and the index of each member.
    members: BTreeSet<(usize, usize)>,
    tasks: usize,
    /// How many more of its members may have an active task beyond the even share.
    extras: usize,
}

impl ProcessLoad {
    fn load(&self) -> usize {
        self.tasks * LOAD_SCALE / self.members.len()
    }

    fn idlest(&self) -> usize {
        self.members.first().expect("a process has a member").1
    }
}

struct Plan {
    process_of: Vec<usize>,
    tasks_of: Vec<usize>,
    processes: Vec<ProcessLoad>,
    /// The load and the index of each process.
    by_load: BTreeSet<(usize, usize)>,
    /// The members that have each task, the active one first.
    holders: Vec<Vec<usize>>,
    /// The active tasks that every member gets.
    share: usize,
    /// How many more members get one active task beyond `share`.
    extras: usize,
}

impl Plan {
    fn new(members: &[StreamsClient<'_>], tasks: usize) -> Self {
        let mut indexes = BTreeMap::new();
        let process_of = Vec::from_iter(members.iter().map(|member| {
            let next = indexes.len();
            *indexes.entry(member.process).or_insert(next)
        }));
        let mut processes = Vec::from_iter(indexes.values().map(|_| ProcessLoad::default()));
        for (member, process) in process_of.iter().enumerate() {
            processes[*process].members.insert((0, member));
        }
        Self {
            process_of,
            tasks_of: vec![0; members.len()],
            by_load: (0..processes.len()).map(|process| (0, process)).collect(),
            processes,
            holders: vec![Vec::new(); tasks],
            share: 0,
            extras: 0,
        }
    }

    /// Sets the quotas for a number of active tasks, which includes those that are placed.
    fn set_quotas(&mut self, tasks: usize) {
        let members = self.tasks_of.len();
        self.share = tasks / members;
        self.extras = tasks % members;
        // With fewer tasks than members, one process would otherwise keep them all.
        for process in &mut self.processes {
            process.extras = (self.extras * process.members.len()).div_ceil(members);
        }
        for member in (0..members).filter(|member| self.tasks_of[*member] > self.share) {
            self.extras -= 1;
            self.processes[self.process_of[member]].extras -= 1;
        }
    }

    /// Makes `tasks` active, which include all that are already. Those without a claim go in their order.
    fn place_active(&mut self, claims: &[Claim], tasks: &[usize]) {
        self.set_quotas(tasks.len());
        for claims in claims.chunk_by(|a, b| a.reason == b.reason) {
            for claim in claims {
                self.try_active(claim.task, claim.member);
            }
            // Another member of the process finds the state in the same folder.
            for claim in claims {
                self.try_active(claim.task, self.idlest_beside(claim.member));
            }
        }
        for &task in tasks {
            while self.holders[task].is_empty() {
                let &(_, process) = self.by_load.first().expect("the quotas add up to all tasks");
                if !self.try_active(task, self.processes[process].idlest()) {
                    self.by_load.pop_first();
                }
            }
        }
        self.by_load = self.processes.iter().map(ProcessLoad::load).zip(0..).collect();
    }

    /// Makes a task active on a member, unless the task is taken or the member has its quota.
    fn try_active(&mut self, task: usize, member: usize) -> bool {
        let process = &mut self.processes[self.process_of[member]];
        let is_extra = self.tasks_of[member] == self.share && self.extras > 0 && process.extras > 0;
        let fits = self.holders[task].is_empty() && (self.tasks_of[member] < self.share || is_extra);
        if fits {
            self.extras -= usize::from(is_extra);
            process.extras -= usize::from(is_extra);
            self.add(task, member);
        }
        fits
    }

    /// Adds standbys until each task has its `copies`.
    fn place_standbys(&mut self, claims: &[Claim], copies: &[usize]) {
        let quota = copies.iter().sum::<usize>().div_ceil(self.tasks_of.len());
        for claim in claims {
            let is_wanted = self.holders[claim.task].len() < copies[claim.task]
                && !self.has_task(self.process_of[claim.member], claim.task);
            let members = [claim.member, self.idlest_beside(claim.member)];
            if let Some(member) = (members.into_iter()).find(|member| is_wanted && self.tasks_of[*member] < quota) {
                self.add(claim.task, member);
            }
        }
        for (task, copies) in copies.iter().enumerate() {
            while self.holders[task].len() < *copies {
                let mut processes = self.by_load.iter().map(|(_, process)| *process);
                let process = processes.find(|process| !self.has_task(*process, task));
                self.add(
                    task,
                    self.processes[process.expect("there are enough processes")].idlest(),
                );
            }
        }
    }

    fn idlest_beside(&self, member: usize) -> usize {
        self.processes[self.process_of[member]].idlest()
    }

    fn has_task(&self, process: usize, task: usize) -> bool {
        (self.holders[task].iter()).any(|member| self.process_of[*member] == process)
    }

    fn add(&mut self, task: usize, member: usize) {
        let index = self.process_of[member];
        assert!(!self.has_task(index, task), "a process gets a task twice");
        self.holders[task].push(member);
        let process = &mut self.processes[index];
        self.by_load.remove(&(process.load(), index));
        process.members.remove(&(self.tasks_of[member], member));
        self.tasks_of[member] += 1;
        process.tasks += 1;
        process.members.insert((self.tasks_of[member], member));
        self.by_load.insert((process.load(), index));
    }
}
