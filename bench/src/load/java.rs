//! Kafka's Java producer, in a JVM of its own that runs `bench/kafka/Paced.java`. The JVM takes seconds
//! to start and to compile, so its workloads need a long `warm_up`.

use std::{fs, process::Command, sync::atomic::AtomicU64, time::Duration};

use bytestring::ByteString;
use rustix::time::{ClockId, clock_gettime};

use super::{
    BEHIND_MAX, Produced, Schedule, Share, Times, histogram,
    records::{Acknowledged, Sent},
};
use crate::{Outcome, payload::now_ns, target::Endpoint, workload::Workload};

/// Produces a share through a client of its own ([`Produce`](super::Produce)).
pub(super) fn produce(
    to: &Endpoint,
    topic: &ByteString,
    w: &Workload,
    share: &Share,
    times: Times,
    produced: &AtomicU64,
) -> Outcome<Produced> {
    let jars = (w.jars.as_ref()).ok_or("the Java client needs `compare`, which fetches its jars")?;
    let folder = tempfile::tempdir()?;
    let source = folder.path().join("Paced.java");
    fs::write(&source, include_str!("../../kafka/Paced.java"))?;
    // `System.nanoTime` reads this clock.
    let origin = Duration::try_from(clock_gettime(ClockId::Monotonic))?.as_nanos() as u64 - now_ns();
    let schedule = Schedule::new(w, share.index, times);
    let output = Command::new("java")
        .args(["-Xmx512m", "-cp", &format!("{}/*", jars.display())])
        .arg(source)
        .args([topic.to_string(), w.partitions.to_string(), w.record_bytes.to_string()])
        .args([(origin + schedule.due_at(0)).to_string(), schedule.step.to_string()])
        .args([schedule.total.to_string(), BEHIND_MAX.as_millis().to_string()])
        .args(settings(to, w))
        .output()
        .map_err(|e| format!("java: {e}; install a JDK of version 25 or later"))?;
    if !output.status.success() {
        return Err(format!(
            "the Java client has failed: {}",
            String::from_utf8_lossy(&output.stderr)
        )
        .into());
    }
    let (mut seen, mut lag) = (Acknowledged::new(w, times)?, histogram()?);
    for (n, line) in (0..).zip(str::from_utf8(&output.stdout)?.lines()) {
        let (late, latency) = line.split_once(' ').ok_or("the Java client has printed no result")?;
        let (due, late, latency): (u64, u64, u64) = (schedule.due_at(n), late.parse()?, latency.parse()?);
        if late > 0 && due >= times.measure_from {
            lag.saturating_record(late.max(1_000));
        }
        if latency > 0 {
            seen.note_at(due, due + latency);
        }
    }
    let due = schedule.total;
    Ok(seen.produced(Sent { lag, due }, produced))
}

fn settings(to: &Endpoint, w: &Workload) -> Vec<String> {
    let mut settings = vec![
        format!("bootstrap.servers={}", to.address),
        format!("acks={}", w.acks),
        format!("linger.ms={}", w.linger_us.div_ceil(1_000)),
        format!("batch.size={}", w.batch_bytes),
        format!("compression.type={:?}", w.compression).to_lowercase(),
        format!("max.in.flight.requests.per.connection={}", w.in_flight),
    ];
    if let Some(trusted) = &to.trusted {
        settings.extend(["security.protocol=SSL", "ssl.truststore.type=PEM"].map(str::to_owned));
        settings.push(format!("ssl.truststore.location={}", trusted.display()));
    }
    settings
}
