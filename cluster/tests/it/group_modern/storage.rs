//! Consumer groups in the log: failovers, refused writes, and snapshots that end anywhere.

use millrace_cluster::group::modern::GroupType;

use super::*;

#[test]
fn a_rebalance_goes_on_after_a_failover() {
    let (mut story, mut a, mut b) = (Story::new(2), Client::new("a"), Client::new("b"));
    story.settle(&mut [&mut a]);
    story.beat(&mut b);
    story.send(a.heartbeat()).expect("asked to revoke");
    let snapshot = story.snapshot();
    for log in [story.log.clone(), snapshot.clone()] {
        story.log = log;
        story.fail_over();
        assert_eq!(story.snapshot(), snapshot);
    }
    assert_eq!(story.beat(&mut b).assignment, Some(of_t(&[])));
    story.settle(&mut [&mut a, &mut b]);
    assert_eq!((count(&a.owned()), count(&b.owned())), (1, 1));
}

#[test]
fn nothing_new_is_told_until_the_log_has_it() {
    let (mut story, mut a, b) = pair();
    story.pass(1000);
    story.is_refusing = true;
    assert_eq!(story.send(b.at(-1)), refused(GroupError::NotCoordinator));
    assert!(story.modern().is_unwritten());
    assert_eq!(story.beat(&mut a).assignment, None, "it may go on as it is");
    assert_eq!(
        story.send(Client::new("c").heartbeat()),
        refused(GroupError::NotCoordinator)
    );
    story.is_refusing = false;
    assert_eq!(
        story.send(a.at(a.epoch())),
        refused(GroupError::Loading),
        "the log has a pause"
    );

    story.pass(5000);
    assert!(!story.modern().is_unwritten());
    let snapshot = story.snapshot();
    story.fail_over();
    assert_eq!(story.snapshot(), snapshot);
    assert!(story.modern().member("b").is_none());
}

#[test]
fn members_that_are_loaded_with_one_partition_all_revoke_it() {
    let (mut story, mut a, b) = pair();
    // The log lacks that `b` has gone, but has that `a` got its partitions.
    story.begin(b.at(-1));
    story.begin(a.heartbeat());
    let mut verdicts = [false, true].into_iter();
    story.drain_with(|| verdicts.next().map(|takes| (takes, takes)).expect("two batches"));
    story.fail_over();
    let assigned = |story: &Story, id| story.modern().member(id).expect("a member").assignment();
    assert_eq!((assigned(&story, "a"), assigned(&story, "b")), (a.owned(), of_t(&[])));

    a.is_full = true;
    story.pass(SESSION_MS - 1);
    (0..3).for_each(|_| _ = story.beat(&mut a));
    assert_eq!(count(&a.owned()), 2);
    story.pass(1);
    story.settle(&mut [&mut a]);
    assert_eq!(count(&a.owned()), 4);
}

#[test]
fn a_snapshot_that_is_ahead_of_the_log_may_end_at_any_record() {
    for cut in 0.. {
        let (mut story, mut a, mut b) = pair();
        story.begin(Client::new("c").heartbeat());
        story.begin(Client::new("d").heartbeat());
        story.begin(a.heartbeat());
        let snapshot = story.snapshot();
        let Some(written) = snapshot.get(..cut) else { break };
        story.log.extend_from_slice(written);
        story.fail_over();
        story.pass(SESSION_MS - 1);
        [&mut a, &mut b].into_iter().for_each(|client| _ = story.beat(client));
        story.pass(1);
        story.settle(&mut [&mut a, &mut b]);
        assert_eq!((count(&a.owned()), count(&b.owned())), (2, 2), "{cut} records");
        let snapshot = story.snapshot();
        story.fail_over();
        assert_eq!(story.snapshot(), snapshot, "{cut} records");
    }
}

#[test]
fn a_group_changes_its_type_only_with_the_last_record_of_a_snapshot() {
    let mut story = Story::new(2);
    let joined = story.join("", &[], |_| ()).expect("joined");
    story.sync(&joined, &[0, 1]).expect("synced");
    story.begin(Client::new("a").heartbeat());
    let (log, snapshot) = (story.log.clone(), story.snapshot());
    for cut in 0..=snapshot.len() {
        story.log = [&log, &snapshot[..cut]].concat();
        story.fail_over();
        let expected = match cut == snapshot.len() {
            true => (GroupType::Consumer, 2),
            false => (GroupType::Classic, 1),
        };
        assert_eq!((story.group().group_type(), story.group().member_count()), expected);
    }
}

#[test]
fn a_group_of_10_000_members_and_100_000_partitions_is_stored_and_loaded() {
    let mut story = Story::new(100_000);
    let mut clients: Vec<Client> = (0..10_000).map(|n| Client::new(&format!("member-{n}"))).collect();
    for _ in 0..5 {
        clients.iter_mut().for_each(|client| _ = story.beat(client));
        story.pass(1000);
        story.run_jobs();
    }
    assert!(story.state() == "Stable" && clients.iter().all(|client| count(&client.owned()) == 10));

    let snapshot = story.snapshot();
    story.log = [&snapshot, &snapshot[..snapshot.len() / 2]].concat();
    story.fail_over();
    story.beat(&mut clients[0]);
    story.run_jobs();
    for client in &mut clients {
        let before = client.owned();
        assert_eq!(story.beat(client).assignment, Some(before));
    }
    assert_eq!(story.state(), "Stable");
}
