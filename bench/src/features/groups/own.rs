//! `millrace-client` with its defaults, except that it uses TCP with every broker.

use std::{sync::Arc, time::Duration};

use millrace_client::{
    Config, ConsumerConfig, ShareConfig, ShareConsumer, Transport,
    consumer::{Event, GroupProtocol, TopicPartition},
    share::Lease,
};

use super::{
    library::{Consumer, Subscription, Worker},
    owners::Owners,
};
use crate::{Outcome, features::client::PATIENCE};

fn config(address: &str) -> Config {
    Config::new(address).transport(Transport::Tcp)
}

pub(super) struct OwnMember {
    consumer: millrace_client::Consumer,
    owners: Arc<Owners>,
    number: usize,
}

impl OwnMember {
    pub(super) fn join(subscription: Subscription<'_>, owners: Arc<Owners>, number: usize) -> Outcome<Self> {
        let settings = (ConsumerConfig::new().group(subscription.group)).protocol(GroupProtocol::Consumer);
        let mut consumer = millrace_client::Consumer::new(&config(subscription.address), settings)?;
        consumer.subscribe([subscription.topic])?;
        Ok(Self {
            consumer,
            owners,
            number,
        })
    }
}

impl Consumer for OwnMember {
    fn poll(&mut self, timeout: Duration) -> Outcome<()> {
        let numbers = |partitions: Vec<TopicPartition>| partitions.into_iter().map(|p| p.partition as usize);
        match self.consumer.poll(timeout)? {
            Some(Event::Assigned(partitions)) => self.owners.take(self.number, numbers(partitions))?,
            Some(Event::Revoked(partitions)) => self.owners.release(self.number, numbers(partitions)),
            Some(Event::Lost(_)) => return Err("a member has lost its partitions".into()),
            _ => {}
        }
        Ok(())
    }

    fn close(self: Box<Self>) -> Outcome<()> {
        self.owners.release_all(self.number);
        Ok(self.consumer.close(PATIENCE)?)
    }
}

pub(super) struct ShareMember {
    consumer: ShareConsumer,
    leases: Vec<Lease>,
}

impl ShareMember {
    pub(super) fn join(subscription: Subscription<'_>, poll_records: u16) -> Outcome<Self> {
        let settings = ShareConfig::new(subscription.group).max_records(poll_records.into());
        let mut consumer = ShareConsumer::new(&config(subscription.address), settings)?;
        consumer.subscribe([subscription.topic])?;
        Ok(Self {
            consumer,
            leases: Vec::new(),
        })
    }
}

impl Worker for ShareMember {
    fn acquire(&mut self, timeout: Duration, each: &mut dyn FnMut(i64, &[u8])) -> Outcome<()> {
        let Some(mut batch) = self.consumer.recv_batch(timeout)? else {
            return Ok(());
        };
        while let Some((record, lease)) = batch.next_record().transpose()? {
            each(record.offset(), record.value_bytes().unwrap_or_default());
            self.leases.push(lease);
        }
        Ok(())
    }

    fn confirm(&mut self) -> Outcome<()> {
        self.leases.drain(..).for_each(Lease::accept);
        Ok(self.consumer.flush()?)
    }

    fn close(self: Box<Self>) -> Outcome<()> {
        Ok(self.consumer.close(PATIENCE)?)
    }
}
