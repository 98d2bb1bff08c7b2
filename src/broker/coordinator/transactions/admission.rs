//! Lets a transactional batch into a partition only if its marker will follow (KIP-890).
//!
//! A marker follows if the producer's transaction is already open in the partition. Otherwise the
//! leader asks the coordinator, whose response holds until a marker of the producer arrives here.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    rc::{Rc, Weak},
};

use bytes::Bytes;
use millrace_cluster::{
    metadata::record::{decode, encode},
    transaction::{
        Producer, TransactionError,
        calls::{Enlist, Enlisted},
    },
};
use millrace_engine::{
    LeaderEpoch, PartitionKey, ProducerEpoch, ProducerId,
    kafka_batch::{BatchInfo, Marker},
    sync::Budget,
};

use super::{Transactions, coordinating};
use crate::{
    error::BrokerError,
    partitions::{
        Append, Appended,
        append::{AppendRequest, AppendingClient, Origin},
    },
    replication::{
        Replication,
        calls::{self, Channel},
        services::{LinuxQuic, Platform},
    },
};

/// A producer that writes in a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The transactional id of its request.
    pub transactional_id: &'a str,
    /// Its producer id.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// The producer uses version 2 of the protocol, in which a write adds its partition to the
    /// transaction.
    pub enlists: bool,
}

/// The gates that writes hold at the moment, so no more than there are requests in flight.
#[derive(Default)]
pub(super) struct Gates(RefCell<HashMap<(PartitionKey, ProducerId), Weak<Gate>>>);

/// What the writes of one producer to one partition share.
struct Gate {
    gates: Rc<Gates>,
    place: (PartitionKey, ProducerId),
    /// Keeps batches in order while the first of them waits for the coordinator.
    turn: Rc<Budget>,
    /// How often the coordinator has refused a batch. Batches that waited behind a refused one fail
    /// at once, or each would hold its request's memory for another timeout.
    refusals: Cell<u64>,
    /// Markers of version 1 that have arrived. Each may have ended any transaction.
    markers: Cell<u64>,
    /// The highest epoch of the markers of version 2 that have arrived. Each has ended a
    /// transaction of a lower epoch.
    ended_below: Cell<ProducerEpoch>,
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.gates.0.borrow_mut().remove(&self.place);
    }
}

impl Gates {
    fn find(&self, place: (PartitionKey, ProducerId)) -> Option<Rc<Gate>> {
        self.0.borrow().get(&place)?.upgrade()
    }

    fn enter(self: &Rc<Self>, place: (PartitionKey, ProducerId)) -> Rc<Gate> {
        self.find(place).unwrap_or_else(|| {
            let gate = Rc::new(Gate {
                gates: Rc::clone(self),
                place,
                turn: Budget::new(1),
                refusals: Cell::new(0),
                markers: Cell::new(0),
                ended_below: Cell::new(0),
            });
            self.0.borrow_mut().insert(place, Rc::downgrade(&gate));
            gate
        })
    }

    /// Voids the admissions of the transaction that a marker ends. Call it before the append.
    pub(super) fn note_marker(&self, key: PartitionKey, marker: &Marker) {
        match self.find((key, marker.producer_id)) {
            Some(gate) if marker.bumps_epoch => gate.ended_below.update(|epoch| epoch.max(marker.producer_epoch)),
            Some(gate) => gate.markers.update(|markers| markers + 1),
            None => (),
        }
    }
}

/// The coordinator's confirmation that a partition is in a producer's open transaction.
pub struct Admission<P: Platform = LinuxQuic> {
    replication: Rc<Replication<P>>,
    gate: Rc<Gate>,
    producer_epoch: ProducerEpoch,
    /// The gate's count of markers, and the leader epoch, before the coordinator was asked.
    markers: u64,
    leader_epoch: LeaderEpoch,
}

impl<P: Platform> Admission<P> {
    /// Fails if the transaction may have ended. Nothing may be awaited between this and the append.
    ///
    /// # Errors
    /// [`TransactionError::Overtaken`], or [`BrokerError::NotLeader`]: another leader may have taken
    /// the marker.
    pub fn check(&self) -> Result<(), BrokerError> {
        let slot = (self.replication.slot(&self.gate.place.0)).ok_or(BrokerError::NotLeader)?;
        slot.check_leads(self.leader_epoch)?;
        if self.gate.markers.get() != self.markers || self.gate.ended_below.get() > self.producer_epoch {
            return Err(TransactionError::Overtaken.into());
        }
        Ok(())
    }
}

/// Serves a leader's call on the shard that coordinates the transactional id.
pub(super) async fn serve<P: Platform>(this: Option<Rc<Transactions<P>>>, call: Bytes) -> Bytes {
    let enlisted: Enlisted = match (this, decode::<Enlist>(&call)) {
        (Some(this), Ok(call)) => this.handle(&call.transactional_id, &call.request()).await.map(drop),
        _ => Err(TransactionError::NotCoordinator),
    };
    encode(&enlisted).into()
}

impl<P: Platform> Transactions<P> {
    /// Asks the coordinator whether a producer may write to a partition that this shard leads.
    ///
    /// # Errors
    /// [`BrokerError::Transaction`], or the partition is gone.
    pub async fn admit(&self, writer: &Writer<'_>, key: PartitionKey) -> Result<Admission<P>, BrokerError> {
        let gate = self.gates.enter((key, writer.producer_id));
        let (topic, leader_epoch) = {
            let view = self.replication.context.view();
            let found = view.image.find(&key.topic, key.partition);
            let (topic, partition) = found.ok_or(BrokerError::UnknownPartition)?;
            (topic.name.clone(), partition.leader_epoch)
        };
        let admission = Admission {
            replication: Rc::clone(&self.replication),
            markers: gate.markers.get(),
            gate,
            producer_epoch: writer.producer_epoch,
            leader_epoch,
        };
        let call = Enlist {
            transactional_id: writer.transactional_id.to_owned(),
            producer: Producer {
                id: writer.producer_id,
                epoch: writer.producer_epoch,
            },
            topic,
            topic_id: key.topic.into_bytes(),
            partition: key.partition,
            adds: writer.enlists,
        };
        self.ask(&call).await?;
        Ok(admission)
    }

    async fn ask(&self, call: &Enlist) -> Enlisted {
        let find = || coordinating(&self.replication.context.view().image, &call.transactional_id);
        let coordinator = match find() {
            Ok(coordinator) => coordinator,
            // Another node may have just created the topic.
            Err(_) if self.first_shard().catch_up().await => find().map_err(|error| match error {
                TransactionError::NotCoordinator => TransactionError::UnknownProducer,
                other => other,
            })?,
            Err(_) => return Err(TransactionError::Loading),
        };
        let response = calls::call(&self.replication, Channel::Enlist, coordinator, encode(call).into()).await;
        (response.ok().and_then(|bytes| decode(&bytes).ok())).unwrap_or(Err(TransactionError::NotCoordinator))
    }

    /// Appends a batch of a request that has a transactional id. `enlists` is as in [`Writer`].
    ///
    /// # Errors
    /// [`BrokerError::Transaction`], or why this node cannot append.
    pub async fn append(
        &self,
        client: &impl AppendingClient,
        (transactional_id, enlists): (&str, bool),
        append: Append,
    ) -> Result<Appended, BrokerError> {
        let replication = &self.replication;
        let mut infos = append.batches.iter().map(|(info, _)| *info);
        let Some(batch) = infos.find(BatchInfo::is_transactional) else {
            let request = AppendRequest::batches(append, Origin::Client).client(client);
            return request.submit(replication).await;
        };
        let key = append.key;
        let gate = self.gates.enter((key, batch.producer_id));
        let refusals = gate.refusals.get();
        let _turn = gate.turn.acquire(1).await;
        let slot = replication.slot(&key).ok_or(BrokerError::NotLeader)?;
        let is_open = || {
            let open = slot.partition.open_transaction(batch.producer_id);
            open.is_some_and(|open| open.producer_epoch == batch.producer_epoch)
        };
        let writer = Writer {
            transactional_id,
            producer_id: batch.producer_id,
            producer_epoch: batch.producer_epoch,
            enlists,
        };
        let appended = async {
            let admission = match is_open() {
                true => None,
                false if gate.refusals.get() != refusals => return Err(TransactionError::Concurrent.into()),
                false => Some((self.admit(&writer, key).await).inspect_err(|_| gate.refusals.update(|n| n + 1))?),
            };
            let check = || match &admission {
                Some(admission) => admission.check(),
                None => is_open().then_some(()).ok_or(TransactionError::Overtaken.into()),
            };
            let origin = if enlists { Origin::StrictClient } else { Origin::Client };
            let request = AppendRequest::batches(append, origin).client(client).only_if(check);
            request.submit(replication).await
        };
        appended.await.inspect_err(|error| {
            // The producer's next batch must not be mistaken for its first.
            if matches!(error, BrokerError::Transaction(error) if error.is_retriable()) {
                slot.refused(replication.context.monotonic_ms());
            }
        })
    }
}
