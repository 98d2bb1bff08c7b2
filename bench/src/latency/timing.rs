//! Sends records by a fixed schedule and times each from when it was due until a consumer has it.

use std::{
    thread,
    time::{Duration, Instant},
};

use hdrhistogram::Histogram;

use crate::{
    Outcome,
    load::{BEHIND_MAX, lateness, sleep_until, wake_punctually},
    payload::now_ns,
    process::cpu_time,
};

/// Longest wait of a sleeping consumer in one call.
pub(super) const POLL: Duration = Duration::from_millis(20);
/// How long producer and consumer may take to connect.
const CONNECT: Duration = Duration::from_secs(30);
/// Load before the measured time, in nanoseconds.
const WARM_UP_NS: u64 = 200_000_000;
/// Nanoseconds after which a spinning generator offers its core, as the client's own spinning does.
const YIELD_NS: u64 = 50_000;
/// Share of its core below which a spinning run is invalid. The disk's interrupts may take a part.
const CORE_SHARE_MIN: f64 = 0.6;

/// The producer of a case.
pub(super) trait Sender: Send {
    /// Sends a record, without waiting for its acknowledgement.
    fn send(&mut self, value: &[u8]) -> Outcome<()>;

    /// Takes the acknowledgements that have arrived, without waiting.
    fn poll(&mut self) -> Outcome<()> {
        Ok(())
    }

    /// Called at the end. Fails if the records did not take the path that the case names.
    fn check(&mut self) -> Outcome<()> {
        Ok(())
    }
}

/// The consumer of a case.
pub(super) trait Receiver {
    /// Returns the time at the start of the next record's value. A sleeping consumer waits for at most
    /// [`POLL`], and a spinning one not at all.
    fn receive(&mut self) -> Outcome<Option<u64>>;

    /// As [`Sender::check`].
    fn check(&mut self) -> Outcome<()> {
        Ok(())
    }
}

/// Both ends of a case.
pub(super) type Ends = (Box<dyn Sender>, Box<dyn Receiver>);

/// The load of every case.
#[derive(Clone, Copy, clap::Args)]
pub(super) struct CaseLoad {
    /// Records per second.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u64).range(10..=1_000_000))]
    pub rate: u64,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(8..=32_768))]
    pub record_bytes: u32,
    /// Milliseconds measured for each case in each round.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(100..=3_600_000))]
    pub millis: u64,
}

/// What a case measured in one round.
pub(super) struct Timed {
    /// Nanoseconds, by record.
    pub latency: Histogram<u64>,
    /// Why it does not count.
    pub invalid: Option<String>,
}

/// Numbered records and when they are due, on the clock of [`now_ns`].
#[derive(Clone, Copy)]
struct Schedule {
    begin: u64,
    step: u64,
    first_measured: u64,
    total: u64,
}

impl Schedule {
    fn new(load: CaseLoad) -> Self {
        let step = 1_000_000_000 / load.rate;
        let first_measured = WARM_UP_NS / step;
        Self {
            begin: now_ns() + step,
            step,
            first_measured,
            total: first_measured + load.millis * load.rate / 1000,
        }
    }

    fn due_at(self, n: u64) -> u64 {
        self.begin + n * self.step
    }
}

/// The two halves of a run, which may be on different threads.
struct Sending<'a> {
    sender: &'a mut dyn Sender,
    schedule: Schedule,
    value: Vec<u8>,
    sent: u64,
    /// How late the generator itself was, in nanoseconds.
    lag: Histogram<u64>,
}

struct Receiving<'a> {
    receiver: &'a mut dyn Receiver,
    schedule: Schedule,
    received: u64,
    latency: Histogram<u64>,
}

impl Sending<'_> {
    fn next_due(&self) -> Option<u64> {
        (self.sent < self.schedule.total).then(|| self.schedule.due_at(self.sent))
    }

    fn send(&mut self, due: u64) -> Outcome<()> {
        self.value[..8].copy_from_slice(&due.to_be_bytes());
        self.sent += 1;
        self.sender.send(&self.value)
    }

    fn sleep_and_send_all(&mut self) -> Outcome<()> {
        wake_punctually();
        while let Some(due) = self.next_due() {
            if due > now_ns() {
                sleep_until(due);
                self.lag.saturating_record(now_ns().saturating_sub(due));
            }
            self.send(due)?;
            self.sender.poll()?;
        }
        Ok(())
    }
}

impl Receiving<'_> {
    fn goes_on(&self, now: u64) -> bool {
        let total = self.schedule.total;
        self.received < total && now < self.schedule.due_at(total) + BEHIND_MAX.as_nanos() as u64
    }

    fn receive(&mut self) -> Outcome<()> {
        // Probes have the time 0.
        let Some(due) = self.receiver.receive()?.filter(|due| *due > 0) else {
            return Ok(());
        };
        let now = now_ns();
        if due != self.schedule.due_at(self.received) {
            return Err(format!("record {} is missing or out of order", self.received).into());
        }
        if self.received >= self.schedule.first_measured {
            self.latency.saturating_record(now - due);
        }
        self.received += 1;
        Ok(())
    }
}

/// Runs the schedule. With `spins`, this thread does both halves and never sleeps.
///
/// # Errors
/// The producer or the consumer fails, or a record is lost.
pub(super) fn measure((mut sender, mut receiver): Ends, load: CaseLoad, spins: bool) -> Outcome<Timed> {
    let value = vec![0; load.record_bytes as usize];
    probe(&mut *sender, &mut *receiver, &value)?;
    let latency = Histogram::new_with_bounds(1, 60_000_000_000, 3)?;
    let schedule = Schedule::new(load);
    let mut sending = Sending {
        sender: &mut *sender,
        schedule,
        value,
        sent: 0,
        lag: latency.clone(),
    };
    let mut receiving = Receiving {
        receiver: &mut *receiver,
        schedule,
        received: 0,
        latency,
    };
    let disturbed = match spins {
        true => spin(&mut sending, &mut receiving)?,
        false => sleep(&mut sending, &mut receiving)?,
    };
    let Receiving { received, latency, .. } = receiving;
    sender.check()?;
    receiver.check()?;
    let total = schedule.total;
    let invalid = ((received < total).then(|| format!("{received} of {total} records arrived in time"))).or(disturbed);
    Ok(Timed { latency, invalid })
}

/// Sends records until one arrives: a consumer that starts at the end misses those before that.
fn probe(sender: &mut dyn Sender, receiver: &mut dyn Receiver, value: &[u8]) -> Outcome<()> {
    let began = Instant::now();
    while began.elapsed() < CONNECT {
        sender.send(value)?;
        let sent = Instant::now();
        while sent.elapsed() < POLL {
            sender.poll()?;
            // Records of the case before may still have been on their way.
            if receiver.receive()? == Some(0) {
                return Ok(());
            }
        }
    }
    Err(format!("no record arrived within {} s", CONNECT.as_secs()).into())
}

/// Returns why the run is invalid, if other programs took the generator's core.
fn spin(sending: &mut Sending<'_>, receiving: &mut Receiving<'_>) -> Outcome<Option<String>> {
    let (began, cpu_before) = (Instant::now(), cpu_time());
    let mut now = now_ns();
    let mut yielded = now;
    while receiving.goes_on(now) {
        match sending.next_due() {
            Some(due) if due <= now => {
                sending.send(due)?;
            }
            _ if now - yielded >= YIELD_NS => {
                thread::yield_now();
                yielded = now;
            }
            // Acknowledgements are read while no record is on its way, so that they delay none, and
            // while several are, since the later ones may be waiting for them.
            _ if sending.sent - receiving.received != 1 => sending.sender.poll()?,
            _ => {}
        }
        receiving.receive()?;
        now = now_ns();
    }
    let share = (cpu_time() - cpu_before).div_duration_f64(began.elapsed());
    Ok((share < CORE_SHARE_MIN).then(|| format!("the generator had its core {:.0} % of the time", share * 100.0)))
}

/// Returns why the run is invalid, if the generator woke up late.
fn sleep(sending: &mut Sending<'_>, receiving: &mut Receiving<'_>) -> Outcome<Option<String>> {
    thread::scope(|scope| {
        let producer = scope.spawn(|| sending.sleep_and_send_all());
        while receiving.goes_on(now_ns()) {
            receiving.receive()?;
        }
        producer.join().map_err(|_| "the producer's thread panicked")?
    })?;
    Ok(lateness(sending.lag.value_at_quantile(0.99)))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::payload::time_in;

    /// A path that pauses at one record, or loses it.
    struct Faulty {
        to: mpsc::Sender<u64>,
        records: u64,
        pause: Option<Duration>,
    }

    impl Sender for Faulty {
        fn send(&mut self, value: &[u8]) -> Outcome<()> {
            let time = time_in(Some(value))?;
            self.records += u64::from(time > 0);
            match (self.records, self.pause) {
                (210, Some(pause)) => thread::sleep(pause),
                (210, None) => return Ok(()),
                _ => {}
            }
            Ok(self.to.send(time)?)
        }
    }

    impl Receiver for mpsc::Receiver<u64> {
        fn receive(&mut self) -> Outcome<Option<u64>> {
            Ok(self.recv_timeout(Duration::from_micros(100)).ok())
        }
    }

    fn run(pause: Option<Duration>, spins: bool) -> Outcome<Timed> {
        let (to, from) = mpsc::channel();
        let load = CaseLoad {
            rate: 1000,
            record_bytes: 8,
            millis: 100,
        };
        let sender = Faulty { to, records: 0, pause };
        measure((Box::new(sender), Box::new(from)), load, spins)
    }

    #[test]
    fn a_pause_counts_for_every_record_that_was_due_in_it() {
        for spins in [false, true] {
            let timed = run(Some(Duration::from_millis(100)), spins).expect("nothing fails");
            assert_eq!(timed.latency.len(), 100);
            assert!(timed.latency.value_at_quantile(0.5) > 40_000_000);
        }
    }

    #[test]
    fn a_lost_record_is_an_error() {
        let error = run(None, true).err().expect("it is noticed");
        assert_eq!(error.to_string(), "record 209 is missing or out of order");
    }
}
