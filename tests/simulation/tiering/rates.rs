//! Uploads and downloads that wait: for rate limits, which change meanwhile, or for the claim to the store.

use std::rc::Rc;

use millrace_cluster::metadata::ConfigResource;

use super::archive::{Archive, CHUNK, MIB, Outcome, RECORD_BYTES, key};
use crate::{cluster::NODES, node, world::World};

const UPLOADS: &str = "remote.log.manager.copy.max.bytes.per.second";
const DOWNLOADS: &str = "remote.log.manager.fetch.max.bytes.per.second";
/// Two on each shard.
const PARTITIONS: u32 = 4;
/// All records take 4 s at this rate.
const RATE: usize = CHUNK as usize * RECORD_BYTES;

impl Archive {
    fn limit(&mut self, name: &str, rate: impl ToString) -> Outcome {
        (self.stage).apply(0, vec![node::setting(ConfigResource::Broker(None), name, rate)])
    }

    fn uploaded_records(&self) -> i64 {
        let image = self.stage.wire.cluster.image();
        let ends = (0..PARTITIONS).filter_map(|partition| Some(image.catalogs().get(&key(partition))?.end.0));
        ends.sum()
    }
}

#[test]
fn uploads_that_wait_follow_a_new_rate_of_the_node() -> Outcome {
    let mut archive = Archive::new(2, PARTITIONS, CHUNK)?;
    archive.limit(UPLOADS, RATE / 4)?;
    archive.tier()?;
    archive.stage.step_for(1_000)?;
    archive.limit(UPLOADS, 1)?;
    archive.stage.step_for(3_500)?;
    assert_eq!(archive.uploaded_records(), 0);

    archive.limit(UPLOADS, RATE)?;
    archive.stage.step_for(3_000)?;
    assert!((2 * CHUNK..=3 * CHUNK).contains(&archive.uploaded_records()));
    archive.stage.step_for(1_500)?;
    assert_eq!(archive.uploaded_records(), 4 * CHUNK);
    Ok(())
}

#[test]
fn records_that_wait_for_the_first_claim_are_uploaded_once() -> Outcome {
    for latency_ms in [20, 50, 100, 200] {
        let mut stage = Archive::stage(2, PARTITIONS);
        let bucket = Rc::clone(&stage.wire.cluster.bucket);
        (0..NODES).for_each(|node| bucket.shut_out(node, 60_000));
        stage.step_until("all replicas are in sync", World::is_restored)?;
        let mut archive = Archive::filled(stage, PARTITIONS, 1)?;
        archive.tier()?;
        bucket.heal();
        bucket.latency_ms.set(latency_ms);
        archive.stage.step_for(500 + 20 * latency_ms as i64)?;
        assert_eq!(archive.uploaded_records(), i64::from(PARTITIONS));
        let uploads = bucket.requests("write", &format!("{}/topics/", bucket.cluster_id));
        assert_eq!(uploads, PARTITIONS as usize, "at {latency_ms} ms");
    }
    Ok(())
}

#[test]
fn downloads_that_wait_follow_a_new_rate_of_the_node() -> Outcome {
    let mut archive = Archive::uploaded(2, PARTITIONS, CHUNK)?;
    archive.limit(DOWNLOADS, RATE / 4)?;
    let (wire, before) = (Rc::clone(&archive.stage.wire), archive.downloaded());
    wire.spawn(archive.consumer(0..PARTITIONS, (50 * MIB, MIB)).read_to(CHUNK));
    archive.stage.step_for(1_000)?;
    archive.limit(DOWNLOADS, 1)?;
    archive.stage.step_for(3_500)?;
    assert!(archive.downloaded() - before < RECORD_BYTES, "only indexes are read");

    archive.limit(DOWNLOADS, RATE)?;
    let raised = archive.stage.world.now;
    archive.stage.close()?;
    let ms = archive.stage.world.now - raised;
    assert!((3_500..4_200).contains(&ms), "{ms}");
    Ok(())
}

#[test]
fn the_queued_downloads_of_a_client_that_has_left_use_none_of_the_rate() -> Outcome {
    let mut archive = Archive::uploaded(1, 13, 5)?;
    // A partition takes 1 s.
    archive.limit(DOWNLOADS, 5 * RECORD_BYTES)?;
    let mut wide = archive.consumer(0..12, (50 * MIB, MIB));
    archive.timed(async move { wide.fetch(100).await })?;
    let ((), ms) = archive.timed(archive.consumer(12..13, (MIB, MIB)).read_to(5))?;
    assert!((1_000..2_100).contains(&ms), "{ms}");
    Ok(())
}
