//! Clients of both clusters, beside those of other histories.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use bytes::Bytes;
use millrace_engine::{
    Offset, PartitionKey,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{errors::ResponseError, messages::list_offsets::*};

use super::sites::{Named, key_in};
use crate::{
    node::TOPIC_NAME,
    requests::{self, OFFSET_COMMIT, OFFSET_FETCH, PRODUCE},
    wire::{To, Wire},
};

/// The group that follows [`FOLLOWED`] at the source.
pub(super) const READERS: &str = "readers";
pub(super) const FOLLOWED: Named = (TOPIC_NAME, 1);
/// The partition whose records are deleted in large steps, also amid transactions.
pub(super) const TRIMMED: Named = (TOPIC_NAME, 2);
/// The values of [`write`] begin here, above those of all other clients.
const FIRST_VALUE: u64 = 1 << 40;

/// What the clients know.
#[derive(Default)]
pub(super) struct Ledger {
    /// No command has asked for the copies to be writable.
    pub(super) is_read_only: Cell<bool>,
    /// The clients of the copy end.
    pub(super) is_over: Cell<bool>,
    /// The records that the copy's cluster has acknowledged.
    pub(super) written: RefCell<BTreeMap<(Named, Offset), u64>>,
    /// The latest offset of [`READERS`] that the source has acknowledged.
    pub(super) committed: Cell<Option<Offset>>,
    /// The highest log start offset of [`TRIMMED`] that was asked for.
    pub(super) trimmed_to: Cell<Offset>,
}

/// Writes a record once. Returns its offset and its value, which no other record has.
pub(super) async fn write(wire: &Wire, key: PartitionKey) -> Option<Result<(Offset, u64), ResponseError>> {
    let value = FIRST_VALUE + wire.below(1 << 60);
    let number = Bytes::copy_from_slice(&value.to_le_bytes());
    let record = NewRecord {
        key: Some(number.clone()),
        value: Some(number.repeat(40).into()),
        timestamp: wire.now(),
    };
    let request = requests::produce([(key, kafka_batch::build(&[record], (-1, -1, -1)))], 400);
    let response = wire.request(To::Leader(key), PRODUCE, &request).await?;
    Some(requests::produced(&response, key).map(|offset| (offset, value)))
}

/// The high watermark, as soon as a leader tells it.
pub(super) async fn high_watermark(wire: &Wire, named: Named) -> Offset {
    let partitions = vec![ListOffsetsPartition {
        partition_index: named.1 as i32,
        current_leader_epoch: -1,
        timestamp: -1,
    }];
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: named.0.into(),
            partitions,
        }],
        ..Default::default()
    };
    loop {
        if let Some(key) = key_in(&wire.cluster, named)
            && let Some(response) = wire.request(To::Leader(key), 7, &request).await
            && let [
                ListOffsetsPartitionResponse {
                    error_code: 0, offset, ..
                },
            ] = response.topics[0].partitions[..]
        {
            return Offset(offset);
        }
        wire.sleep(10).await;
    }
}

/// Commits an offset once. Without a response it takes no effect later.
pub(super) async fn commit(wire: &Wire, group: &str, named: Named, offset: Offset) -> Option<()> {
    let key = key_in(&wire.cluster, named)?;
    let request = requests::commit(group, &[(key, offset.0, String::new())]);
    let response = wire.exchange(wire.any_node(), OFFSET_COMMIT, &request).await?;
    requests::is_committed(&response, key).then_some(())
}

/// A group's offset, or -1, as soon as a node tells it.
pub(super) async fn committed(wire: &Wire, group: &str, (topic, partition): Named) -> Offset {
    let request = requests::fetch_offsets(group, &[topic], partition);
    loop {
        let response = wire.request(To::Node(wire.any_node()), OFFSET_FETCH, &request).await;
        if let Some(found) = response.as_ref().and_then(|found| requests::offset_of(found, topic)) {
            return Offset(found.committed_offset);
        }
        wire.sleep(10).await;
    }
}

/// At the source: commits the end of [`FOLLOWED`] again and again.
pub(super) async fn follow(wire: Rc<Wire>, ledger: Rc<Ledger>) {
    while !wire.is_closing.get() {
        let end = high_watermark(&wire, FOLLOWED).await;
        if commit(&wire, READERS, FOLLOWED, end).await.is_some() {
            ledger.committed.set(Some(end));
        }
        wire.sleep(wire.below(60)).await;
    }
}

/// At the source: deletes some or all records of [`TRIMMED`] now and then.
pub(super) async fn trim(wire: Rc<Wire>, ledger: Rc<Ledger>) {
    let key = key_in(&wire.cluster, TRIMMED).expect("the source has it");
    while !wire.is_closing.get() {
        let to = high_watermark(&wire, TRIMMED).await - (wire.below(2) * wire.below(30)) as i64;
        if to > ledger.trimmed_to.get() {
            ledger.trimmed_to.set(to);
            requests::delete_records(&wire, To::Leader(key), TRIMMED, to).await;
        }
        wire.sleep(wire.below(1_500)).await;
    }
}

/// At the source: writes to a partition all the time.
pub(super) async fn fill(wire: Rc<Wire>, key: PartitionKey) {
    while !wire.is_closing.get() {
        write(&wire, key).await;
        wire.sleep(wire.below(30)).await;
    }
}

/// At the copy: tries to write records.
pub(super) async fn intrude(wire: Rc<Wire>, ledger: Rc<Ledger>, partitions: Vec<Named>) {
    while !ledger.is_over.get() {
        wire.sleep(1 + wire.below(20)).await;
        let named = partitions[wire.below(partitions.len() as u64) as usize];
        let Some(key) = key_in(&wire.cluster, named) else {
            continue;
        };
        match write(&wire, key).await {
            Some(Ok((offset, _))) if ledger.is_read_only.get() => {
                (wire.cluster).violate(format!("a client has written record {offset} to the copy of {named:?}"));
            }
            Some(Ok((offset, value))) => _ = ledger.written.borrow_mut().insert((named, offset), value),
            Some(Err(ResponseError::PolicyViolation)) => wire.cluster.count("writes to copies refused"),
            _ => {}
        }
    }
}

/// At the copy: checks that these groups have no offset beyond the end of their partitions.
pub(super) async fn watch_offsets(wire: Rc<Wire>, ledger: Rc<Ledger>, groups: Vec<(String, Named)>) {
    while !ledger.is_over.get() {
        wire.sleep(wire.below(40)).await;
        let (group, named) = &groups[wire.below(groups.len() as u64) as usize];
        let (key, offset) = (key_in(&wire.cluster, *named), committed(&wire, group, *named).await);
        if offset < Offset(0) {
            continue;
        }
        match high_watermark(&wire, *named).await {
            // A resync has replaced the topic.
            _ if key != key_in(&wire.cluster, *named) => {}
            end if end < offset => (wire.cluster).violate(format!(
                "group {group} has offset {offset}, beyond the end {end} of the copy of {named:?}"
            )),
            _ => wire.cluster.count("copied offsets read"),
        }
    }
}
