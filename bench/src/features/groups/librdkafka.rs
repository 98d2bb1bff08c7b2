//! librdkafka with its defaults. The crate rdkafka has no share consumer, so that one is called through
//! the C interface.

use std::{
    ffi::{CStr, c_char},
    mem, ptr, slice,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rdkafka::{
    ClientContext, TopicPartitionList, bindings as c,
    consumer::{BaseConsumer, Consumer as _, ConsumerContext, Rebalance},
    error::RDKafkaErrorCode,
    types::RDKafkaRespErr,
};

use super::{
    library::{Consumer, Subscription, Worker},
    owners::Owners,
};
use crate::{Outcome, features::client::PATIENCE, load::librdkafka::config};

/// Told of a member's rebalances, on the thread that polls.
struct Listener {
    owners: Arc<Owners>,
    number: usize,
    failure: OnceLock<String>,
}

impl Listener {
    fn rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) -> Outcome<()> {
        let numbers = |list: &TopicPartitionList| -> Vec<usize> {
            list.elements().iter().map(|p| p.partition() as usize).collect()
        };
        match rebalance {
            Rebalance::Assign(list) => self.owners.take(self.number, numbers(list)),
            Rebalance::Revoke(_) if consumer.assignment_lost() => Err("a member has lost its partitions".into()),
            Rebalance::Revoke(list) => {
                self.owners.release(self.number, numbers(list));
                Ok(())
            }
            Rebalance::Error(error) => Err(error.clone().into()),
        }
    }

    fn check(&self) -> Outcome<()> {
        self.failure.get().map_or(Ok(()), |text| Err(text.as_str().into()))
    }
}

impl ClientContext for Listener {}

impl ConsumerContext for Listener {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let Err(error) = Listener::rebalance(self, consumer, rebalance) {
            self.failure.get_or_init(|| error.to_string());
        }
    }
}

pub(super) struct LibrdkafkaMember(BaseConsumer<Listener>);

impl LibrdkafkaMember {
    pub(super) fn join(subscription: Subscription<'_>, owners: Arc<Owners>, number: usize) -> Outcome<Self> {
        let consumer: BaseConsumer<Listener> = config(subscription.address)
            .set("group.id", subscription.group)
            .set("group.protocol", "consumer")
            .create_with_context(Listener {
                owners,
                number,
                failure: OnceLock::new(),
            })?;
        consumer.subscribe(&[subscription.topic])?;
        Ok(Self(consumer))
    }
}

impl Consumer for LibrdkafkaMember {
    fn poll(&mut self, timeout: Duration) -> Outcome<()> {
        self.0.poll(timeout).transpose()?;
        self.0.context().check()
    }

    fn close(self: Box<Self>) -> Outcome<()> {
        let listener = Arc::clone(self.0.context());
        listener.owners.release_all(listener.number);
        // This revokes what is assigned meanwhile, and waits until the member has left.
        drop(self);
        listener.check()
    }
}

/// A share consumer in the default mode, in which a commit accepts the records of the last poll. The
/// handle is valid until the drop.
pub(super) struct ShareMember(*mut c::rd_kafka_share_t);

fn check_code(code: RDKafkaRespErr) -> Outcome<()> {
    match RDKafkaErrorCode::from(code) {
        RDKafkaErrorCode::NoError => Ok(()),
        error => Err(error.into()),
    }
}

/// # Safety
/// `error` is null, or an error that the caller owns. It is freed.
unsafe fn check(error: *mut c::rd_kafka_error_t) -> Outcome<()> {
    if error.is_null() {
        return Ok(());
    }
    // SAFETY: the error is valid, and its text is copied before it is freed.
    unsafe {
        let text = CStr::from_ptr(c::rd_kafka_error_string(error))
            .to_string_lossy()
            .into_owned();
        c::rd_kafka_error_destroy(error);
        Err(text.into())
    }
}

impl ShareMember {
    pub(super) fn join(subscription: Subscription<'_>, poll_records: u16) -> Outcome<Self> {
        let settings = config(subscription.address)
            .set("group.id", subscription.group)
            .set("max.poll.records", poll_records.to_string())
            .create_native_config()?;
        let mut text = [0_u8; 512];
        // SAFETY: the settings are valid, and the buffer has the stated length.
        let handle =
            unsafe { c::rd_kafka_share_consumer_new(settings.ptr(), text.as_mut_ptr().cast::<c_char>(), text.len()) };
        if handle.is_null() {
            return Err(CStr::from_bytes_until_nul(&text)?.to_string_lossy().into());
        }
        // A consumer that was created owns its settings.
        mem::forget(settings);
        let (member, mut topics) = (Self(handle), TopicPartitionList::new());
        topics.add_topic_unassigned(subscription.topic);
        // SAFETY: handle and list are valid, and the list is copied.
        check_code(unsafe { c::rd_kafka_share_subscribe(member.0, topics.ptr()) })?;
        Ok(member)
    }
}

impl Worker for ShareMember {
    fn acquire(&mut self, timeout: Duration, each: &mut dyn FnMut(i64, &[u8])) -> Outcome<()> {
        let (timeout_ms, mut messages) = (timeout.as_millis().try_into()?, ptr::null_mut());
        // SAFETY: the handle is valid, and the error is ours. There are no messages beside an error.
        unsafe { check(c::rd_kafka_share_poll(self.0, timeout_ms, &raw mut messages)) }?;
        if messages.is_null() {
            return Ok(());
        }
        // SAFETY: the list is ours. Its messages and their payloads are valid until it is freed.
        unsafe {
            let outcome = (0..c::rd_kafka_messages_count(messages)).try_for_each(|index| {
                let message = &*c::rd_kafka_messages_get(messages, index);
                check_code(message.err)?;
                match message.payload.is_null() {
                    true => each(message.offset, &[]),
                    false => each(
                        message.offset,
                        slice::from_raw_parts(message.payload.cast(), message.len),
                    ),
                }
                Ok(())
            });
            c::rd_kafka_messages_destroy(messages);
            outcome
        }
    }

    fn confirm(&mut self) -> Outcome<()> {
        let (timeout_ms, mut results) = (PATIENCE.as_millis().try_into()?, ptr::null_mut());
        // SAFETY: the handle is valid, and the error is ours.
        unsafe { check(c::rd_kafka_share_commit_sync(self.0, timeout_ms, &raw mut results)) }?;
        if results.is_null() {
            return Err("librdkafka had nothing to acknowledge".into());
        }
        // SAFETY: the list is ours and has `cnt` elements, which are read before it is freed.
        unsafe {
            let outcome = (0..(*results).cnt as usize).try_for_each(|n| check_code((*(*results).elems.add(n)).err));
            c::rd_kafka_topic_partition_list_destroy(results);
            outcome
        }
    }

    fn close(self: Box<Self>) -> Outcome<()> {
        // SAFETY: the handle is valid, and the error is ours.
        unsafe { check(c::rd_kafka_share_consumer_close(self.0)) }
    }
}

impl Drop for ShareMember {
    fn drop(&mut self) {
        // SAFETY: the handle is valid and not used again. Only use by another thread makes this fail.
        let _ = unsafe { check(c::rd_kafka_share_destroy(self.0)) };
    }
}
