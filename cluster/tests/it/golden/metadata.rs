//! Every metadata record, with every variant of the enums in it.

use millrace_cluster::{
    access::{
        acl::{Acl, Operation, PatternType, Permission, ResourceType},
        quota::{QuotaEntity, QuotaKey, QuotaName},
        scram::{ScramCredential, ScramMechanism},
    },
    metadata::{
        Address, ClientListener, ConfigResource, Member, MetadataRecord, NodeId, PartitionImage, Proposal,
        Registration, Snapshot,
        record::{decode, encode},
    },
};
use millrace_engine::LeaderEpoch;

use super::check;

const TOPIC: [u8; 16] = *b"id of this topic";

fn address(host: &str, port: u16) -> Address {
    let host = host.into();
    Address { host, port }
}

fn acl() -> Acl {
    Acl {
        resource: ResourceType::Group,
        pattern: PatternType::Prefixed,
        name: "billing-".into(),
        principal: "User:CN=alice,O=Example".into(),
        host: "192.0.2.7".into(),
        operation: Operation::Delete,
        permission: Permission::Allow,
    }
}

fn of_topics() -> Vec<(&'static str, MetadataRecord)> {
    let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
    let partition = |leader| MetadataRecord::Partition {
        topic: TOPIC,
        partition: 7,
        state: PartitionImage {
            replicas: nodes(&[1, 2, 3, 4, 5]),
            isr: nodes(&[2, 1]),
            elr: nodes(&[3]),
            adding: nodes(&[4]),
            removing: nodes(&[5]),
            leader,
            leader_epoch: LeaderEpoch(11),
            partition_epoch: 13,
        },
    };
    let config = |resource, value: Option<&str>| MetadataRecord::Config {
        resource,
        name: "retention.ms".into(),
        value: value.map(Into::into),
    };
    let topic = |name: &str| MetadataRecord::Topic {
        id: TOPIC,
        name: name.into(),
    };
    vec![
        // rkyv stores strings of up to 8 bytes in place.
        ("topic with a short name", topic("orders")),
        ("topic", topic("orders-of-the-day")),
        ("partition", partition(Some(NodeId(2)))),
        ("partition without a leader", partition(None)),
        ("remove topic", MetadataRecord::RemoveTopic { id: TOPIC }),
        (
            "topic config",
            config(ConfigResource::Topic("orders".into()), Some("-1")),
        ),
        (
            "broker config",
            config(ConfigResource::Broker(Some(NodeId(3))), Some("86400000000")),
        ),
        ("remove default config", config(ConfigResource::Broker(None), None)),
        ("producer ids", MetadataRecord::ProducerIds { next: 1 << 40 }),
    ]
}

fn of_nodes() -> Vec<(&'static str, MetadataRecord)> {
    let node = NodeId(3);
    let broker = |rack: Option<&str>| {
        MetadataRecord::Broker(Registration {
            node,
            incarnation: *b"id of this start",
            directory: *b"id of the folder",
            clients: vec![address("broker-3.example", 9092), address("::1", 9093)],
            peers: vec![address("192.0.2.3", 9192)],
            rack: rack.map(Into::into),
            min_insync: 2,
            start: 17,
            levels: (1, 2),
        })
    };
    let member = Member {
        node,
        directory: *b"id of the folder",
        generation: 4,
        address: "192.0.2.3:9192".into(),
        voter: true,
    };
    let listeners = vec![ClientListener {
        name: "EXTERNAL_TLS".into(),
        addresses: vec![address("kafka.example", 9094)],
    }];
    let id = "MkU3OEVBNTcwNTJENDM2Qk".into();
    vec![
        ("cluster", MetadataRecord::Cluster { id }),
        ("broker", broker(Some("rack-c"))),
        ("broker without a rack", broker(None)),
        ("remove broker", MetadataRecord::RemoveBroker { node }),
        ("member", MetadataRecord::Member(member)),
        ("remove member", MetadataRecord::RemoveMember { node }),
        ("feature level", MetadataRecord::FeatureLevel { level: 2 }),
        ("fence", MetadataRecord::Fence { node }),
        ("snapshot", MetadataRecord::Snapshot),
        ("listeners", MetadataRecord::Listeners { node, listeners }),
    ]
}

fn of_access() -> Vec<(&'static str, MetadataRecord)> {
    let credential = |mechanism, credential| MetadataRecord::Credential {
        user: "alice".into(),
        mechanism,
        credential,
    };
    let keys = ScramCredential {
        salt: vec![1; 5],
        iterations: 8192,
        stored_key: vec![2; 32],
        server_key: vec![3; 32],
    };
    let client = QuotaEntity {
        user: Some(QuotaName::Is("alice".into())),
        client_id: Some(QuotaName::Default),
        ip: None,
    };
    let ip = QuotaEntity {
        ip: Some(QuotaName::Is("192.0.2.7".into())),
        ..QuotaEntity::default()
    };
    let quota = |entity: &QuotaEntity, key, limit| MetadataRecord::Quota {
        entity: entity.clone(),
        key,
        limit,
    };
    vec![
        ("acl", MetadataRecord::Acl(acl())),
        ("remove acl", MetadataRecord::RemoveAcl(acl())),
        ("credential", credential(ScramMechanism::Sha256, Some(keys))),
        ("remove credential", credential(ScramMechanism::Sha512, None)),
        (
            "produce quota",
            quota(&client, QuotaKey::ProducerByteRate, Some(1 << 33)),
        ),
        ("remove consume quota", quota(&client, QuotaKey::ConsumerByteRate, None)),
        ("request quota", quota(&client, QuotaKey::RequestPercentage, Some(50))),
        (
            "mutation quota",
            quota(&client, QuotaKey::ControllerMutationRate, Some(5)),
        ),
        (
            "connection quota",
            quota(&ip, QuotaKey::ConnectionCreationRate, Some(9)),
        ),
        ("decoy secret", MetadataRecord::DecoySecret { secret: [9; 32] }),
    ]
}

fn all() -> Vec<(&'static str, MetadataRecord)> {
    [of_topics(), of_nodes(), of_access()].concat()
}

#[test]
fn records_1() {
    check("metadata-records-1", &all(), encode, decode);
}

#[test]
fn group_settings_6() {
    let setting = |value: Option<&str>| MetadataRecord::Config {
        resource: ConfigResource::Group("a group with a long id".into()),
        name: "consumer.session.timeout.ms".into(),
        value: value.map(Into::into),
    };
    let records = [("set", setting(Some("50000"))), ("remove", setting(None))];
    check("group-settings-6", &records, encode, decode);
}

/// An archive has a variant's position, not its code in Kafka's protocol.
#[test]
fn acls_1() {
    let resources = (2..=7).filter_map(ResourceType::from_code);
    let patterns = (3..=4).filter_map(PatternType::from_code);
    let operations = (2..=15).filter_map(Operation::from_code);
    let permissions = (2..=3).filter_map(Permission::from_code);
    let mut acls = Vec::new();
    acls.extend(resources.map(|resource| (resource.name(), Acl { resource, ..acl() })));
    acls.extend(patterns.map(|pattern| (pattern.name(), Acl { pattern, ..acl() })));
    acls.extend(operations.map(|operation| (operation.name(), Acl { operation, ..acl() })));
    acls.extend(permissions.map(|permission| (permission.name(), Acl { permission, ..acl() })));
    check("acls-1", &acls, encode, decode);
}

#[test]
fn proposal_and_snapshot_1() {
    let records: Vec<_> = all().into_iter().map(|(_, record)| record).collect();
    let proposal = Proposal {
        base: 41,
        by: NodeId(2),
        id: 0x0123_4567_89ab_cdef,
        records: records.clone(),
    };
    check("proposal-1", &[("proposal", proposal)], encode, decode);
    let snapshot = Snapshot { version: 42, records };
    check("metadata-snapshot-1", &[("snapshot", snapshot)], encode, decode);
}
