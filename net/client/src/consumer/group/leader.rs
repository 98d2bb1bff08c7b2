//! The work of a classic group's leader: it assigns the partitions, and watches the partition
//! counts.

use std::collections::{BTreeMap, BTreeSet};

use bytestring::ByteString;
use millrace_wire::kafka::messages::{JoinGroupResponse, sync_group::SyncGroupRequestAssignment};

use crate::{
    assignors::{self, Assignor, Subscription},
    consumer::reads::Reads,
    error::Error,
    network::Network,
};

pub(super) struct Leader {
    assignor: Assignor,
    /// The subscriptions, by a name that orders static members first and by their instance ids.
    /// That way they keep their ranges when they come back with other member ids, as with Java's
    /// assignor.
    subscriptions: BTreeMap<ByteString, Subscription>,
    member_ids: BTreeMap<ByteString, ByteString>,
    /// A static leader that comes back only watches, and the assignment stays (KIP-814).
    skips_assignment: bool,
    topics: BTreeSet<ByteString>,
    /// The partition counts that the assignment was based on.
    counts: BTreeMap<ByteString, i32>,
    /// The last metadata that was looked at, or that was too old to assign by.
    metadata_version: u64,
}

impl Leader {
    /// Reads the subscriptions, and asks for fresh metadata of their topics. An error is the reason
    /// why the response is invalid.
    pub(super) fn new(network: &mut Network, joined: JoinGroupResponse) -> Result<Self, &'static str> {
        let chosen = (Assignor::ALL.into_iter()).find(|a| joined.protocol_name.as_deref() == Some(a.name()));
        let (mut subscriptions, mut member_ids) = (BTreeMap::new(), BTreeMap::new());
        for member in joined.members {
            let name = ByteString::from(match &member.group_instance_id {
                Some(instance_id) => format!("0{instance_id}"),
                None => format!("1{}", member.member_id),
            });
            let subscription = assignors::read_subscription(member.metadata);
            subscriptions.insert(
                name.clone(),
                subscription.ok_or("a member's subscription cannot be read")?,
            );
            member_ids.insert(name, member.member_id);
        }
        let assignor = chosen.ok_or("the coordinator chose an assignor that was not offered")?;
        let topics: BTreeSet<_> = subscriptions.values().flat_map(|s| s.topics.iter().cloned()).collect();
        topics.iter().for_each(|topic| network.want_topic(topic));
        network.refresh_metadata();
        Ok(Self {
            assignor,
            subscriptions,
            member_ids,
            skips_assignment: joined.skip_assignment,
            topics,
            counts: BTreeMap::new(),
            metadata_version: network.metadata_version(),
        })
    }

    /// Every member's assignment; `None` until the metadata has arrived.
    pub(super) fn assign(&mut self, network: &mut Network) -> Result<Option<Vec<SyncGroupRequestAssignment>>, Error> {
        if network.metadata_version() == self.metadata_version {
            return Ok(None);
        }
        for topic in &self.topics {
            network.want_topic(topic);
            let count = match network.topic(topic) {
                None => return Ok(None),
                Some(Ok(found)) => found.partitions.len(),
                Some(Err(error)) if error.is_retriable() => 0,
                // A topic that may not be seen would look empty, and nobody would read it.
                Some(Err(error)) => return Err(error.clone()),
            };
            self.counts
                .insert(topic.clone(), i32::try_from(count).unwrap_or(i32::MAX));
        }
        if self.skips_assignment {
            return Ok(Some(Vec::new()));
        }
        let shares = self.assignor.assign(&self.subscriptions, &self.counts).into_iter();
        let shares = shares.map(|(name, partitions)| SyncGroupRequestAssignment {
            member_id: self.member_ids[&name].clone(),
            assignment: assignors::encode(&partitions),
        });
        Ok(Some(shares.collect()))
    }

    /// Whether new metadata has other partition counts than the assignment was based on.
    pub(super) fn is_outdated(&mut self, network: &mut Network) -> bool {
        if std::mem::replace(&mut self.metadata_version, network.metadata_version()) == self.metadata_version {
            return false;
        }
        self.counts.iter().any(|(topic, count)| match network.topic(topic) {
            Some(Ok(found)) => usize::try_from(*count) != Ok(found.partitions.len()),
            Some(Err(Error::UnknownTopic { .. })) => *count != 0,
            _ => false,
        })
    }

    /// Stops following the topics that only other members read.
    pub(super) fn resign(self, network: &mut Network, reads: &Reads) {
        for topic in self.topics.iter().filter(|topic| !reads.is_watched(topic)) {
            network.forget_topic(topic);
        }
    }
}
