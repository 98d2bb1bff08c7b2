//! Common code of the APIs of consumer groups and share groups: routing heartbeats to the
//! coordinator, and describing groups.

use std::{rc::Rc, sync::Arc};

use bytestring::ByteString;
use millrace_cluster::{
    group::{
        GroupError,
        assignors::Assignment,
        classic::Group,
        modern::{GroupType, Heartbeat, HeartbeatError, HeartbeatResponse, ModernGroup},
    },
    metadata::Image,
};
use millrace_net::kafka::errors::ResponseError;
use uuid::Uuid;

use super::repeats;
use crate::{
    kafka::{
        errors::{Failure, of_heartbeat},
        service::{Peer, Service},
    },
    node::services::NodePlatform,
};

/// Most bytes of subscribed topic names in one response. A copy of a short name takes many times
/// the memory that the coordinator accounts for it.
const SUBSCRIPTION_BYTES_MAX: usize = 64 << 20;
/// Round trips that must fit in librdkafka's heartbeat interval, which is also its timeout. The
/// rest is for jitter and the coordinator's flush.
const ROUND_TRIPS_PER_INTERVAL: u32 = 3;

/// Adds the client's id and host to a heartbeat, and sends it to the coordinator.
pub(in crate::kafka) async fn heartbeat(
    service: &Rc<Service<impl NodePlatform>>,
    peer: &Peer,
    client_id: Option<ByteString>,
    mut heartbeat: Heartbeat,
) -> Result<HeartbeatResponse, Failure> {
    heartbeat.client_id = client_id.map(String::from).unwrap_or_default();
    heartbeat.client_host = format!("/{}", peer.address.ip());
    let user = peer.access.principal();
    let may_describe = peer.access.may_describe_topics(&service.clients.authorizer);
    let interval_min_ms = interval_min_ms(service, peer, &heartbeat);
    let joins = heartbeat.member_epoch == 0;
    let hangup = Arc::clone(&peer.hangup);
    let result = service.router.call(service, 0, move |service| async move {
        let (groups, replication) = (&service.node.coordinator().groups, &service.replication);
        if joins {
            groups.hold_join(replication, &heartbeat.group, &hangup).await?;
        }
        groups
            .member_heartbeat(replication, &user, &may_describe, heartbeat)
            .await
    });
    let result = result.await.map_err(Failure::coordinator_stopping)?;
    let mut response = result.map_err(|error| match error {
        // A join creates its group, unless the id has a kind that `HeartbeatError` cannot name.
        HeartbeatError::Group(GroupError::GroupNotFound) if joins => Failure::new(
            ResponseError::GroupIdNotFound,
            "the group is a streams group: use another group.id",
        ),
        error => of_heartbeat(error),
    })?;
    // A member that has left is told 0.
    if response.interval_ms > 0 {
        response.interval_ms = response.interval_ms.max(interval_min_ms);
    }
    Ok(response)
}

/// The shortest heartbeat interval that a member's link allows, up to the configured one.
fn interval_min_ms(service: &Service<impl NodePlatform>, peer: &Peer, heartbeat: &Heartbeat) -> i32 {
    let Some(round_trip) = service.connections.round_trips.borrow().get(&peer.address).copied() else {
        return 0;
    };
    let settings = service.context.group_settings(&heartbeat.group);
    let configured_ms = match heartbeat.is_share {
        true => settings.share.heartbeat_interval_ms,
        false => settings.consumer.heartbeat_interval_ms,
    };
    let needed = round_trip * ROUND_TRIPS_PER_INTERVAL;
    i32::try_from(needed.as_millis()).map_or(configured_ms, |ms| ms.min(configured_ms))
}

/// Copies topic names: a member must not keep its whole request in memory.
pub(in crate::kafka) fn copied(names: Option<Vec<ByteString>>) -> Option<Vec<String>> {
    names.map(|names| names.into_iter().map(String::from).collect())
}

/// Applies `describe` to each group in `ids`, once for each distinct id. A group of another type
/// gets an error.
pub(in crate::kafka) async fn describe<T: Send + 'static>(
    service: &Rc<Service<impl NodePlatform>>,
    of_type: GroupType,
    mut ids: Vec<ByteString>,
    describe: fn(&Group, &ModernGroup, &Image) -> T,
) -> impl Iterator<Item = (ByteString, Result<T, Failure>)> {
    repeats::leave_out(&mut ids, Clone::clone);
    let asked = ids.clone();
    let found = service.router.call(service, 0, move |service| async move {
        let (groups, replication) = (&service.node.coordinator().groups, &service.replication);
        let (mut found, mut bytes_left) = (Vec::with_capacity(asked.len()), SUBSCRIPTION_BYTES_MAX);
        for id in asked {
            let look = |group: &Group, modern: &ModernGroup| {
                bytes_left = without_subscriptions(bytes_left, modern).ok_or_else(too_large)?;
                Ok(describe(group, modern, &service.context.view().image))
            };
            let read = groups.read_modern(replication, &id, of_type, look).await;
            found.push(read.unwrap_or_else(|error| Err(refusal(error, &id, of_type))));
        }
        found
    });
    let mut found = found.await.unwrap_or_default().into_iter();
    let unavailable = || Err(Failure::coordinator_not_available());
    (ids.into_iter()).map(move |id| (id, found.next().unwrap_or_else(unavailable)))
}

/// Subtracts the size of a copy of each member's subscription from `bytes`. `None` if they do not
/// fit.
fn without_subscriptions(bytes: usize, group: &ModernGroup) -> Option<usize> {
    let mut names = group.members().flat_map(|member| member.profile.topics.iter());
    names.try_fold(bytes, |left, name| {
        left.checked_sub(size_of::<ByteString>() + name.len())
    })
}

fn too_large() -> Failure {
    let message = "the subscriptions of the members take more than 64 MiB: describe fewer groups at once, or \
                   subscribe with a regular expression";
    Failure::new(ResponseError::PolicyViolation, message)
}

pub(in crate::kafka) fn refusal(error: GroupError, id: &str, kind: GroupType) -> Failure {
    match error {
        GroupError::GroupNotFound => Failure::new(
            ResponseError::GroupIdNotFound,
            format!("Group {id} not found, or not a {} group.", kind.name()),
        ),
        error => error.into(),
    }
}

/// Calls `make` with the id, name and partitions of each topic in an assignment. Deleted topics are
/// skipped.
pub(in crate::kafka) fn named<T>(
    image: &Image,
    assignment: &Assignment,
    make: impl Fn(Uuid, ByteString, Vec<i32>) -> T,
) -> Vec<T> {
    let with_name = |(id, partitions): (&Uuid, &Vec<i32>)| {
        let name = image.topic_by_id(id)?.name.as_str();
        Some(make(*id, name.into(), partitions.clone()))
    };
    assignment.iter().filter_map(with_name).collect()
}
