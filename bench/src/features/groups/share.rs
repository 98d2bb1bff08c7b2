//! Workers of a share group on one partition. Each takes the records of one poll, accepts them, and
//! waits for the confirmation. They pause while a round's records are written.

use std::{
    collections::HashSet,
    sync::{Mutex, MutexGuard, PoisonError, RwLock},
    time::{Duration, Instant},
};

use super::{
    GroupsOptions, POLL, backlog,
    coordinators::Coordinators,
    crew::Crew,
    library::{Library, Subscription, Worker},
};
use crate::{
    Outcome,
    features::{
        Subject,
        client::{self, GROUP, Producer},
        ms, unique_name,
    },
    process,
};

/// Bytes of a value. It begins with the record's offset.
const RECORD: usize = 100;
/// Records of a batch at most: about 16 KB, the default of Java's producer.
const BATCH: u16 = 128;
/// Workers whose single records are timed.
const TIMED_WORKERS: u16 = 4;
/// Polls that the first round has records for. It finds the rate, and does not count.
const FIRST_POLLS: usize = 40;

/// What happened in a round.
#[derive(Default)]
struct Round {
    records: usize,
    confirmed: usize,
    /// From the workers' start until the last confirmation.
    time: Duration,
    /// From a worker's confirmation, after which it asks for records, until its next one.
    cycles: Vec<Duration>,
    /// From an acknowledgement until its confirmation.
    acknowledgements: Vec<Duration>,
    /// Those that got records.
    workers: HashSet<usize>,
}

impl Round {
    fn records_per_s(&self) -> f64 {
        self.records as f64 / self.time.as_secs_f64()
    }
}

/// What the workers have done.
#[derive(Default)]
struct Ledger {
    /// For each offset that was written.
    is_confirmed: Vec<bool>,
    round: Round,
}

impl Ledger {
    /// Workers accept all that they get, so a record that is delivered again is confirmed again.
    fn confirm(&mut self, offsets: &[i64]) -> Outcome<()> {
        for offset in offsets {
            match usize::try_from(*offset).ok().and_then(|n| self.is_confirmed.get_mut(n)) {
                Some(true) => return Err(format!("offset {offset} was delivered and confirmed twice").into()),
                Some(is_confirmed) => *is_confirmed = true,
                None => return Err(format!("offset {offset} was delivered but never written").into()),
            }
        }
        self.round.confirmed += offsets.len();
        Ok(())
    }
}

/// What the workers share.
struct Queue {
    crew: Crew,
    /// When the round began. A worker holds it from a poll until the confirmation, so the writer pauses all.
    gate: RwLock<Instant>,
    ledger: Mutex<Ledger>,
}

impl Queue {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self, number: usize, mut worker: Box<dyn Worker>) -> Outcome<()> {
        let (mut offsets, mut previous) = (Vec::new(), None);
        while self.crew.goes_on() {
            let began = self.gate.read().unwrap_or_else(PoisonError::into_inner);
            let mut wrong = None;
            offsets.clear();
            worker.acquire(POLL, &mut |offset, value| {
                offsets.push(offset);
                if value.len() != RECORD || !value.starts_with(&offset.to_be_bytes()) {
                    wrong = Some(offset);
                }
            })?;
            if let Some(offset) = wrong {
                return Err(format!("offset {offset} has another value than was written").into());
            }
            if offsets.is_empty() {
                continue;
            }
            let acquired = Instant::now();
            worker.confirm()?;
            let (now, mut ledger) = (Instant::now(), self.ledger());
            ledger.confirm(&offsets)?;
            let round = &mut ledger.round;
            round.time = round.time.max(now - *began);
            round.workers.insert(number);
            round.acknowledgements.push(now - acquired);
            // A round's first records may have been acquired during the pause.
            if let Some(previous) = previous.replace(now).filter(|previous| *previous > *began) {
                round.cycles.push(now - previous);
            }
        }
        worker.close()
    }

    /// Writes so many records, and waits until all are confirmed.
    fn round(&self, producer: &mut Producer<'_>, records: usize) -> Outcome<Round> {
        let mut began = self.gate.write().unwrap_or_else(PoisonError::into_inner);
        let first = self.ledger().is_confirmed.len();
        self.ledger().is_confirmed.resize(first + records, false);
        let mut value = [b'x'; RECORD];
        for offset in first..first + records {
            value[..8].copy_from_slice(&(offset as u64).to_be_bytes());
            producer.send_value(&value)?;
        }
        producer.flush()?;
        self.ledger().round.records = records;
        *began = Instant::now();
        drop(began);
        let is_done = || Ok(self.ledger().round.confirmed == records);
        (self.crew).wait("the delivery of all records", Duration::from_millis(20), is_done)?;
        Ok(std::mem::take(&mut self.ledger().round))
    }
}

/// What is run on one partition.
#[derive(Clone, Copy)]
struct ShareLoad {
    workers: u16,
    /// Records that a worker asks for at a time.
    poll: u16,
    /// Jobs that are in backoff throughout.
    waiting: usize,
    warm_up: Duration,
    rounds: usize,
}

impl ShareLoad {
    fn of(options: &GroupsOptions, library: Library) -> Self {
        // Later clients find a warm broker.
        let is_first = library == options.clients[0];
        Self {
            workers: options.workers,
            poll: options.poll_records,
            waiting: 0,
            warm_up: Duration::from_secs(if is_first { options.warm_up } else { 0 }),
            rounds: options.common.rounds as usize,
        }
    }
}

/// Warms up, and returns the rounds that count. Each has records for about `--seconds`.
fn rounds(subject: &Subject, library: Library, options: &GroupsOptions, load: ShareLoad) -> Outcome<Vec<Round>> {
    let ShareLoad { workers, poll, .. } = load;
    let (address, group) = (&subject.broker.address, unique_name());
    client::set(address, GROUP, &group, "share.auto.offset.reset", "earliest")?;
    let queue = Queue {
        crew: Crew::default(),
        gate: RwLock::new(Instant::now()),
        ledger: Mutex::default(),
    };
    subject.with_partition(|partition| {
        let subscription = Subscription {
            address,
            group: &group,
            topic: &partition.topic,
        };
        let mut producer = Producer::of_values(partition, poll.min(BATCH).into(), RECORD)?;
        if load.waiting > 0 {
            // The ledger then refuses a job that returns early.
            let records = backlog::fill(subscription, &mut producer, &[b'x'; RECORD], load.waiting)?;
            queue.ledger().is_confirmed.resize(records, true);
        }
        let (mut coordinators, mut rounds) = (Coordinators::new(address)?, Vec::new());
        let work = |number| queue.work(number, library.worker(subscription, poll)?);
        queue.crew.run(workers.into(), work, || {
            let have_joined = || Ok(coordinators.assigned_workers(&group)? == usize::from(workers));
            queue.crew.wait("the workers' assignments", POLL, have_joined)?;
            let least = FIRST_POLLS * usize::from(poll);
            let mut rate = queue.round(&mut producer, least)?.records_per_s();
            let warm = Instant::now() + load.warm_up;
            while rounds.len() < load.rounds {
                let counts = Instant::now() >= warm;
                let seconds = if counts { options.common.seconds as f64 } else { 1.0 };
                let round = queue.round(&mut producer, least.max((rate * seconds) as usize))?;
                rate = round.records_per_s();
                rounds.extend(counts.then_some(round));
            }
            Ok(())
        })?;
        Ok(rounds)
    })
}

/// Measures the rate of many workers.
pub(super) fn workers(subject: &mut Subject, library: Library, options: &GroupsOptions) -> Outcome<()> {
    for round in rounds(subject, library, options, ShareLoad::of(options, library))? {
        let name = format!("workers, {}", library.name());
        subject.note(&format!("{name}: thousand records/s"), round.records_per_s() / 1000.0);
        subject.note(&format!("{name}: workers that got records"), round.workers.len() as f64);
    }
    Ok(())
}

/// Measures the rate of good jobs with and without waiting ones, in turns.
pub(super) fn backoff(subject: &mut Subject, library: Library, options: &GroupsOptions) -> Outcome<()> {
    let name = format!("backoff, {}", library.name());
    let mut load = ShareLoad {
        rounds: 1,
        ..ShareLoad::of(options, library)
    };
    for _ in 0..options.common.rounds {
        let alone = rounds(subject, library, options, load)?[0].records_per_s();
        load.warm_up = Duration::ZERO;
        let waiting = options.waiting as usize;
        let behind = rounds(subject, library, options, ShareLoad { waiting, ..load })?[0].records_per_s();
        subject.note(&format!("{name}: thousand records/s, none waiting"), alone / 1000.0);
        subject.note(&format!("{name}: rate behind waiting jobs, as a ratio"), behind / alone);
    }
    let resident_max = process::usage_of_all(&subject.broker.pids).resident_max;
    subject.note(
        &format!("{name}: most resident memory, MiB"),
        (resident_max >> 20) as f64,
    );
    Ok(())
}

/// Measures the latency of a few workers that take one record at a time.
pub(super) fn acknowledgement(subject: &mut Subject, library: Library, options: &GroupsOptions) -> Outcome<()> {
    let load = ShareLoad {
        workers: TIMED_WORKERS,
        poll: 1,
        ..ShareLoad::of(options, library)
    };
    for round in rounds(subject, library, options, load)? {
        let name = format!("acknowledgement, {}", library.name());
        subject.note(&format!("{name}: records timed"), round.cycles.len() as f64);
        for (figure, mut times) in [
            ("acquire to confirmation", round.cycles),
            ("acknowledge to confirmation", round.acknowledgements),
        ] {
            times.sort_unstable();
            for percent in [50, 99] {
                let time = times.get(times.len() * percent / 100).ok_or("no record was timed")?;
                subject.note(&format!("{name}: {figure}, p{percent}, ms"), ms(*time));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_or_invented_record_is_found() {
        let mut ledger = Ledger {
            is_confirmed: vec![false; 3],
            ..Ledger::default()
        };
        ledger.confirm(&[2, 0]).expect("both are new");
        assert_eq!(ledger.round.confirmed, 2);
        let mut refusal = |offset| ledger.confirm(&[offset]).expect_err("it is wrong").to_string();
        assert_eq!(refusal(0), "offset 0 was delivered and confirmed twice");
        assert_eq!(refusal(3), "offset 3 was delivered but never written");
    }
}
