//! Every comparison of logs among three or five replicas, with any number of bad disks.
//!
//! 1. A proven election drops no committed record of which a copy is left. Neither does a presumed one, unless two
//!    disks are bad.
//! 2. Without a bad disk, neither does an election that a timer has ended.
//! 3. If a majority runs and has one holder more than may lack a record, the partition goes on.

use millrace_cluster::{
    metadata::{NodeId, PartitionImage},
    replica::{
        CommitRule, Next, Replica, Timing, Verdict, Wait,
        follower::FollowerLog,
        message::{FollowerStatus, LogEnds},
    },
};
use millrace_engine::{LeaderEpoch, Offset, log::EpochCache};

const EPOCH: LeaderEpoch = LeaderEpoch(5);
/// The end of the committed records. A log is one record shorter, as long, or one longer.
const COMMITTED: i64 = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ProcessState {
    Running,
    Restarted,
    Down,
    Failed,
}

#[derive(Clone, Copy, Debug)]
struct Disk {
    is_holder: bool,
    end: i64,
    state: ProcessState,
}

impl Disk {
    fn all() -> Vec<Self> {
        let states = [
            ProcessState::Running,
            ProcessState::Restarted,
            ProcessState::Down,
            ProcessState::Failed,
        ];
        let with_end = |end| states.map(|state| [true, false].map(|is_holder| Self { is_holder, end, state }));
        (COMMITTED - 1..=COMMITTED + 1).flat_map(with_end).flatten().collect()
    }

    fn runs(self) -> bool {
        matches!(self.state, ProcessState::Running | ProcessState::Restarted)
    }
}

/// The verdict of node 0, long after all running replicas have responded.
fn verdict(copies: &[Disk], slack: usize, wait: Wait) -> Verdict {
    let nodes = || (0..).map(NodeId).zip(copies);
    let holders = nodes().filter(|(_, copy)| copy.is_holder).map(|(node, _)| node);
    let image = PartitionImage {
        isr: vec![NodeId(0)],
        elr: holders.skip(1).collect(),
        leader_epoch: EPOCH,
        ..PartitionImage::new(nodes().map(|(node, _)| node).collect())
    };
    let (lag_ms, gap_grace_ms) = (1_000, 0);
    let mut replica = Replica::new(NodeId(0), Timing { lag_ms, gap_grace_ms });
    if copies[0].state == ProcessState::Restarted {
        replica.distrust_log();
    }
    replica.assign(&image, 2, CommitRule::new(slack, slack > 0), 0);
    let (mut epochs, log_start, log_end) = (EpochCache::default(), Offset(0), Offset(copies[0].end));
    epochs.note(LeaderEpoch(3), log_start);
    let log = FollowerLog {
        log_start,
        log_end,
        durable_end: log_end,
        epochs: &epochs,
    };
    assert!(replica.begin_leading(EPOCH, log, Offset(0), 0));
    let leader = replica.leader_mut().expect("it is elected");
    for (node, copy) in nodes().skip(1).filter(|(_, copy)| copy.state != ProcessState::Down) {
        let Some(Next::Order { round, .. }) = leader.next(node) else {
            panic!("node {node} is not probed");
        };
        let is_doubted = copy.state == ProcessState::Restarted;
        let ends = LogEnds {
            log_end: Offset(copy.end),
            durable_end: Offset(if is_doubted { -1 } else { copy.end }),
            last_epoch: LeaderEpoch(3),
        };
        let status = if copy.runs() {
            FollowerStatus::Log(ends)
        } else {
            FollowerStatus::Failed
        };
        leader.answered(node, round, status, &epochs, log_start, 0);
    }
    replica.verdict(
        &image,
        |node| copies[node.0 as usize].state != ProcessState::Down,
        wait,
        60_000,
    )
}

/// Checks the rules if these logs are possible. Returns whether they are.
fn check(copies: &[Disk], slack: usize) -> bool {
    let lacking = || copies.iter().filter(|copy| copy.is_holder && copy.end < COMMITTED);
    // A disk loses records only while its broker is not running.
    let bad_disks = lacking().count().saturating_sub(slack);
    let has_sound_copy = copies.iter().any(|copy| copy.end >= COMMITTED);
    if lacking().filter(|copy| copy.state == ProcessState::Running).count() > slack || !has_sound_copy {
        return false;
    }
    for wait in [Wait::Briefly, Wait::Always] {
        let (verdict, lacks) = (verdict(copies, slack, wait), copies[0].end < COMMITTED);
        let is_right = match &verdict {
            Verdict::Lead => !lacks,
            Verdict::Presume => !lacks || bad_disks > 1,
            Verdict::LeadWithout(_) => !lacks || bad_disks > 0,
            Verdict::YieldTo(node) => copies[node.0 as usize].runs() && copies[node.0 as usize].end > copies[0].end,
            Verdict::WaitFor(_) => {
                let running = || copies.iter().filter(|copy| copy.runs());
                let are_enough =
                    2 * running().count() > copies.len() && running().filter(|c| c.is_holder).count() > slack;
                wait == Wait::Always || !are_enough
            }
            _ => false,
        };
        assert!(is_right, "{verdict:?} for {copies:?} with slack {slack} and {wait:?}");
    }
    true
}

/// Checks all ways to add `more` replicas, whose order does not matter. Returns how many are possible.
fn check_all(copies: &mut Vec<Disk>, kinds: &[Disk], more: usize) -> usize {
    if more == 0 {
        return (0..=copies.len() / 2).filter(|slack| check(copies, *slack)).count();
    }
    let with = |first: usize| {
        copies.push(kinds[first]);
        let count = check_all(copies, &kinds[first..], more - 1);
        copies.pop();
        count
    };
    (0..kinds.len()).map(with).sum()
}

#[test]
fn no_proven_election_drops_a_committed_record_and_a_majority_goes_on() {
    let kinds = Disk::all();
    let leaders = || kinds.iter().filter(|copy| copy.is_holder && copy.runs());
    for (followers, cases_min) in [(2, 2_000), (4, 200_000)] {
        let cases: usize = leaders()
            .map(|leader| check_all(&mut vec![*leader], &kinds, followers))
            .sum();
        assert!(cases > cases_min, "{cases} cases with {followers} followers");
    }
}
