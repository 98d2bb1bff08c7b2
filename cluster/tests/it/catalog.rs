//! The catalogs of tiered partitions.

use millrace_cluster::metadata::{
    ConfigResource, Delta, Image, MetadataRecord, NodeId, PartitionImage,
    tier::{Catalog, ObjectId, Role, TierPart},
};
use millrace_engine::{
    LeaderEpoch, Offset, PartitionKey,
    log::{EpochCache, LogState, ProducerStates, epoch_cache::EpochStart},
};
use uuid::Uuid;

const KEY: PartitionKey = PartitionKey {
    topic: Uuid::from_u128(9),
    partition: 0,
};
/// [`sample`], as feature level 12 stores it.
const GOLDEN: &str = "tier 7 105 110 130\n2@100 4@120\n\
    0 1 5 2 100 120 0 2000 77 120 9\n\
    1 3 -1 0 120 130 2000 1000 50 130 9\n";

/// Appends an object with ten offsets.
fn upload(catalog: &mut Catalog, base: i64, epoch: i32) {
    let mut part = TierPart::default();
    (part.id, part.base, part.end) = (ObjectId::new(1, 3, u64::MAX), Offset(base), Offset(base + 10));
    (part.bytes, part.index_bytes, part.max_timestamp, part.appended_ms) = (1000, 50, base + 10, 9);
    let (epoch, start) = (LeaderEpoch(epoch), Offset(base));
    catalog.append(part, &[EpochStart { epoch, start }]);
}

/// Offsets 105 to 129, of epoch 2 and from 120 on of epoch 4.
fn sample() -> Catalog {
    let mut catalog = Catalog::default().emptied(Role::Tier);
    for (base, epoch) in [(100, 2), (110, 2), (120, 4)] {
        upload(&mut catalog, base, epoch);
    }
    let page = TierPart::page(ObjectId::new(0, 1, 5), 77, &catalog.parts[..2]);
    catalog.parts.splice(..2, [page]);
    catalog.delete_below(Offset(105));
    (catalog.generation, catalog.released) = (7, Offset(110));
    catalog
}

#[test]
fn a_stored_catalog_is_read_survives_a_snapshot_and_goes_with_its_topic() {
    let (id, state) = (KEY.topic.into_bytes(), PartitionImage::new(vec![NodeId(0)]));
    let (name, topic, partition) = ("t".into(), id, 0);
    let empty = Image::default().apply(&[
        MetadataRecord::Topic { id, name },
        MetadataRecord::Partition {
            topic,
            partition,
            state,
        },
    ]);
    let stored = MetadataRecord::Config {
        resource: ConfigResource::Topic("tiered/00000000-0000-0000-0000-000000000009/0".into()),
        name: "catalog".into(),
        value: Some(GOLDEN.into()),
    };
    assert_eq!(sample().record(&KEY), stored);
    let (mut image, mut delta) = (empty, Delta::nothing_since(0));
    image.extend_noting(&[stored], &mut delta);
    assert_eq!(delta.since(0), Some(&[KEY].into()));
    let copy = Image::default().apply(&image.snapshot());
    assert_eq!(copy.catalogs().get(&KEY).map(|catalog| &**catalog), Some(&sample()));
    let image = image.apply(&[MetadataRecord::RemoveTopic { id }]);
    assert_eq!((image.catalogs().iter().count(), image.row_bytes()), (0, 0));
}

#[test]
fn a_log_continues_a_catalog_only_with_the_same_history() {
    // The log's start and end, and its epochs with their first offsets.
    for (start, end, epochs, continues) in [
        (0, 130, &[(2, 0), (4, 120)][..], true),
        (125, 200, &[(4, 125), (6, 130)], true),
        (130, 130, &[], true),
        (130, 140, &[(4, 130)], true),
        (0, 0, &[], false),
        (0, 129, &[(2, 0), (4, 120)], false),
        (0, 200, &[(2, 0)], false),
        (130, 200, &[(2, 130)], false),
    ] {
        let mut cache = EpochCache::default();
        for (epoch, start) in epochs {
            cache.note(LeaderEpoch(*epoch), Offset(*start));
        }
        let log = LogState::restore(
            KEY,
            Offset(start),
            Offset(end),
            cache,
            ProducerStates::default(),
            Vec::new(),
        );
        assert_eq!(sample().is_continued_by(&log), continues, "{start}..{end} {epochs:?}");
    }
}

#[test]
fn the_log_start_is_the_local_one_once_no_uploaded_record_is_left() {
    let mut catalog = sample();
    assert_eq!(catalog.log_start(Offset(140)), Offset(105));
    catalog.delete_below(Offset(135));
    assert_eq!([0, 140].map(|local| catalog.log_start(Offset(local)).0), [135, 140]);
    upload(&mut catalog, 140, 4);
    assert_eq!((catalog.log_start(Offset(150)), catalog.bytes()), (Offset(140), 1000));
}

#[test]
fn a_catalog_of_100_000_objects_stays_small() {
    let (mut catalog, mut last_page) = (Catalog::default(), Vec::new());
    for object in 0..100_000 {
        upload(&mut catalog, 10 * object, object as i32);
        if let Some(parts) = catalog.next_page() {
            let recent = catalog.parts[parts.clone()].iter().filter(|part| !part.is_page());
            if !catalog.parts[parts.start].is_page() {
                last_page.clear();
            }
            last_page.extend(recent);
            catalog
                .parts
                .splice(parts, [TierPart::page(ObjectId::default(), 0, &last_page)]);
        }
    }
    assert_eq!((catalog.objects(), catalog.bytes()), (100_000, 100_000_000));
    assert!(catalog.to_string().len() < 5_000, "{catalog}");
}
