//! Records of consumer, share and streams groups. One is loaded on top of a group of each type.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use millrace_cluster::{
    group::{
        Coordinator, GroupConfig, GroupMemory,
        modern::{Assignment, Heartbeat, Job, MayDescribe, StreamsHeartbeat},
        streams::{Subtopology, Tasks, Topology},
    },
    metadata::{Image, MetadataRecord, NodeId, PartitionImage},
};

type Records = Vec<(Bytes, Option<Bytes>)>;

const NOW_MS: i64 = 1000;

fn coordinator() -> Coordinator {
    Coordinator::new(GroupConfig {
        min_session_timeout_ms: 1,
        max_session_timeout_ms: 1,
        initial_rebalance_delay_ms: 0,
        max_size: 1,
        memory_max: GroupMemory {
            members: 1 << 20,
            offsets: 1 << 20,
        },
        metadata_max_bytes: 0,
        offsets_retention_ms: 0,
    })
}

/// The snapshot of a coordinator that has loaded these records.
fn loaded(records: &Records) -> Records {
    let mut groups = coordinator();
    for (key, value) in records {
        _ = groups.load_stored(None, key, value.as_deref(), NOW_MS);
    }
    groups.loaded(NOW_MS);
    groups.snapshot(&groups.ids())
}

pub(crate) fn run(key: &[u8], value: &[u8]) {
    if !matches!(key, [0, 3..=23, ..]) {
        return;
    }
    static GROUPS: LazyLock<Records> = LazyLock::new(seeds);
    let mut records = GROUPS.clone();
    records.push((
        Bytes::copy_from_slice(key),
        (!value.is_empty()).then(|| Bytes::copy_from_slice(value)),
    ));
    let snapshot = loaded(&records);
    assert_eq!(loaded(&snapshot), snapshot);
}

/// A consumer group, a share group and a streams group with records of all types.
pub(crate) fn seeds() -> Records {
    let (mut groups, id, state) = (coordinator(), [1; 16], PartitionImage::new(vec![NodeId(1)]));
    groups.set_image(&Image::default().apply(&[
        MetadataRecord::Topic { id, name: "t".into() },
        MetadataRecord::Partition {
            topic: id,
            partition: 0,
            state,
        },
    ]));
    let may_describe: MayDescribe = Arc::new(|_, _| true);
    for (group, is_share) in [("c", false), ("s", true)].repeat(2) {
        let join = Heartbeat {
            is_share,
            group: group.into(),
            member_id: "m".into(),
            rebalance_timeout_ms: Some(1),
            topics: Some(vec!["t".into()]),
            pattern: (!is_share).then(|| "t.*".into()),
            owned: Some(Assignment::new()),
            ..Heartbeat::default()
        };
        groups.member_heartbeat(&"user".into(), &may_describe, 0, &join, NOW_MS);
        while let Some(job) = groups.poll_job() {
            match job {
                Job::Assign(job) => groups.assigned(job.run(), NOW_MS),
                Job::Resolve(job) => groups.resolved(job.run(), NOW_MS),
                Job::ShareState(work) => groups.share_work_done(&work, &[], NOW_MS),
            }
        }
    }
    _ = groups.streams_heartbeat(&"user".into(), 0, &streams_join(), NOW_MS);
    groups.snapshot(&groups.ids())
}

fn streams_join() -> StreamsHeartbeat {
    let mut subtopology = Subtopology::default();
    subtopology.sources.push("t".into());
    let mut join = StreamsHeartbeat::default();
    join.member.group = "k".into();
    join.member.member_id = "m".into();
    join.member.rebalance_timeout_ms = Some(1);
    join.topology = Topology::new(0, vec![subtopology]).ok().map(Arc::new);
    join.owned = Some(Tasks::default());
    Arc::make_mut(&mut join.settings).initial_delay_ms = 0;
    join
}
