//! Times the assignment of a streams group's tasks, with one standby each and four threads in each process:
//!
//! ```text
//! cargo run --release -p millrace-cluster --example task_cost
//! ```

#![expect(clippy::disallowed_methods, reason = "it times the state machine from outside")]

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_cluster::{
    group::{
        Coordinator, GroupConfig, GroupMemory,
        modern::{Job, StreamsHeartbeat},
        streams::{Subtopology, Tasks, TopicSpec, Topology},
    },
    metadata::{Image, MetadataRecord, NodeId, PartitionImage},
};

const SUBTOPOLOGIES: u8 = 10;
const TASKS_PER_MEMBER: usize = 50;
const ROUNDS: usize = 21;

struct Cost {
    /// From the heartbeat that begins a target until the group has it.
    assignment: Duration,
    /// The longest call that a shard makes.
    longest_call: Duration,
}

fn coordinator(partitions: u32) -> Coordinator {
    let mut groups = Coordinator::new(GroupConfig {
        min_session_timeout_ms: 1,
        max_session_timeout_ms: 1,
        initial_rebalance_delay_ms: 0,
        max_size: 1,
        memory_max: GroupMemory {
            members: 1 << 30,
            offsets: 1 << 30,
        },
        metadata_max_bytes: 0,
        offsets_retention_ms: 0,
    });
    let mut records = Vec::new();
    for number in 0..2 * SUBTOPOLOGIES {
        let id = [number + 1; 16];
        let name = format!("t{number}");
        records.push(MetadataRecord::Topic { id, name });
        records.extend((0..partitions).map(|partition| MetadataRecord::Partition {
            topic: id,
            partition,
            state: PartitionImage::new(vec![NodeId(1)]),
        }));
    }
    groups.set_image(&Image::default().apply(&records));
    groups
}

fn join(member: usize) -> StreamsHeartbeat {
    let subtopologies = (0..SUBTOPOLOGIES).map(|number| {
        let changelog = TopicSpec {
            name: format!("t{}", SUBTOPOLOGIES + number),
            ..TopicSpec::default()
        };
        let mut one = Subtopology {
            id: number.to_string(),
            ..Subtopology::default()
        };
        one.sources.push(format!("t{number}"));
        one.changelogs.push(changelog);
        one
    });
    let mut join = StreamsHeartbeat::default();
    join.member.group = "application".into();
    join.member.member_id = format!("member-{member}");
    join.member.rebalance_timeout_ms = Some(300_000);
    join.topology = Some(Arc::new(
        Topology::new(0, subtopologies.collect()).expect("it is valid"),
    ));
    join.owned = Some(Tasks::default());
    join.process_id = Some(format!("process-{}", member / 4).into());
    Arc::make_mut(&mut join.settings).standbys = 1;
    join
}

/// The second assignment of a group, after one more member has joined.
fn measure(members: usize) -> Cost {
    let mut groups = coordinator((members * TASKS_PER_MEMBER / usize::from(SUBTOPOLOGIES)) as u32);
    let mut longest_call = Duration::ZERO;
    let mut send = |member: usize, now: i64| {
        let heartbeat = join(member);
        let began = Instant::now();
        (groups.streams_heartbeat(&"user".into(), 0, &heartbeat, now)).expect("it is accepted");
        longest_call = longest_call.max(began.elapsed());
        if let Some(Job::Assign(job)) = groups.poll_job() {
            let assigned = job.run();
            let applying = Instant::now();
            groups.assigned(assigned, now);
            longest_call = longest_call.max(applying.elapsed());
        }
        began.elapsed()
    };
    for now in [0, 5_000] {
        (1..members).for_each(|member| _ = send(member, now));
    }
    let assignment = send(0, 10_000);
    Cost {
        assignment,
        longest_call,
    }
}

fn main() {
    for members in [20, 200] {
        let costs = Vec::from_iter((0..ROUNDS).map(|_| measure(members)));
        let median = |of: fn(&Cost) -> Duration| {
            let mut times = Vec::from_iter(costs.iter().map(of));
            times.sort_unstable();
            times[ROUNDS / 2]
        };
        println!(
            "{} tasks, {members} members: an assignment takes {:.2?}, and the longest call on the shard {:.2?}",
            members * TASKS_PER_MEMBER,
            median(|cost| cost.assignment),
            median(|cost| cost.longest_call)
        );
    }
}
