//! Fills a broker's memory before a run. A broker that has run for an hour reuses its memory, but a new
//! one takes a page fault for each 4 KiB that it keeps of a run of seconds.

use std::process::Command;

use crate::{
    Outcome, compare, entrants::Variant, load::Measured, result::RunResult, target::Broker, workload::Workload,
};

/// A topic whose records fill the caches, until those of a run displace them.
pub(crate) struct Ballast {
    topic: String,
    workload: Workload,
}

impl Ballast {
    /// Writes `bytes` at full speed, and waits until the disk is idle. Also returns the first second,
    /// which is the cold phase.
    pub(crate) fn write(
        broker: &Broker,
        variant: &Variant,
        (bytes, replicas): (u64, i16),
        round: usize,
    ) -> Outcome<(Self, (RunResult, Measured))> {
        let workload = Workload {
            name: "cold".into(),
            title: "the first second with empty caches, as fast as possible: batches of 16 KB".into(),
            rate: 0,
            producers: 2,
            replicas,
            warm_up: 0,
            seconds: 1,
            ..Workload::default()
        };
        let topic = compare::create_topic(broker, &workload, variant)?;
        let second = || compare::on_topic(broker, &topic, &workload, variant, round);
        let cold = second()?;
        let mut records = cold.1.records;
        while records * (workload.record_bytes as u64) < bytes {
            match second()?.1.records {
                0 => {
                    return Err("the broker has acknowledged nothing for a second while its caches were filled".into());
                }
                more => records += more,
            }
        }
        Command::new("sync").status()?;
        Ok((Self { topic, workload }, cold))
    }

    pub(crate) fn delete(self, broker: &Broker) -> Outcome<()> {
        (broker.protocol).delete_topic(&broker.address, &self.topic, &self.workload)
    }
}
