//! Members of share groups, and the state of their partitions.

use millrace_cluster::group::modern::{ShareChange, ShareWork};

use super::*;

fn work(story: &mut Story) -> ShareWork {
    match story.groups.poll_job() {
        Some(Job::ShareState(work)) => work,
        other => panic!("{other:?}"),
    }
}

fn done(story: &mut Story, work: &ShareWork, failed: &[Uuid]) {
    story.groups.share_work_done(work, failed, story.now);
    story.drain();
}

/// The partitions that are initialized, with their start offsets, and those that are deleted.
fn calls(work: &ShareWork) -> (Vec<(u32, Option<i64>)>, Vec<u32>) {
    let initialize = work.initialize.iter().map(|(key, start)| (key.partition, *start));
    (
        initialize.collect(),
        work.delete.iter().map(|key| key.partition).collect(),
    )
}

fn change(story: &mut Story, change: &ShareChange) -> Result<ShareWork, GroupError> {
    let work = story.groups.begin_share_change(&"user".into(), "g", change, story.now);
    story.drain();
    work
}

#[test]
fn a_partition_is_assigned_once_it_has_state_and_a_new_one_begins_at_0() {
    let (mut story, mut w) = (Story::new(2), Client::worker("w"));
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[])));
    let first = work(&mut story);
    assert_eq!(calls(&first), (vec![(0, None), (1, None)], vec![]));
    done(&mut story, &first, &first.topics());
    assert_eq!(story.beat(&mut w).assignment, None);
    assert!(story.groups.poll_job().is_none(), "it pauses after a failure");
    story.pass(100);
    assert_eq!(calls(&work(&mut story)), calls(&first));

    story.fail_over();
    let again = work(&mut story);
    assert_eq!(calls(&again), calls(&first));
    story.topic("t", 3);
    story.beat(&mut w);
    done(&mut story, &again, &[]);
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[0, 1])));

    story.fail_over();
    let grown = work(&mut story);
    assert_eq!(calls(&grown), (vec![(2, Some(0))], vec![]));
    done(&mut story, &grown, &[]);
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[0, 1, 2])));

    story.delete_topic("t");
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[])));
    assert_eq!(story.modern().initialized_topics().count(), 0);
}

#[test]
fn workers_share_partitions_and_never_wait_for_each_other() {
    let (mut story, mut v, mut w) = (Story::new(1), Client::worker("v"), Client::worker("w"));
    story.settle(&mut [&mut v]);
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[0])));
    assert_eq!((story.state(), story.modern().assignor_name()), ("Stable", "simple"));

    let before = v.epoch();
    assert_eq!(story.beat(&mut v).member_epoch, w.epoch());
    assert_eq!(
        story.send(v.at(before)).expect("a lost response").member_epoch,
        w.epoch()
    );
    assert_eq!(story.send(v.at(w.epoch() + 1)), refused(GroupError::FencedMemberEpoch));
    story.set().share.max_size = 2;
    assert_eq!(
        story.send(Client::worker("x").heartbeat()),
        refused(GroupError::GroupFull)
    );

    story.fail_over();
    story.settle(&mut [&mut v, &mut w]);
    assert_eq!((v.owned(), w.owned(), v.epoch()), (of_t(&[0]), of_t(&[0]), before + 1));
    let not_found = Err(GroupError::GroupNotFound);
    assert_eq!(
        story
            .groups
            .check_commit("g", caller("v", v.epoch()), true, &[], story.now),
        not_found
    );
    assert_eq!(
        story.groups.check_transactional_commit("g", caller("", -1), &[]),
        not_found
    );
    assert_eq!(story.group().check_fetch(None, -1), not_found);
    assert_eq!(
        story.groups.leave("g", "v", None, story.now),
        Err(GroupError::UnknownMember)
    );

    story.pass(2_000_000);
    assert_eq!(story.state(), "Empty");
    assert!(
        story
            .groups
            .expiring(&story.groups.ids(), story.now + 2_000_000)
            .is_empty()
    );
}

#[test]
fn a_group_is_deleted_after_its_state_also_by_the_next_coordinator() {
    let (mut story, mut w) = (Story::new(2), Client::worker("w"));
    story.settle(&mut [&mut w]);
    assert_eq!(
        change(&mut story, &ShareChange::DeleteAll).err(),
        Some(GroupError::NonEmptyGroup)
    );
    story.send(w.at(-1)).expect("left");
    assert_eq!(story.groups.delete("g"), Err(GroupError::HasShareState));

    let deletion = change(&mut story, &ShareChange::DeleteAll).expect("begun");
    assert_eq!(calls(&deletion), (vec![], vec![0, 1]));
    assert_eq!(story.send(w.at(0)), refused(GroupError::Loading));
    assert_eq!(
        change(&mut story, &ShareChange::DeleteAll).err(),
        Some(GroupError::Loading)
    );

    story.fail_over();
    assert_eq!(story.groups.delete("g"), Err(GroupError::HasShareState));
    let again = work(&mut story);
    assert_eq!(calls(&again), calls(&deletion));
    done(&mut story, &again, &[]);
    assert_eq!(story.groups.delete("g"), Ok(()));
    story.drain();
    story.fail_over();
    assert!(story.groups.ids().is_empty());
}

#[test]
fn an_operator_sets_up_a_group_and_deletes_one_topic() {
    let (mut story, t, u) = (Story::new(2), id_of("t"), id_of("u"));
    story.topic("u", 1);
    assert_eq!(
        change(&mut story, &ShareChange::Delete(vec![t])).err(),
        Some(GroupError::GroupNotFound)
    );
    let alter = change(&mut story, &ShareChange::Alter(vec![t, u])).expect("begun");
    assert_eq!(calls(&alter), (vec![(0, None), (1, None), (0, None)], vec![]));
    done(&mut story, &alter, &[]);

    // The deletion fails, so that a member finds old state in the way.
    let deletion = change(&mut story, &ShareChange::Delete(vec![t])).expect("begun");
    done(&mut story, &deletion, &[t]);
    assert_eq!(story.modern().initialized_topics().collect::<Vec<_>>(), [(u, "u", 1)]);
    let mut w = Client::worker("w");
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[])));
    story.fail_over();
    let renewed = work(&mut story);
    assert_eq!(calls(&renewed), (vec![(0, None), (1, None)], vec![0, 1]));
    done(&mut story, &renewed, &[]);
    assert_eq!(story.beat(&mut w).assignment, Some(of_t(&[0, 1])));

    let (mut consumers, ..) = pair();
    assert_eq!(
        change(&mut consumers, &ShareChange::Alter(vec![t])).err(),
        Some(GroupError::GroupNotFound)
    );
}

#[test]
fn groups_that_stay_without_members_have_a_limit() {
    let mut story = Story::new(1);
    let mut use_group = |n: usize| {
        let worker = Client::worker("w").with(|full| full.group = format!("{n:010000}"));
        story.send(worker.heartbeat())?;
        story.send(worker.at(-1))
    };
    let refusal = (0..100).map(&mut use_group).find(Result::is_err);
    assert_eq!(refusal, Some(refused(GroupError::NoRoomForOffsets)));
}
