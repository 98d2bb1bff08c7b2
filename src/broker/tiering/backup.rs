//! Backups of the cluster's metadata, and what they have in common with those of [`offsets`](super::offsets).
//!
//! ```text
//! CLUSTER-ID/metadata/VERSION-TIME    the image of that version, written at that time (ms since 1970)
//! ```
//!
//! The name of every backup is a [`Stamp`], and the highest in a folder is the newest. So a write that is
//! late, or that comes from a former leader, never hides a newer backup.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use millrace_cluster::metadata::{
    FEATURE_LEVELS, Image, Snapshot,
    record::{decode, encode},
    restore::Access,
    rows,
};
use millrace_engine::host::Host;
use millrace_settings::{AuthorizerClass, BrokerSettings};

use super::{Tiering, error::TierError};
use crate::{
    node::services::NodePlatform,
    tiering::{
        reads::{
            RemoteError,
            format::{seal, unseal},
        },
        store::{PAGE_OBJECTS, StoreError},
    },
};

const MAGIC: [u8; 4] = *b"MRBM";
/// Bytes of one backup. Settings have 64 MiB, and rows grow only slowly beyond their 64 MiB.
const BYTES_MAX: u64 = 256 << 20;
/// The newest backups of a folder that stay, so that a restore can pass over a damaged one.
pub(super) const KEPT: usize = 2;

/// The topic settings by which records are deleted, and the broker settings that are their defaults. A backup
/// has the static values of the latter among its rows, since settings files get lost too.
pub(super) const DELETION_SETTINGS: [(&str, &str); 3] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
];

/// What a broker's settings let clients do.
pub(super) fn access_of(settings: &BrokerSettings) -> Access {
    match settings.authorizer_class_name == AuthorizerClass::Standard {
        false => Access::Open,
        true if settings.allow_everyone_if_no_acl_found => Access::OpenWithoutAcl,
        true => Access::ByAcl,
    }
}

/// The two numbers of a backup's name.
pub(super) type Stamp = (u64, u64);

/// A backup in a folder.
pub(super) struct Listed {
    pub stamp: Stamp,
    pub name: String,
    pub bytes: u64,
}

/// A cluster's metadata at some time.
#[derive(PartialEq, Debug)]
pub(super) struct Backup {
    /// Ms since 1970.
    pub time_ms: i64,
    /// Time between two backups of that cluster.
    pub interval: Duration,
    pub image: Image,
}

/// The stamp in a backup's name.
pub(super) fn stamp_of(name: &str) -> Option<Stamp> {
    let (first, second) = name.split_once('-')?;
    Some((first.parse().ok()?, second.parse().ok()?))
}

impl Backup {
    pub(super) fn stamp(&self) -> Stamp {
        (self.image.version, self.time_ms.max(0).unsigned_abs())
    }

    /// The feature level comes first, so that a build which cannot decode the records can say why.
    pub(super) fn encode(&self) -> Bytes {
        let (version, records) = (self.image.version, self.image.snapshot());
        let mut payload = Vec::new();
        payload.put_u16_le(self.image.feature_level);
        payload.put_i64_le(self.time_ms);
        payload.put_u64_le(self.interval.as_millis() as u64);
        payload.extend(encode(&Snapshot { version, records }));
        seal(MAGIC, &payload)
    }

    pub(super) fn decode(name: &str, sealed: &Bytes) -> Result<Self, RemoteError> {
        let (mut payload, short) = (unseal(MAGIC, name, sealed)?, |error| RemoteError::damaged(name, error));
        if payload.try_get_u16_le().map_err(short)? > FEATURE_LEVELS.1 {
            return Err(RemoteError::Newer { name: name.into() });
        }
        let time_ms = payload.try_get_i64_le().map_err(short)?;
        let interval = Duration::from_millis(payload.try_get_u64_le().map_err(short)?);
        let snapshot: Snapshot = decode(&payload).map_err(|error| RemoteError::damaged(name, error))?;
        rows::check(&snapshot.records).map_err(|error| RemoteError::damaged(name, error))?;
        let mut image = Image::default().apply(&snapshot.records);
        image.version = snapshot.version;
        Ok(Self {
            time_ms,
            interval,
            image,
        })
    }
}

pub(super) fn folder(cluster: &str) -> String {
    format!("{cluster}/metadata")
}

/// The metadata with the rows that say what a restore must know of this broker's settings file.
pub(super) fn with_static_rows<P: NodePlatform>(tiering: &Tiering<P>, image: &Image) -> Image {
    let context = &tiering.context;
    let entry = |(name, of_brokers): (&str, &str)| {
        let value = context.shared.static_settings.get(of_brokers);
        rows::STATIC_DEFAULT.at(name).set(value.to_owned())
    };
    let mut records = DELETION_SETTINGS.map(entry).to_vec();
    records.push(rows::ACCESS.set(access_of(&context.settings())));
    image.apply(&records)
}

/// Writes a backup of `image`. One of an unchanged image shows that the cluster still runs.
pub(super) async fn write<P: NodePlatform>(tiering: &Tiering<P>, image: &Image, stamp: Stamp) -> Result<(), TierError> {
    let backup = Backup {
        time_ms: stamp.1.cast_signed(),
        interval: tiering.settings.backup_interval,
        image: with_static_rows(tiering, image),
    };
    let sealed = tiering.context.host.spawn_blocking(move || backup.encode()).await;
    put(tiering, &folder(&image.cluster_id), stamp, sealed).await
}

/// Of `all` backups, deletes those of versions below `version`, and repeated ones. The newest [`KEPT`] stay.
pub(super) async fn remove_before<P: NodePlatform>(
    tiering: &Tiering<P>,
    all: &[Listed],
    version: u64,
) -> Result<(), TierError> {
    let pairs = all.windows(2).skip(KEPT - 1).rev();
    let old = pairs.filter(|pair| pair[1].stamp.0 < version || pair[1].stamp.0 == pair[0].stamp.0);
    // A bucket with a retention rule keeps thousands, and lets the oldest go first.
    Ok(remove(tiering, old.take(PAGE_OBJECTS).map(|pair| &pair[1])).await?)
}

pub(super) fn name(folder: &str, (first, second): Stamp) -> String {
    format!("{folder}/{first:012}-{second:013}")
}

pub(super) fn check_size(name: &str, bytes: u64) -> Result<(), TierError> {
    let (name, limit) = (name.to_owned(), BYTES_MAX);
    (bytes <= limit)
        .then_some(())
        .ok_or(TierError::TooLarge { name, bytes, limit })
}

pub(super) async fn put<P: NodePlatform>(
    tiering: &Tiering<P>,
    folder: &str,
    stamp: Stamp,
    sealed: Bytes,
) -> Result<(), TierError> {
    let name = name(folder, stamp);
    check_size(&name, sealed.len() as u64)?;
    let remote = &tiering.remote;
    Ok(remote.counted(remote.store()?.put(name, vec![sealed]).await)?)
}

/// The backups in a folder, newest first.
pub(super) async fn list<P: NodePlatform>(tiering: &Tiering<P>, folder: &str) -> Result<Vec<Listed>, RemoteError> {
    let listed = |(name, bytes): (String, u64)| {
        let (stamp, name) = (stamp_of(&name)?, format!("{folder}/{name}"));
        Some(Listed { stamp, name, bytes })
    };
    let objects = tiering.remote.list(folder.into()).await?.objects;
    let mut all: Vec<_> = objects.into_iter().filter_map(listed).collect();
    all.sort_unstable_by_key(|backup| std::cmp::Reverse(backup.stamp));
    Ok(all)
}

pub(super) async fn remove<P: NodePlatform>(
    tiering: &Tiering<P>,
    old: impl Iterator<Item = &Listed>,
) -> Result<(), RemoteError> {
    let names: Vec<_> = old.map(|backup| backup.name.clone()).collect();
    if !names.is_empty() {
        let deleted = tiering.remote.store()?.delete_each(names).await;
        tiering.remote.counted(deleted.map_err(|(_, error)| error))?;
    }
    Ok(())
}

/// Reads a backup or a restore point of this size.
pub(super) async fn read<P: NodePlatform, T: Send + 'static>(
    tiering: &Tiering<P>,
    name: String,
    bytes: u64,
    decode: fn(&str, &Bytes) -> Result<T, RemoteError>,
) -> Result<T, RemoteError> {
    if !(1..=BYTES_MAX).contains(&bytes) {
        return Err(RemoteError::damaged(&name, format_args!("it has {bytes} bytes")));
    }
    let sealed = tiering.remote.store()?.get(name.clone(), 0..bytes).await?;
    (tiering.context.host.spawn_blocking(move || decode(&name, &sealed))).await
}

/// The newest backup in a folder that is not damaged, and the damage of each newer one.
pub(super) async fn read_newest<P: NodePlatform, T: Send + 'static>(
    tiering: &Tiering<P>,
    folder: &str,
    decode: fn(&str, &Bytes) -> Result<T, RemoteError>,
) -> Result<(Option<T>, Vec<RemoteError>), RemoteError> {
    let mut damage = Vec::new();
    for Listed { name, bytes, .. } in list(tiering, folder).await? {
        match read(tiering, name, bytes, decode).await {
            Ok(backup) => return Ok((Some(backup), damage)),
            // A backup that is missing was just replaced, so the caller tries again.
            Err(error @ RemoteError::Store(StoreError::Missing { .. })) => return Err(error),
            Err(error) if error.is_damage() => damage.push(error),
            Err(error) => return Err(error),
        }
    }
    Ok((None, damage))
}

#[cfg(test)]
pub(super) mod tests {
    use millrace_cluster::metadata::{ConfigResource, MetadataRecord, NodeId, PartitionImage};

    use super::*;

    /// As feature level 12 writes it.
    const GOLDEN: &[u8] = include_bytes!("golden/metadata_12.bin");

    /// A row about the store, in its stored form.
    pub(in crate::tiering) fn stored(name: &str, value: &str) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Topic("tiering/store".into()),
            name: name.into(),
            value: Some(value.into()),
        }
    }

    fn sample(level: u16) -> Backup {
        let mut image = Image::default().apply(&[
            MetadataRecord::Cluster { id: "old".into() },
            MetadataRecord::FeatureLevel { level },
            MetadataRecord::Topic {
                id: [7; 16],
                name: "orders".into(),
            },
            MetadataRecord::Partition {
                topic: [7; 16],
                partition: 0,
                state: PartitionImage::new(vec![NodeId(1)]),
            },
        ]);
        image.version = 9;
        Backup {
            time_ms: 1_000,
            interval: Duration::from_mins(1),
            image,
        }
    }

    #[test]
    fn a_backup_of_level_12_is_read() {
        assert_eq!(Backup::decode("b", &GOLDEN.into()), Ok(sample(12)));
        assert_eq!(Backup::decode("b", &sample(12).encode()), Ok(sample(12)));
    }

    #[test]
    fn the_access_entries_of_level_13_are_read() {
        let lines = include_str!("golden/access_13.txt").lines();
        for (line, access) in lines.zip([Access::Open, Access::OpenWithoutAcl, Access::ByAcl]) {
            let (name, value) = line.split_once(' ').expect("a name and a value");
            let record = stored(name, value);
            assert_eq!(rows::ACCESS.set(access), record);
            assert_eq!(Image::default().apply(&[record]).row(&rows::ACCESS), Some(access));
        }
    }

    #[test]
    fn a_backup_with_a_row_that_does_not_parse_is_damaged() {
        let (version, records) = (9, vec![stored("access", "all")]);
        // The feature level and two times come first.
        let payload = [vec![0; 18], encode(&Snapshot { version, records })].concat();
        let error = Backup::decode("b", &seal(MAGIC, &payload)).expect_err("no such access");
        assert!(error.is_damage() && error.to_string().contains("\"access\""), "{error}");
    }

    #[test]
    fn a_backup_of_a_higher_level_is_not_taken_for_damaged() {
        let newer = sample(FEATURE_LEVELS.1 + 1).encode();
        assert_eq!(
            Backup::decode("b", &newer),
            Err(RemoteError::Newer { name: "b".into() })
        );
    }
}
