//! The table of rows: their stored form, their checks, and their removal.

use millrace_cluster::{
    access::acl::{Acl, Operation, PatternType, Permission, ResourceType},
    access::quota::{QuotaEntity, QuotaName},
    controller::{ControllerError, size},
    cores::pins::{self, Reserved},
    metadata::{
        ConfigResource, Image, MetadataRecord, NodeId, PartitionImage,
        delegation_token::DelegationToken,
        link::{Link, Phase, Spec},
        load::NodeLoad,
        points::{DeletedTopic, Loan, PointId, StoredPoint, Tail},
        restore::Access,
        rows::{self, Owned, True},
        rules::{Durability, Rule},
        tier::{Catalog, Role},
    },
};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use uuid::Uuid;

const ID: Uuid = Uuid::from_u128(7);

/// The record of `RESOURCE NAME VALUE`, where `ID` stands for the topic's id.
fn stored(line: &str) -> MetadataRecord {
    let line = line.replace("ID", &ID.to_string());
    let [resource, name, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
        panic!("{line}");
    };
    MetadataRecord::Config {
        resource: ConfigResource::Topic(resource.into()),
        name: name.into(),
        value: Some(value.into()),
    }
}

fn with_topic(lines: &[&str]) -> Image {
    let (id, name) = (ID.into_bytes(), "orders".into());
    let partition = MetadataRecord::Partition {
        topic: id,
        partition: 0,
        state: PartitionImage::new(vec![NodeId(1)]),
    };
    let records = Vec::from_iter(lines.iter().copied().map(stored));
    rows::check(&records).expect("they parse");
    (Image::default().apply(&[MetadataRecord::Topic { id, name }, partition])).apply(&records)
}

fn entries(image: &Image) -> Vec<MetadataRecord> {
    let is_entry = |record: &MetadataRecord| matches!(record, MetadataRecord::Config { .. });
    image.snapshot().into_iter().filter(is_entry).collect()
}

#[test]
fn rows_keep_the_text_of_the_releases() {
    use millrace_cluster::metadata::link::{Holes, Missing};
    let holes = Holes {
        offsets: 3,
        from: 5,
        until: 9,
    };
    let acl = Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Prefixed,
        name: "o\"".into(),
        principal: "User:ann".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Deny,
    };
    let text = |text: &str| text.to_owned();
    let owned = r#"mirrors/acls/dr [[2,4,3,2],"o\"","User:ann","*"] owned"#;
    for (record, line) in [
        (rows::OWNED_ACL.of("dr").at(acl.clone()).set(Owned), owned),
        (rows::SAFE_DEFAULTS.set(true), "cluster/defaults safe true"),
        (rows::CHOSEN_VOTE.at(NodeId(4)).set(false), "cluster/votes 4 false"),
        (
            rows::LOAD.at(NodeId(4)).set(NodeLoad::new(37, 1_000)),
            "cluster/load 4 37 1000",
        ),
        (
            rows::REQUEST_TIME
                .at(QuotaEntity {
                    user: Some(QuotaName::Is("a".into())),
                    client_id: Some(QuotaName::Default),
                    ip: None,
                })
                .set(5_000),
            r#"cluster/request.time {"user":{"Is":"a"},"client_id":"Default","ip":null} 5000"#,
        ),
        (rows::CROWDED.at(NodeId(4)).set(True), "cluster/crowded 4 true"),
        (
            rows::FIRST_EPOCH.of(ID).set(LeaderEpoch(7)),
            "groups/topics/ID first.epoch 7",
        ),
        (
            rows::RULE.at("fraud.").set(Rule {
                max_partitions: Some(100),
                min_replicas: None,
                min_durability: Some(Durability::Written),
                max_bytes: Some(4096),
            }),
            r#"cluster/rules fraud. {"max_partitions":100,"min_replicas":null,"min_durability":"written","max_bytes":4096}"#,
        ),
        (rows::USED_NAME.at(7_u32).set(True), "groups/used.names 7 true"),
        (rows::ADDED.at(ID).set(vec![1, 3]), "groups/added ID [1,3]"),
        (rows::CLOSED.of(ID).set(True), "tiering/topics/ID closed true"),
        (
            rows::DELETED_TOPIC.at(ID).set(DeletedTopic {
                name: text("t"),
                point: PointId { version: 1, time_ms: 2 },
                partitions: 3,
                offsets: 4,
            }),
            r#"tiering/deleted ID {"name":"t","point":{"version":1,"time_ms":2},"partitions":3,"offsets":4}"#,
        ),
        (
            rows::PURGED.of(ID).at(0_u32).set(vec![(1, 50)]),
            "history/ID purged/0 [[1,50]]",
        ),
        (
            rows::CONFIRMED
                .of(PartitionKey {
                    topic: ID,
                    partition: 0,
                })
                .at(LeaderEpoch(3))
                .set(vec![(1, 50), (2, 70)]),
            "history/ID/0 confirmed/3 [[1,50],[2,70]]",
        ),
        (
            rows::ADOPTED_ACL.of("dr").at(acl.clone()).set(false),
            r#"mirrors/adopted/dr [[2,4,3,2],"o\"","User:ann","*"] false"#,
        ),
        (
            rows::MOVED_RIGHT.of(ID).at(acl.clone()).set(True),
            r#"mirrored/ID right/[[2,4,3,2],"o\"","User:ann","*"] true"#,
        ),
        (rows::SOURCE_ID.of(ID).set(ID), "mirrored/ID source.id ID"),
        (rows::RESTORED_MS.of(ID).set(7), "tiering/topics/ID restored.ms 7"),
        (
            rows::SOURCE_STARTS.of("dr").at("orders/7").set(vec![5, 0]),
            "mirrors/starts/dr orders/7 [5,0]",
        ),
        (
            rows::MIRRORED_GROUP.of("dr").at("workers").set(text("a.b c.d")),
            "mirrors/groups/dr workers a.b c.d",
        ),
        (
            rows::MISSING.of(ID).set(Missing {
                starts: Some(vec![5]),
                ..Missing::default()
            }),
            r#"mirrored/ID missing {"deleted":{},"skipped":{},"unreached":{},"found_empty":[],"starts":[5]}"#,
        ),
        (rows::CURRENT_MS.of(ID).set(-5), "mirrored/ID current.ms -5"),
        (
            rows::SWITCH_OFFSETS.of(ID).set(vec![5, 0]),
            "mirrored/ID switch.offsets [5,0]",
        ),
        (
            rows::OWN_ABORTS.of(ID).at(1_u32).set(vec![(5_u64, 7_u64), (9, 10)]),
            "mirrored/ID own.aborts/1 5-7 9-10",
        ),
        (
            rows::MISSING.of(ID).set(Missing {
                deleted: [(1, holes)].into(),
                found_empty: [2].into(),
                ..Missing::default()
            }),
            r#"mirrored/ID missing {"deleted":{"1":{"offsets":3,"from":5,"until":9}},"skipped":{},"unreached":{},"found_empty":[2]}"#,
        ),
        (
            rows::FAILED.of(ID).at(1_u32).set(text("a b")),
            "mirrored/ID failed/1 a b",
        ),
        (rows::REVERSED_MS.of(ID).set(5), "mirrored/ID reversed.ms 5"),
        (
            rows::REVERSED_ENDS.of(ID).set(vec![(3, 5), (1, 0)]),
            "mirrored/ID reversed.ends [[3,5],[1,0]]",
        ),
        (
            (rows::MOVED.of("dr").at("orders")).set(millrace_cluster::metadata::link::Moved {
                id: 7,
                source_id: u128::MAX,
                switch_offsets: vec![5, 0],
                moved_ms: 9,
            }),
            r#"mirrors/moved/dr orders {"id":7,"source_id":340282366920938463463374607431768211455,"switch_offsets":[5,0],"moved_ms":9}"#,
        ),
        (
            rows::LINK.at("dr").set(Link {
                peer_version: Some(9),
                ..Link::new(Spec::default(), text("c1"), Phase::Frozen)
            }),
            concat!(
                r#"mirrors/links dr {"spec":{"brokers":"","client_file":null,"topics":[],"patterns":[],"is_all":false,"#,
                r#""excluded":[],"groups":[],"skips_acls":false,"since_ms":null,"keep_ms":null,"bytes_per_second":null},"#,
                r#""cluster_id":"c1","phase":"frozen","may_have_frozen":false,"peer_version":9}"#
            ),
        ),
        (rows::CLAIM.set(text("c1")), "tiering/store claim c1"),
        (
            rows::FOUND_CLAIM.at(NodeId(2)).set(text("c1")),
            "tiering/store sees.2 c1",
        ),
        (
            rows::ANNOUNCED.at("c1").set(vec![(7, 10), (9, 20)]),
            "tiering/store announced.c1 7-10 9-20",
        ),
        (rows::ACCESS.set(Access::ByAcl), "tiering/store access by.acl"),
        (
            rows::STATIC_DEFAULT.at("retention.ms").set(text("5")),
            "tiering/store log.retention.ms 5",
        ),
        (
            rows::ANCESTORS.set(vec![text("a"), text("b")]),
            "tiering/store ancestors a,b",
        ),
        (rows::OWNS_ANCESTORS.set(True), "tiering/store owns.ancestors true"),
        (rows::RESTORING.set(True), "tiering/store restoring true"),
    ] {
        assert_eq!(record, stored(line));
        assert_eq!(entries(&with_topic(&[line])), [record]);
    }
    assert_eq!(with_topic(&[owned]).row_keys(&rows::OWNED_ACL.of("dr")), [acl]);
}

#[test]
fn the_rows_of_restore_points_keep_the_text_of_level_16() {
    let key = PartitionKey {
        topic: ID,
        partition: 0,
    };
    let id = PointId {
        version: 7,
        time_ms: 10,
    };
    let point = StoredPoint {
        bytes: 900,
        retention_ms: 60_000,
    };
    let mut objects = Catalog::default().emptied(Role::Refill);
    (objects.transactional_end, objects.cleaned_end) = (Offset(8), Offset(3));
    let tail = Tail {
        end: Offset(7),
        skips_damage: false,
        objects,
    };
    let loans = [4, 9].map(|generation| Loan { lender: ID, generation });
    for (record, line) in [
        (rows::POINT.at(id).set(point), "tiering/points 7-10 900 60000"),
        (rows::POINT_WANTED.set(7), "tiering/store point.wanted 7"),
        (
            rows::TAIL.of(key).set(tail),
            "tiered/ID/0 tail 7 false\nrefill 0 0 0 0 8 3\n\n",
        ),
        (rows::LOANS.at(key).set(loans.to_vec()), "tiering/loans ID/0 ID@4 ID@9"),
    ] {
        assert_eq!(record, stored(line));
        assert_eq!(entries(&with_topic(&[line])), [record]);
    }
    let origin = concat!(
        r#"tiering/topics/ID origin {"name":"o","point":{"version":7,"time_ms":10,"extent":"point"},"#,
        r#""topic":{"name":"orders","id":"ID","replication_factor":1,"#,
        r#""partitions":[{"end_offset":3,"whole_until_ms":null,"uploaded_end_offset":5}]}}"#
    );
    let lines = [origin, "tiering/loans ID/0 ID@4"];
    let (image, row) = (with_topic(&lines), rows::TOPIC_ORIGIN.of(ID));
    assert_eq!(row.set(image.row(&row).expect("it parses")), stored(origin));
    let image = image.apply(&[MetadataRecord::RemoveTopic { id: ID.into_bytes() }]);
    assert_eq!(entries(&image), [stored(lines[1])]);
}

#[test]
fn pins_and_manual_moves_keep_their_text_and_go_with_their_topic() {
    let image = with_topic(&[]);
    let topic = image.topic("orders").expect("it exists");
    let mut records = pins::keep(&image, topic.key(0), NodeId(1), Some(2));
    records.extend(pins::pin(&image, topic, 1, |_| 4).expect("it fits"));
    let lines = ["cores/kept/ID/0 1 2", "cores/pins/ID slots [0]"];
    assert_eq!(records, lines.map(stored));
    let image = Image::default().apply(&with_topic(&lines).snapshot());
    assert_eq!(pins::kept_on(&image, topic.key(0), NodeId(1)), Some(2));
    assert_eq!(Reserved::of(&image, NodeId(1), 4).owner(3), Some(ID));
    let image = image.apply(&[MetadataRecord::RemoveTopic { id: ID.into_bytes() }]);
    assert_eq!((entries(&image), pins::unpin(&image, ID)), (vec![], vec![]));
}

#[test]
fn a_snapshot_has_rows_among_the_settings_and_a_topic_takes_only_its_own_with_it() {
    let lines = [
        "mirrored/ID failed/0 a reason",
        "mirrored/ID mirror ID",
        // A mirror may be named like a topic's id.
        r#"mirrors/acls/ID [[2,3,3,3],"o","User:ann","*"] owned"#,
        "mirrors/guards ID copy",
        "orders retention.ms 5",
        "other/folder is no row",
        "slack/00000000-0000-0000-0000-000000000008 0 1",
        "tiered/ID/0 catalog tier 1 0 0 0\n\n",
        "tiered/ID/12 catalog off 0 0 0 0\n\n",
        "unclean/ID 0 6",
        "facts/ID 0 log-start=3",
    ];
    let image = with_topic(&lines);
    assert_eq!(entries(&image), lines.map(stored));
    let (topic, partition) = (ID, 0);
    assert_eq!(
        image.last_unclean_election(&PartitionKey { topic, partition }),
        Some(LeaderEpoch(6))
    );
    assert_eq!(image.rows(&rows::FAILED.of(ID)), [(0, "a reason".to_owned())]);
    let image = image.apply(&[MetadataRecord::RemoveTopic { id: ID.into_bytes() }]);
    assert_eq!(entries(&image), [2, 3, 5, 6].map(|line| stored(lines[line])));
}

#[test]
fn a_row_that_does_not_parse_is_named_and_gets_into_no_image_and_no_change_of_a_client() {
    for line in [
        "slack/ID 0 two",
        "slack/ID 00 2",
        "slack/orders 0 2",
        "unclean/ID 0 ",
        "tiered/ID/0 catalog tier 1 0 0",
        "cores/pins/ID slots [-1]",
        "cores/kept/ID/0 1 first",
        "mirrors/guards dr open",
        r#"mirrors/links dr {"spec":{}}"#,
        "mirrors/acls/dr [] owned",
        "mirrored/ID source.id 8",
        "mirrored/ID switch.offsets [5,",
        "mirrored/ID colour red",
        "tiering/store announced.c1 7-10 9",
        "tiering/store access all",
        "tiering/store origin {}",
        "tiering/restored orders {}",
    ] {
        let (records, before) = ([stored(line)], with_topic(&[]));
        let line = line.replace("ID", &ID.to_string());
        let reason = rows::check(&records).expect_err(&line).to_string();
        let is_named = |part| reason.contains(&format!("{part:?}"));
        assert!(line.splitn(3, ' ').all(is_named), "{reason}");
        assert_eq!(before.apply(&records), before);
        assert_eq!(size::check(&records), Err(ControllerError::InvalidRequest { reason }));
    }
}

#[test]
fn a_delegation_token_keeps_the_text_of_level_23() {
    let mut token = DelegationToken::default();
    (token.owner, token.requester, token.renewers) = ("a".into(), "b".into(), vec!["c".into()]);
    (token.issued_ms, token.expires_ms, token.ends_ms) = (1, 2, 3);
    let users = r#""owner":"a","requester":"b","renewers":["c"]"#;
    for (alias, text) in [(None, ""), (Some("User:d".into()), r#""alias":"User:d","#)] {
        token.alias = alias;
        let line = format!(r#"cluster/tokens id {{{users},{text}"issued_ms":1,"expires_ms":2,"ends_ms":3}}"#);
        assert_eq!(rows::DELEGATION_TOKEN.at("id").set(&token), stored(&line));
        assert_eq!(with_topic(&[&line]).valid_token("id", 1).as_ref(), Some(&token));
    }
}
