//! Heartbeats of consumer groups and share groups, without Kafka's encoding.

use std::{collections::BTreeSet, sync::Arc};

use millrace_cluster::group::{
    assignors::Assignment,
    modern::{Heartbeat, HeartbeatResult, MayDescribe},
};
use millrace_engine::PartitionKey;

use crate::{
    cluster::Member,
    wire::{PATIENCE_MS, To, Wire},
};

/// `None` if no response has come in time.
pub(crate) async fn send(wire: &Wire, to: To, request: Heartbeat) -> Option<HeartbeatResult> {
    let handle = move |member: Member| {
        let request = request.clone();
        async move {
            let (coordinator, user) = (member.coordinator(), "User:ANONYMOUS".into());
            let sees_all: MayDescribe = Arc::new(|_, _| true);
            (coordinator.groups)
                .member_heartbeat(&member.replication, &user, &sees_all, request)
                .await
        }
    };
    wire.ask_once(to, PATIENCE_MS, handle).await
}

pub(crate) fn keys_of(assignment: &Assignment) -> BTreeSet<PartitionKey> {
    let keys = assignment.iter().flat_map(|(&topic, partitions)| {
        partitions.iter().map(move |&index| PartitionKey {
            topic,
            partition: index as u32,
        })
    });
    keys.collect()
}

pub(crate) fn assignment_of(keys: &BTreeSet<PartitionKey>) -> Assignment {
    let mut assignment = Assignment::new();
    for key in keys {
        assignment.entry(key.topic).or_default().push(key.partition as i32);
    }
    assignment
}
