//! The table of facts, as a snapshot stores it.

use millrace_cluster::metadata::{ConfigResource, Image, MetadataRecord, NodeId, PROOF_LEVEL, PartitionImage, record};
use millrace_engine::{LeaderEpoch, Offset, PartitionKey};
use uuid::Uuid;

#[test]
fn facts_are_stored_as_level_13_stores_them() {
    let ([topic, deleted], partition) = ([9, 8].map(Uuid::from_u128), 0);
    let create = |id: Uuid, name: &str| MetadataRecord::Topic {
        id: id.into_bytes(),
        name: name.into(),
    };
    let image = Image::default().apply(&[
        MetadataRecord::FeatureLevel { level: PROOF_LEVEL },
        create(topic, "kept"),
        create(deleted, "deleted"),
        MetadataRecord::RemoveTopic {
            id: deleted.into_bytes(),
        },
        MetadataRecord::Partition {
            topic: topic.into_bytes(),
            partition,
            state: PartitionImage::new(vec![NodeId(1)]),
        },
        MetadataRecord::Config {
            resource: ConfigResource::Topic(format!("facts/{topic}")),
            name: "0".into(),
            value: Some("log-start=50 unproven=7 waiting=9".into()),
        },
    ]);
    super::check(
        "facts-13",
        &[("snapshot", image.snapshot())],
        record::encode,
        record::decode,
    );

    let restored = Image::default().apply(&image.snapshot());
    let facts = restored.facts(&PartitionKey { topic, partition });
    assert_eq!(
        (facts.log_start, facts.unproven, facts.waiting),
        (Offset(50), Some(LeaderEpoch(7)), Some(LeaderEpoch(9)))
    );
    assert!(restored.is_deleted(&deleted));
}
