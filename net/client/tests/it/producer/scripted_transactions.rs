//! The transactional producer against the model.

use std::time::Duration;

use millrace_client::{
    Error, ProduceError, ProducerConfig, ResponseError as E,
    consumer::{GroupMetadata, Offsets, Position, TopicPartition},
    machines::ProducerMachine,
    network::Machine,
    producer::Recovery,
};
use millrace_wire::kafka::apis::Api::{self, AddOffsetsToTxn, AddPartitionsToTxn, EndTxn, Produce, TxnOffsetCommit};

use super::{
    model::{Fault, INVALID_KEY, Model},
    seeds,
    world::World,
};

/// A producer with an open transaction, on a cluster with this version of the protocol.
fn begun(version: i16, seed: u64) -> World {
    let mut model = Model::new(3);
    model.transaction_version = version;
    let mut world = World::new(ProducerConfig::new().transactional_id("id"), model, seed);
    world.until(ProducerMachine::poll_begin).expect("begun");
    world
}

fn send_offset(world: &mut World, offset: i64) -> Result<(), Error> {
    let offsets = Offsets::from([(TopicPartition::new("input", 0), Position::new(offset))]);
    world
        .producer
        .send_offsets(&GroupMetadata::new("group", 1, "member", None), &offsets)
}

fn recovery(result: Result<(), Error>) -> Recovery {
    result.expect_err("it fails").recovery()
}

/// Aborts, and commits another transaction with the record 100.
fn abort_and_go_on(world: &mut World) {
    world.until(ProducerMachine::poll_abort).expect("aborted");
    world.until(ProducerMachine::poll_begin).expect("begun");
    world.send(100, 0);
    world.until(ProducerMachine::poll_commit).expect("committed");
    world.flush().expect("the aborted records are not reported again");
    assert_eq!(world.model.visible(0), [100]);
}

#[test]
fn exactly_the_committed_transactions_count_whatever_fails() {
    let (mut commits, mut forced_aborts) = (0, 0);
    for seed in seeds(100) {
        let mut world = begun(1 + (seed % 2) as i16, seed);
        world.fault_rate = [0.0, 0.03, 0.15][seed as usize % 3];
        // Version 1 cannot tell a late request from one of the next transaction: hence KIP-890.
        world.has_late_requests = seed % 2 == 1;
        let (mut expected, mut expected_offsets) = (vec![Vec::new(); 3], Vec::new());
        for round in 0..12 {
            let mut sent = Vec::new();
            for number in (0..world.random.u32(..8)).map(|number| 10 * round + number) {
                let (partition, is_invalid) = (world.random.i32(0..3), world.random.f64() < 0.03);
                let taken = world.send_with(number, 4, Some(partition), is_invalid.then_some(INVALID_KEY));
                assert!(
                    taken.err().is_none_or(|it| it.recovery() == Recovery::Abort),
                    "seed {seed}"
                );
                sent.push((partition as usize, number));
                world.tick(Duration::from_millis(1));
            }
            let has_offset = world.random.bool() && send_offset(&mut world, round.into()).is_ok();
            let coordinator = &mut world.model.coordinator;
            if seed % 2 == 1 && coordinator.open.is_some() && world.random.f64() < 0.1 {
                // The transaction times out, which a producer survives in version 2.
                coordinator.fence(Some(coordinator.epoch));
                world.fault_rate = 0.0;
            }
            match (world.random.f64() < 0.8).then(|| world.until(ProducerMachine::poll_commit)) {
                Some(Ok(())) => {
                    commits += 1;
                    sent.into_iter()
                        .for_each(|(partition, number)| expected[partition].push(number));
                    expected_offsets.extend(has_offset.then_some(i64::from(round)));
                }
                failed => {
                    forced_aborts += u32::from(failed.is_some());
                    assert!(failed.is_none_or(|it| recovery(it) == Recovery::Abort), "seed {seed}");
                    world
                        .until(ProducerMachine::poll_abort)
                        .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
                }
            }
            world
                .until(ProducerMachine::poll_begin)
                .unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
        let coordinator = &world.model.coordinator;
        let committed = (coordinator.offsets.iter()).filter(|(_, it)| coordinator.outcomes.get(*it) == Some(&true));
        let mut offsets: Vec<i64> = committed.map(|(offset, _)| *offset).collect();
        offsets.dedup();
        assert_eq!(offsets, expected_offsets, "seed {seed}");
        assert_eq!([0, 1, 2].map(|it| world.model.visible(it))[..], expected, "seed {seed}");
    }
    assert!(
        commits > 500 && forced_aborts > 50,
        "{commits} commits, {forced_aborts} forced aborts"
    );
}

#[test]
fn each_version_of_the_protocol_sends_its_own_requests() {
    let first: &[(Api, i16)] = &[
        (AddPartitionsToTxn, 3),
        (Produce, 11),
        (AddOffsetsToTxn, 4),
        (TxnOffsetCommit, 4),
        (EndTxn, 4),
    ];
    let second: &[(Api, i16)] = &[(Produce, 13), (TxnOffsetCommit, 5), (EndTxn, 5)];
    for (version, expected) in [(1, first), (2, second)] {
        let mut world = begun(version, 1);
        world.model.seen.clear();
        world
            .until(ProducerMachine::poll_commit)
            .expect("an empty transaction needs no request");
        world.until(ProducerMachine::poll_begin).expect("begun");
        world.send(1, 0);
        world.flush().expect("acknowledged");
        send_offset(&mut world, 1).expect("open");
        world.until(ProducerMachine::poll_commit).expect("committed");
        world
            .model
            .seen
            .retain(|(api, _)| first.iter().any(|(known, _)| known == api));
        assert_eq!(world.model.seen, expected);
    }
}

#[test]
fn a_producer_with_a_successor_is_fenced_for_good() {
    for (version, writes_again) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut world = begun(version, 1);
        world.send(1, 0);
        world.flush().expect("acknowledged");
        world.model.coordinator.fence(None);
        // The successor's transaction must stay open.
        world.model.coordinator.open = Some([0].into());
        if writes_again {
            world.send(2, 0);
        }
        let epoch = world.model.coordinator.epoch;
        for call in [
            ProducerMachine::poll_commit,
            ProducerMachine::poll_abort,
            ProducerMachine::poll_begin,
        ] {
            let result = world.until(call);
            assert!(
                matches!(result, Err(Error::Produce(ProduceError::Fenced { .. }))),
                "{result:?}"
            );
        }
        assert_eq!((world.model.visible(0), world.model.coordinator.epoch), (vec![], epoch));
    }
}

#[test]
fn offsets_of_a_member_that_has_lost_its_partitions_abort_the_transaction() {
    for version in [1, 2] {
        let mut world = begun(version, 1);
        world
            .script
            .push_back((TxnOffsetCommit, Some(Fault::Before(E::IllegalGeneration))));
        world.send(1, 0);
        send_offset(&mut world, 1).expect("open");
        assert_eq!(recovery(world.until(ProducerMachine::poll_commit)), Recovery::Abort);
        assert_eq!(recovery(world.until(ProducerMachine::poll_begin)), Recovery::Abort);
        abort_and_go_on(&mut world);
    }
}

#[test]
fn a_commit_that_may_have_happened_is_never_reported_as_an_abort() {
    let mut world = begun(2, 1);
    world.script.push_back((EndTxn, Some(Fault::After(E::NotCoordinator))));
    world
        .script
        .push_back((EndTxn, Some(Fault::Before(E::InvalidTxnState))));
    world.send(1, 0);
    assert_eq!(recovery(world.until(ProducerMachine::poll_commit)), Recovery::Fatal);

    // The application gives up waiting for its commit, and calls `abort`.
    let mut world = begun(2, 1);
    world.send(1, 0);
    world.flush().expect("acknowledged");
    world.is_mute = true;
    assert!(world.producer.poll_commit().is_none());
    world.run_for(Duration::from_secs(1));
    world.is_mute = false;
    let refusal = world.until(ProducerMachine::poll_abort).expect_err("too late");
    assert!(refusal.to_string().contains("was committed"), "{refusal}");
    world.until(ProducerMachine::poll_commit).expect("it has the result");
    assert_eq!(world.model.visible(0), [1]);
}

#[test]
fn a_commit_that_meets_the_abort_after_a_timeout_is_not_fatal() {
    let mut world = begun(2, 1);
    world.send(1, 0);
    world.flush().expect("acknowledged");
    let coordinator = &mut world.model.coordinator;
    coordinator.fence(Some(coordinator.epoch));
    let markers_are_written = Fault::Before(E::ConcurrentTransactions);
    world.script.push_back((EndTxn, Some(markers_are_written)));
    assert_eq!(recovery(world.until(ProducerMachine::poll_commit)), Recovery::Abort);
    abort_and_go_on(&mut world);
}

#[test]
fn calls_in_the_wrong_order_change_nothing() {
    let mut world = begun(2, 1);
    let is_wrong = |error| matches!(error, Error::Produce(ProduceError::WrongState { .. }));
    assert!(world.until(ProducerMachine::poll_begin).is_err_and(is_wrong));
    world.until(ProducerMachine::poll_abort).expect("aborted");
    assert!(world.until(ProducerMachine::poll_commit).is_err_and(is_wrong));
    assert!(world.send_with(1, 4, None, None).is_err_and(is_wrong));
    assert!(send_offset(&mut world, 1).is_err_and(is_wrong));
    abort_and_go_on(&mut world);

    let mut plain = World::new(ProducerConfig::new(), Model::new(1), 1);
    assert!(plain.until(ProducerMachine::poll_begin).is_err_and(is_wrong));
}

#[test]
fn a_producer_that_is_closed_aborts_its_transaction_and_says_so() {
    let mut world = begun(2, 1);
    world.send(1, 0);
    world.flush().expect("acknowledged");
    assert!(world.producer.start_close().is_err());
    world.until(|producer| producer.is_finished().then_some(()));
    assert_eq!(world.model.coordinator.outcomes, [false]);
}

#[test]
fn a_close_that_gives_up_records_does_not_commit_the_others() {
    for version in [1, 2] {
        let mut world = begun(version, 1);
        world.send(1, 0);
        world.flush().expect("acknowledged");
        world
            .script
            .extend([(Produce, Some(Fault::Before(E::NotEnoughReplicas))); 100]);
        world.send(2, 0);
        assert!(world.producer.poll_commit().is_none());
        world.producer.start_close().expect("the commit goes on");
        world.run_for(Duration::from_secs(1));
        assert!(world.producer.finish_close(&Error::Closed).is_err());
        world.until(|producer| producer.is_finished().then_some(()));
        assert_eq!(world.model.coordinator.outcomes, [false]);
    }
}
