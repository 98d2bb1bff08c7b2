//! What a group writes is bounded, however its members inflate their records.

use millrace_cluster::group::modern::HeartbeatError;

use super::*;

const GROUP_BYTES_MAX: usize = 128 << 20;

fn written_bytes(story: &Story) -> usize {
    let bytes = |(key, value): &Record| key.len() + value.as_ref().map_or(0, Bytes::len);
    story.snapshot().iter().map(bytes).sum()
}

/// Adds members until the group is full.
fn fill(change: impl Fn(&mut Heartbeat), members_max: usize) {
    let mut story = Story::new(0);
    let refusal = (0..members_max).find_map(|n| {
        story.log.clear();
        story.send(Client::new(&format!("m{n}")).with(&change).at(0)).err()
    });
    assert_eq!(refusal, Some(GroupError::GroupFull.into()));
    let bytes = written_bytes(&story);
    assert!((GROUP_BYTES_MAX / 2..GROUP_BYTES_MAX).contains(&bytes), "{bytes}");
    assert!(story.groups.taken().members >= bytes);
}

#[test]
fn a_long_group_id_counts_for_each_member() {
    fill(|heartbeat| heartbeat.group = "g".repeat(32_000), 1_500);
}

#[test]
fn a_shared_subscription_counts_for_each_member() {
    let topics: Vec<String> = (0..4_000).map(|n| format!("{n:0240}")).collect();
    fill(|heartbeat| heartbeat.topics = Some(topics.clone()), 150);
}

/// A classic subscription to so many topics with empty names.
fn empty_names(count: i32) -> Bytes {
    let mut out = vec![0, 0];
    out.put_i32(count);
    out.put_bytes(0, 2 * count as usize);
    out.put_i32(-1);
    out.into()
}

#[test]
fn a_classic_member_subscribes_to_no_more_topics_than_a_heartbeat_can_name() {
    let mut story = Story::new(1);
    story.beat(&mut Client::new("new"));
    let mut join = |count| {
        story.join("", &[], |join| {
            join.protocols = vec![("range".into(), empty_names(count))].into()
        })
    };
    assert_eq!(join(100_001), Err(GroupError::InconsistentProtocol));
    assert!(join(100_000).is_ok());
}

#[test]
fn a_classic_group_that_would_be_too_large_is_not_converted() {
    let (mut story, id) = (Story::new(1), "g".repeat(32_000));
    story.groups.set_config(GroupConfig {
        max_size: 2_000,
        initial_rebalance_delay_ms: 1_000,
        ..config(1 << 30)
    });
    for _ in 0..1_100 {
        story.begin_join("", &[], |join| join.group = id.clone());
    }
    let answer = story.send(Client::new("new").with(|heartbeat| heartbeat.group = id.clone()).at(0));
    assert!(matches!(answer, Err(HeartbeatError::NoUpgrade { reason }) if reason.contains("128 MiB")));
}

#[test]
fn a_share_group_gets_no_target_that_it_has_no_memory_for() {
    let mut story = Story::new(1);
    story.groups.set_config(config(1 << 20));
    (0..256).for_each(|topic| story.topic(&format!("u{topic}"), 1));
    // Each of the first eight members omits another half, so no two topics have the same subscribers.
    let worker = |n: u32| {
        let topics = (0..256).filter(|topic| n >= 8 || topic & (1 << n) == 0);
        let topics = topics.map(|topic| format!("u{topic}")).collect();
        Client::worker(&format!("w{n}")).with(|full| full.topics = Some(topics))
    };
    let mut workers: Vec<Client> = (0..60).map(worker).collect();
    for _ in 0..3 {
        workers.iter_mut().for_each(|worker| _ = story.beat(worker));
        story.run_jobs();
        story.pass(1000);
    }
    assert_eq!(story.modern().initialized_topics().count(), 256);
    let taken = story.groups.taken().members;
    assert!(taken <= 1 << 20, "{taken}");
}
