//! A restore point in the store.
//!
//! ```text
//! CLUSTER-ID/points/VERSION-TIME    the metadata with the catalogs and tails of the point, and the offsets of groups
//! ```

use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::{
    metadata::{
        Image,
        points::PointId,
        record::{decode, encode},
    },
    replica::message::Key,
};
use millrace_engine::host::Host;
use rkyv::{Archive, Deserialize, Serialize};

use crate::{
    node::services::NodePlatform,
    tiering::{
        Tiering,
        backup::{self, Backup, Stamp},
        error::TierError,
        marks::{Mark, Marks},
        offsets::Groups,
        reads::{
            RemoteError,
            format::{seal, unseal},
        },
    },
};

const MAGIC: [u8; 4] = *b"MRBP";

#[derive(PartialEq, Debug)]
pub(in crate::tiering) struct Point {
    pub image: Image,
    pub marks: Marks,
    pub groups: Groups,
    pub shares: Groups,
}

#[derive(Archive, Serialize, Deserialize)]
struct StoredPoint {
    /// A whole [`Backup`].
    metadata: Vec<u8>,
    marks: Vec<(Key, Mark)>,
    groups: Groups,
    shares: Groups,
}

impl Point {
    /// Metadata alone.
    pub(in crate::tiering) fn of(image: Image) -> Self {
        Self {
            image,
            marks: Marks::new(),
            groups: Groups::new(),
            shares: Groups::new(),
        }
    }

    fn encode(self) -> Bytes {
        let backup = Backup {
            time_ms: 0,
            interval: Duration::ZERO,
            image: self.image,
        };
        let stored = StoredPoint {
            metadata: backup.encode().into(),
            marks: self.marks.into_iter().map(|(key, mark)| (key.into(), mark)).collect(),
            groups: self.groups,
            shares: self.shares,
        };
        seal(MAGIC, &encode(&stored))
    }

    pub(in crate::tiering) fn decode(name: &str, sealed: &Bytes) -> Result<Self, RemoteError> {
        let stored: StoredPoint = decode(&unseal(MAGIC, name, sealed)?).map_err(|e| RemoteError::damaged(name, e))?;
        Ok(Self {
            image: Backup::decode(name, &stored.metadata.into())?.image,
            marks: stored.marks.into_iter().map(|(key, mark)| (key.into(), mark)).collect(),
            groups: stored.groups,
            shares: stored.shares,
        })
    }
}

pub(in crate::tiering) fn folder(cluster: &str) -> String {
    format!("{cluster}/points")
}

pub(in crate::tiering) fn stamp(id: PointId) -> Stamp {
    (id.version, id.time_ms.max(0).unsigned_abs())
}

/// Returns the size of the object.
pub(in crate::tiering) async fn write<P: NodePlatform>(
    tiering: &Tiering<P>,
    folder: &str,
    id: PointId,
    point: Point,
) -> Result<u64, TierError> {
    let sealed = tiering.context.host.spawn_blocking(move || point.encode()).await;
    let bytes = sealed.len() as u64;
    backup::put(tiering, folder, stamp(id), sealed).await?;
    Ok(bytes)
}

pub(in crate::tiering) async fn read<P: NodePlatform>(
    tiering: &Tiering<P>,
    cluster: &str,
    id: PointId,
    bytes: u64,
) -> Result<Point, RemoteError> {
    let name = backup::name(&folder(cluster), stamp(id));
    backup::read(tiering, name, bytes, Point::decode).await
}

#[cfg(test)]
mod tests {
    use millrace_cluster::metadata::tier::Role;

    use super::*;
    use crate::tiering::points::cut::tests::point;

    /// As feature level 16 writes it.
    const GOLDEN: &[u8] = include_bytes!("../golden/point_16.bin");

    #[test]
    fn a_point_of_level_16_is_read() {
        let sealed = point(Role::Tier).encode();
        assert_eq!(Point::decode("p", &sealed), Ok(point(Role::Tier)));
        assert_eq!(Point::decode("p", &GOLDEN.into()), Ok(point(Role::Tier)));
        assert!(Point::decode("p", &sealed.slice(1..)).is_err_and(|error| error.is_damage()));
    }
}
