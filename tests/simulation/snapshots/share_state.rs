//! Share state is the same after any cut.

use millrace_cluster::share::state::{DeliveryState, StateBatch, StateError, StoredState, Update};
use millrace_engine::{LeaderEpoch, PartitionKey};

use super::{Bench, remains};
use crate::{
    cluster::Member,
    coordinator_faults::SHARE_STATE,
    node::{PARTITIONS, key},
};

const LOG: PartitionKey = PartitionKey {
    topic: SHARE_STATE,
    partition: 0,
};
const GROUPS: [&str; 3] = ["first", "second", "third"];

/// The leader epoch under which a state is read and written. A reset fences earlier ones.
fn reader(member: &Member, key: PartitionKey) -> LeaderEpoch {
    let view = member.context.view();
    (view.image.partition(&key.topic, key.partition).expect("it exists")).leader_epoch
}

/// Writes, resets and deletes states. Each has batches of all kinds.
async fn change_all(member: Member) {
    use DeliveryState::{Acknowledged, Archived, Archiving, Available};
    let (store, keys): (_, Vec<_>) = (&member.share_store, (0..PARTITIONS).map(key).collect());
    for (group, round) in GROUPS
        .into_iter()
        .flat_map(|group| [(group, 0), (group, 1), (group, 2)])
    {
        let new: Vec<_> = keys.iter().map(|key| (*key, None)).collect();
        assert!(store.initialize(group, &new).await.iter().all(Result::is_ok));
        if round == 2 {
            assert_eq!(store.reset(group, &[(keys[0], 1)]).await, [Ok(())]);
        }
        for &key in &keys {
            let start_offset = round * 4 + i64::from(key.partition);
            let batches = (0..)
                .zip([Available, Acknowledged, Archiving, Archived])
                .map(|(n, state)| StateBatch {
                    first_offset: start_offset + 3 * n,
                    last_offset: start_offset + 3 * n + 1,
                    state,
                    delivery_count: 1 + round as i16,
                });
            let update = Update {
                state_epoch: store
                    .read(group, key, reader(&member, key))
                    .await
                    .expect("it is initialized")
                    .state_epoch,
                leader_epoch: reader(&member, key).0,
                start_offset,
                batches: batches.collect(),
            };
            store.write(group, key, update).await.expect("it was just read");
        }
    }
    assert_eq!(store.delete(GROUPS[1], &keys[1..]).await, [Ok(()), Ok(())]);
}

async fn read_all(member: Member) -> Vec<Result<StoredState, StateError>> {
    let mut all = Vec::new();
    for group in GROUPS {
        for key in (0..PARTITIONS).map(key) {
            let earlier = member
                .share_store
                .read(group, key, LeaderEpoch(reader(&member, key).0 - 1))
                .await;
            assert!(
                matches!(earlier, Err(StateError::FencedLeaderEpoch | StateError::NotInitialized)),
                "{earlier:?}"
            );
            all.push(member.share_store.read(group, key, reader(&member, key)).await);
        }
    }
    all
}

#[test]
fn a_crash_at_any_batch_changes_no_share_state() {
    let mut bench = Bench::new(Vec::new());
    bench.at_coordinator(change_all);
    let (old, state, snapshot) = (bench.records(LOG), bench.at_coordinator(read_all), bench.snapshot(LOG));
    assert_eq!(
        state
            .iter()
            .flatten()
            .filter(|stored| stored.batches.len() >= 4)
            .count(),
        7,
        "{state:?}"
    );
    assert!(
        snapshot.len() == 7 && old.len() > 40,
        "{} {}",
        snapshot.len(),
        old.len()
    );
    for (cut, log) in remains(&old, &snapshot).iter().enumerate() {
        bench.load(LOG, log);
        assert_eq!(bench.at_coordinator(read_all), state, "after {cut} records");
    }
}
