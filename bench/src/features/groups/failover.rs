//! `kill -9` of the node that coordinates the most groups. Each group has one member, which must keep
//! its epoch, its partition and its committed offset. Every round has a new cluster.

use std::{
    collections::BTreeMap,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bytestring::ByteString;
use millrace_net::kafka::messages::{OffsetFetchRequest, offset_fetch::OffsetFetchRequestGroup};

use super::{GroupsOptions, coordinators::Coordinators, member::WireMember};
use crate::{
    Outcome,
    features::{
        Subject,
        client::{BACKOFF, PATIENCE},
        ms, unique_name,
    },
    target::Target,
};

/// Threads and connections that the members share.
const THREADS: usize = 16;
/// Pause before the kill, in which followers catch up.
const REST: Duration = Duration::from_secs(1);

/// One thread's members, each with the offset that it commits.
struct Share {
    coordinators: Coordinators,
    members: Vec<(WireMember, i64)>,
}

pub(super) fn run(subject: &mut Subject, options: &GroupsOptions) -> Outcome<()> {
    if subject.broker.pids.is_empty() {
        eprintln!("  failover is left out: the harness kills only nodes that it has started");
        return Ok(());
    }
    // A new cluster takes Kafka most of a minute, and its figure is set by its broker session timeout.
    let rounds = match subject.target {
        Target::Kafka { .. } => 1,
        _ => options.common.rounds,
    };
    for round in 0..rounds {
        if round > 0 {
            subject.running = subject.target.start(&subject.folder)?;
            subject.broker = subject.running.broker(subject.target.protocol());
        }
        let outcome = one_failover(subject, options.groups);
        // Kafka's orderly shutdown takes long once the quorum is gone.
        subject.running.kill_all();
        outcome?;
    }
    Ok(())
}

fn one_failover(subject: &mut Subject, groups: u16) -> Outcome<()> {
    let topic = subject.create_topic(1)?;
    let topics = Arc::from([topic.clone()]);
    let share = |thread: usize| {
        let offsets = (1..=i64::from(groups)).skip(thread).step_by(THREADS);
        Ok(Share {
            coordinators: Coordinators::new(&subject.broker.address)?,
            members: offsets.map(|n| (WireMember::new(&unique_name(), &topics), n)).collect(),
        })
    };
    let mut shares = (0..THREADS).map(share).collect::<Outcome<Vec<_>>>()?;
    each(&mut shares, |coordinators, member, _| {
        member.heartbeat(coordinators).map(drop)
    })?;
    let began = Instant::now();
    each(&mut shares, |coordinators, member, offset| {
        while member.heartbeat(coordinators)?.is_some() || member.owned.is_empty() {
            if began.elapsed() > PATIENCE {
                return Err(format!("the member of group {} got no partition", member.group).into());
            }
            thread::sleep(BACKOFF);
        }
        commit(coordinators, member, &topic, offset)
    })?;

    let mut counts = BTreeMap::<i32, u32>::new();
    for Share { coordinators, members } in &shares {
        for node in members.iter().filter_map(|(m, _)| coordinators.node_of(&m.group)) {
            *counts.entry(node).or_default() += 1;
        }
    }
    let (node, count) = (counts.into_iter().max_by_key(|(_, count)| *count)).ok_or("no group has a coordinator")?;
    for Share { coordinators, members } in &mut shares {
        // The other nodes' groups must not queue behind those that have no coordinator.
        members.sort_by_key(|(member, _)| coordinators.node_of(&member.group) == Some(node));
    }
    thread::sleep(REST);
    subject.running.kill(node)?;
    let killed = Instant::now();
    // A killed process may answer until the kernel has stopped all its threads.
    subject.running.wait(node)?;
    each(&mut shares, |coordinators, member, _| {
        let epoch = member.epoch;
        match member.heartbeat(coordinators)?.is_none() && member.epoch == epoch {
            true => Ok(()),
            false => Err(format!("the failover has rebalanced group {}", member.group).into()),
        }
    })?;
    let served = killed.elapsed();
    each(&mut shares, |coordinators, member, offset| {
        match committed(coordinators, member)? {
            Some(found) if found == offset => commit(coordinators, member, &topic, offset + 1),
            found => Err(format!(
                "group {} committed offset {offset}, and now has {found:?}",
                member.group
            )
            .into()),
        }
    })?;
    let written = killed.elapsed();
    subject.note("failover: groups of the killed node", count.into());
    subject.note("failover: until every group has had a heartbeat, ms", ms(served));
    subject.note("failover: until every group has fetched and committed, ms", ms(written));
    Ok(())
}

/// Runs `work` for all members, on a thread for each share.
fn each(
    shares: &mut [Share],
    work: impl Fn(&mut Coordinators, &mut WireMember, i64) -> Outcome<()> + Sync,
) -> Outcome<()> {
    let work = |Share { coordinators, members }: &mut Share| {
        (members.iter_mut()).try_for_each(|(member, offset)| work(coordinators, member, *offset))
    };
    thread::scope(|scope| {
        let threads: Vec<_> = shares.iter_mut().map(|share| scope.spawn(|| work(share))).collect();
        (threads.into_iter()).try_for_each(|t| t.join().map_err(|_| "a member's thread panicked")?)
    })
}

fn commit(coordinators: &mut Coordinators, member: &WireMember, topic: &ByteString, offset: i64) -> Outcome<()> {
    coordinators.commit(&member.group, (&member.id, member.epoch), topic, offset)
}

fn committed(coordinators: &mut Coordinators, member: &WireMember) -> Outcome<Option<i64>> {
    let request = OffsetFetchRequest {
        groups: vec![OffsetFetchRequestGroup {
            group_id: member.group.clone(),
            member_id: Some(member.id.clone()),
            member_epoch: member.epoch,
            topics: None,
        }],
        ..Default::default()
    };
    let response = coordinators.call(&member.group, 9, &request, |r| {
        r.groups.first().map_or(-1, |g| g.error_code)
    })?;
    let mut partitions = response
        .groups
        .iter()
        .flat_map(|g| &g.topics)
        .flat_map(|t| &t.partitions);
    Ok(partitions.next().map(|partition| partition.committed_offset))
}
