//! A rolling restart: members stop one after the other on a fixed schedule, and a new member replaces
//! each. A partition has no owner from when one member gives it up until another is told of it.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use super::{
    GroupsOptions, POLL,
    coordinators::Coordinators,
    crew::Crew,
    library::{Library, Subscription},
    owners::Owners,
};
use crate::{
    Outcome,
    features::{Subject, ms, unique_name},
    target::Target,
};

/// Least pause between a stable group and its next restart. It is above [`POLL`], so that every member
/// knows in time when to stop.
const REST: Duration = Duration::from_millis(500);

pub(super) fn run(subject: &mut Subject, library: Library, options: &GroupsOptions) -> Outcome<()> {
    let (topic, group) = (subject.create_topic(options.partitions.into())?, unique_name());
    let address = &subject.broker.address.clone();
    let subscription = Subscription {
        address,
        group: &group,
        topic: &topic,
    };
    let [step, down] = [options.step_ms, options.down_ms].map(|time| Duration::from_millis(time.into()));
    let members = usize::from(options.members);
    let (crew, owners) = (Crew::default(), Arc::new(Owners::new(options.partitions.into())));
    let starts: Vec<OnceLock<Instant>> = (0..options.common.rounds).map(|_| OnceLock::new()).collect();
    let started = AtomicUsize::new(0);

    let work = |place: usize| {
        for round in 0.. {
            let mut consumer = library.consumer(subscription, &owners, round * members + place)?;
            started.fetch_add(1, Ordering::AcqRel);
            while crew.goes_on() {
                let stop = (starts.get(round).and_then(OnceLock::get)).map(|start| *start + step * place as u32);
                match stop.map_or(POLL, |stop| stop.saturating_duration_since(Instant::now())) {
                    Duration::ZERO => break,
                    // librdkafka spins in a poll of less than a millisecond.
                    left if left < Duration::from_millis(2) => thread::sleep(left),
                    left => consumer.poll(left.min(POLL))?,
                }
            }
            let stopped = Instant::now();
            consumer.close()?;
            if !crew.goes_on() {
                break;
            }
            thread::sleep(down.saturating_sub(stopped.elapsed()));
        }
        Ok(())
    };
    let mut coordinators = Coordinators::new(address)?;
    let mut settle = |restarts: usize| {
        crew.wait("a stable, balanced group", Duration::from_millis(100), || {
            Ok(started.load(Ordering::Acquire) == (restarts + 1) * members
                && owners.is_balanced(members)
                && coordinators.is_stable(&group, members)?)
        })?;
        Outcome::Ok(owners.take_gaps())
    };
    // Millrace's heartbeat interval grows while a group is quiet. Kafka's is constant, so it need not wait.
    let quiet = match subject.target {
        Target::Kafka { .. } => REST,
        _ => REST.max(Duration::from_secs(options.quiet)),
    };
    crew.run(members, work, || {
        settle(0)?;
        for (round, start) in starts.iter().enumerate() {
            let (case, rest) = match round {
                0 => ("restart of a quiet group", quiet),
                _ => ("repeated restart", REST),
            };
            let last_stop = *start.get_or_init(|| Instant::now() + rest) + step * u32::from(options.members - 1);
            while Instant::now() < last_stop {
                crew.check()?;
                thread::sleep(POLL);
            }
            let gaps = settle(round + 1)?;
            let tail = (gaps.end).map_or(Duration::ZERO, |end| end.saturating_duration_since(last_stop));
            for (figure, time) in [
                (
                    "without an owner, mean per partition",
                    gaps.sum / u32::from(options.partitions),
                ),
                ("longest gap between two owners", gaps.longest),
                ("from the last stop until balanced", tail),
            ] {
                subject.note(&format!("{case}, {}: {figure}, ms", library.name()), ms(time));
            }
        }
        Ok(())
    })?;
    subject.delete_topic(&topic)
}
