//! The idempotent producer against the model.

use std::time::Duration;

use millrace_client::{
    Delivery, Error, ProduceError, ProducerConfig, Raw, ResponseError as E,
    network::Machine,
    partitioner::partition_of,
    producer::{Acks, Record},
};
use millrace_wire::kafka::apis::Api::Produce;

use super::{
    model::{Fault, INVALID_KEY, Model, TOPIC},
    seeds,
    world::World,
};

const SECOND: Duration = Duration::from_secs(1);

/// A producer whose first record, number 0, is acknowledged in partition 0.
fn started(config: ProducerConfig) -> World {
    let mut world = World::new(config, Model::new(2), 1);
    world.send(0, 0);
    world.flush().expect("acknowledged");
    world
}

/// Whether the record may be written, and why it has failed.
fn failure(delivery: &Delivery) -> (bool, Error) {
    match delivery.result() {
        Some(Err(Error::Produce(ProduceError::NotDelivered {
            may_be_written, cause, ..
        }))) => (may_be_written, *cause),
        other => panic!("no failure: {other:?}"),
    }
}

/// Sends 150 records under faults, and checks the logs against the deliveries. `odd` is the share of
/// records that brokers refuse. Returns the numbers of records that have failed although they are
/// valid, and of retries.
fn run_with_faults(seed: u64, config: ProducerConfig, odd: f64) -> (usize, u64) {
    let mut model = Model::new(3);
    (model.batch_bytes_max, model.produce_version_max) = (400, [8, 12, 13][seed as usize % 3]);
    let config = config.batch_bytes(700).buffer_bytes(20_000);
    let mut world = World::new(config, model, seed);
    world.fault_rate = [0.02, 0.1, 0.25, 0.0][seed as usize % 4];
    let mut sent = Vec::new();
    for number in 0..150 {
        let (is_odd, partition) = (world.random.f64() < odd, Some(world.random.i32(0..3)));
        let (len, key) = match (is_odd, world.random.bool()) {
            (true, true) => (500, None),
            (true, false) => (4, Some(INVALID_KEY)),
            (false, _) => (world.random.usize(4..100), None),
        };
        sent.push((is_odd, world.send_with(number, len, partition, key).expect("taken")));
        for _ in 0..world.random.u32(..3) {
            world.tick(Duration::from_millis(20));
        }
    }
    let flushed = world.flush();
    // Late requests arrive.
    (0..200).for_each(|_| world.tick(Duration::from_millis(1)));

    let logs = [0, 1, 2].map(|partition| world.model.visible(partition));
    assert!(
        logs.iter().all(|log| log.is_sorted_by(|a, b| a < b)),
        "seed {seed}: {logs:?}"
    );
    let (mut failed, mut innocent) = (0, 0);
    for (number, (is_odd, delivery)) in (0..).zip(&sent) {
        let offset = logs[delivery.partition() as usize].binary_search(&number).ok();
        if let Some(Ok(receipt)) = delivery.result() {
            assert_eq!(
                receipt.offset,
                Some(offset.map_or(-1, |it| it as i64)),
                "seed {seed}: record {number}"
            );
        } else {
            let (may_be_written, cause) = failure(delivery);
            assert!(
                may_be_written || offset.is_none(),
                "seed {seed}: record {number} is written: {cause}"
            );
            (failed, innocent) = (failed + 1, innocent + usize::from(!is_odd));
        }
    }
    let reported = match flushed {
        Ok(()) => 0,
        Err(Error::Produce(ProduceError::Incomplete { records, .. })) => records,
        Err(other) => panic!("seed {seed}: {other}"),
    };
    let status = world.producer.status();
    assert_eq!((reported, status.failed_records), (failed, failed), "seed {seed}");
    assert_eq!((status.pending_records, status.buffered_bytes), (0, 0), "seed {seed}");
    (innocent, status.retries)
}

#[test]
fn every_record_is_written_once_and_in_order_whatever_is_lost_or_late() {
    let mut retries = 0;
    for seed in seeds(100) {
        let config = ProducerConfig::new().linger(Duration::from_millis(seed % 5 / 4));
        let (failed, retried) = run_with_faults(seed, config.delivery_timeout(900 * SECOND), 0.0);
        assert_eq!(failed, 0, "seed {seed}");
        retries += retried;
    }
    assert!(retries > 1000, "{retries} retries");
}

#[test]
fn a_late_batch_behind_a_split_one_does_not_make_the_broker_forget_a_retry() {
    let config = ProducerConfig::new().linger(Duration::ZERO);
    // With this seed, a request of a closed connection has the fifth batch after an unacknowledged half.
    let (failed, _) = run_with_faults(1_798_706_930, config.delivery_timeout(900 * SECOND), 0.0);
    assert_eq!(failed, 0);
}

#[test]
fn records_that_fail_say_truly_whether_they_may_be_written() {
    let mut failed = 0;
    for seed in seeds(200) {
        let timeout = Duration::from_millis([100, 300, 900_000][(seed / 12) as usize % 3]);
        let (innocent, _) = run_with_faults(seed, ProducerConfig::new().delivery_timeout(timeout), 0.04);
        // Without faults and timeouts only the refused records fail.
        assert!(innocent == 0 || seed % 4 != 3 || timeout < SECOND, "seed {seed}");
        failed += innocent;
    }
    assert!(failed > 100, "{failed} valid records have failed");
}

#[test]
fn records_leave_at_once_until_five_requests_are_in_flight_and_are_batched_then() {
    let mut world = started(ProducerConfig::new());
    world.is_paused = true;
    for number in 1..=100 {
        world.send(number, 0);
        assert_eq!(world.unread(), number.min(5) as usize);
    }
    world.is_paused = false;
    world.flush().expect("acknowledged");
    assert_eq!(world.producer.status().requests, 1 + 5 + 1);
    assert_eq!(world.model.visible(0), Vec::from_iter(0..=100));
}

#[test]
fn a_second_batch_does_not_overtake_the_first_at_a_broker_that_does_not_know_the_producer() {
    let mut world = started(ProducerConfig::new());
    for numbers in [1..4, 4..7] {
        // The log forgets idle producers.
        world.run_for(60 * SECOND);
        world.model.logs[0].producers.clear();
        world
            .script
            .push_back((Produce, Some(Fault::Before(E::NotEnoughReplicas))));
        numbers.for_each(|number| drop(world.send(number, 0)));
        world.flush().expect("acknowledged");
    }
    assert_eq!(world.model.visible(0), Vec::from_iter(0..7));
}

#[test]
fn a_batch_lingers_until_its_time_its_size_or_a_flush() {
    let mut world = started(ProducerConfig::new().linger(SECOND).batch_bytes(1000));
    let first = world.send(1, 0);
    world.run_for(SECOND * 9 / 10);
    let second = world.send(2, 0);
    assert!(first.result().is_none() && !world.producer.needs_step());
    world.run_for(SECOND * 2 / 10);
    assert!(second.result().is_some());

    let full = world.send_with(3, 1000, Some(0), None).expect("taken");
    world.run_for(SECOND / 10);
    assert!(full.result().is_some());

    let start = world.now;
    world.send(4, 0);
    world.flush().expect("acknowledged");
    assert!(world.now - start < SECOND / 10);
    assert_eq!(world.producer.status().requests, 4);
}

#[test]
fn a_full_buffer_refuses_records_until_some_are_acknowledged() {
    let config = ProducerConfig::new().buffer_bytes(100_000).batch_bytes(10_000);
    let mut world = started(config.linger(100 * SECOND));
    world.is_paused = true;
    let append = |world: &mut World| world.producer.append::<Raw, _>(&Record::new(TOPIC, &[0; 1000]), 1);
    let taken = (0..1000).take_while(|_| append(&mut world).is_ok()).count();
    let refusal = append(&mut world).expect_err("full");
    assert!(matches!(refusal, Error::Produce(ProduceError::Full)) && refusal.is_retriable());
    assert!((50..100).contains(&taken), "{taken} records");
    assert!(world.producer.status().buffered_bytes < 111_000);

    let start = world.now;
    world.is_paused = false;
    world.send(1, 0);
    assert!(world.now - start < SECOND, "it has lingered");
}

#[test]
fn keys_choose_their_partition_and_other_records_take_turns_among_those_with_a_leader() {
    let mut model = Model::new(4);
    model.logs[2].leader = -1;
    let mut world = World::new(ProducerConfig::new().linger(SECOND), model, 1);
    let mut counts = [0; 4];
    for _ in 0..6 {
        let batch = [(); 3].map(|()| world.send_with(0, 4, None, None).expect("taken").partition());
        assert_eq!(batch, [batch[0]; 3]);
        counts[batch[0] as usize] += 1;
        world.flush().expect("acknowledged");
    }
    assert_eq!(counts, [2, 2, 0, 2]);
    for key in ["", "a", "b", "foobar"].map(str::as_bytes) {
        let delivery = world.send_with(0, 4, None, Some(key)).expect("taken");
        assert_eq!(delivery.partition() as usize, partition_of(key, 4));
    }
}

#[test]
fn a_record_that_expires_names_the_obstacle_and_later_ones_are_written() {
    let mut world = started(ProducerConfig::new().delivery_timeout(5 * SECOND));
    world
        .script
        .extend([(Produce, Some(Fault::Before(E::NotEnoughReplicas))); 100]);
    let (start, expired) = (world.now, world.send(1, 0));
    world.run_for(SECOND);
    let retrying = world.producer.status().retrying.expect("an obstacle").to_string();
    assert!(
        retrying.contains("partition 0 of topic t") && retrying.contains("NotEnoughReplicas"),
        "{retrying}"
    );
    assert!(world.flush().is_err());
    assert!((5 * SECOND..6 * SECOND).contains(&(world.now - start)));
    let (may_be_written, cause) = failure(&expired);
    assert!(
        !may_be_written && cause.to_string().contains("NotEnoughReplicas"),
        "{cause}"
    );

    world.script.clear();
    world.send(2, 0);
    world.flush().expect("a failure is reported once");
    assert_eq!(world.model.visible(0), [0, 2]);
}

#[test]
fn a_log_that_has_lost_acknowledged_records_takes_new_ones_under_a_new_epoch() {
    let mut world = started(ProducerConfig::new());
    world.send(1, 0);
    world.flush().expect("acknowledged");
    let log = &mut world.model.logs[0];
    log.records.pop();
    log.producers.get_mut(&1).expect("known").1.pop();
    (2..9).for_each(|number| drop(world.send(number, 0)));
    world.flush().expect("acknowledged");
    assert_eq!(world.model.visible(0), [0, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(world.model.logs[0].producers[&1].0, 1);
}

#[test]
fn a_batch_that_was_written_before_its_topic_lowered_the_limit_is_not_written_again_in_halves() {
    let mut world = started(ProducerConfig::new().linger(SECOND));
    let sent = [1, 2].map(|number| world.send_with(number, 100, Some(0), None).expect("taken"));
    world.is_mute = true;
    world.run_for(2 * SECOND);
    world.cut_all();
    (world.is_mute, world.model.batch_bytes_max) = (false, 200);
    assert!(world.flush().is_err());
    assert!(sent.iter().all(|delivery| failure(delivery).0));
    assert_eq!(world.model.visible(0), [0, 1, 2]);
}

#[test]
fn a_producer_that_runs_out_of_epochs_gets_a_new_id() {
    let mut model = Model::new(1);
    model.first_epoch = i16::MAX - 1;
    let mut world = World::new(ProducerConfig::new(), model, 1);
    for number in 0..4 {
        world.send_with(number, 4, Some(0), Some(INVALID_KEY)).expect("taken");
        world.send(number, 0);
        assert!(world.flush().is_err());
    }
    assert_eq!(world.model.visible(0), [0, 1, 2, 3]);
    assert!(world.model.producer_ids > 1);
}

#[test]
fn a_topic_that_is_created_again_gets_the_waiting_records_from_sequence_zero() {
    let mut world = started(ProducerConfig::new());
    world.model.topic_id = None;
    let (kept, orphan) = (world.send(1, 0), world.send(2, 1));
    world.run_for(10 * SECOND);
    assert!(kept.result().is_none());
    world.model.create_topic(2, 1);
    assert!(world.flush().is_err());
    assert_eq!(world.model.visible(0), [1]);
    assert_eq!(world.model.logs[0].producers[&1].1, [(0, 1, 0)]);
    let is_missing = |error| matches!(error, Error::Produce(ProduceError::UnknownPartition { count: 1, .. }));
    assert!(is_missing(failure(&orphan).1));
    assert!(world.send_with(3, 4, Some(1), None).is_err_and(is_missing));
}

#[test]
fn stop_on_failure_leaves_no_gap_in_a_partition() {
    let mut world = started(ProducerConfig::new().stop_on_failure(true).linger(SECOND));
    world.send(1, 0);
    let refused = world.send_with(2, 4, Some(0), Some(INVALID_KEY)).expect("taken");
    let later = world.send(3, 0);
    world.send(4, 1);
    assert!(world.flush().is_err());
    assert_eq!((world.model.visible(0), world.model.visible(1)), (vec![0, 1], vec![4]));
    assert_eq!(failure(&refused).1.code(), Some(E::InvalidRecord));
    let is_stopped = |error| matches!(error, Error::Produce(ProduceError::Stopped));
    assert!(is_stopped(failure(&later).1) && world.send_with(5, 4, Some(0), None).is_err_and(is_stopped));
}

#[test]
fn bad_records_are_refused_at_once() {
    let mut world = started(ProducerConfig::new().record_bytes_max(100).linger(SECOND));
    world.send(1, 0);
    let mut refusal = |record: Record<'_>| {
        let is_pending = |error: &Error| matches!(error, Error::Produce(ProduceError::TopicPending));
        let result =
            world.until(|it| Some(it.append::<Raw, _>(&record, 1)).filter(|it| !it.as_ref().is_err_and(is_pending)));
        result.expect_err("refused").to_string()
    };
    let record = |topic, len| Record::new(topic, &[0; 200][..len]).partition(0);
    for (record, expected) in [
        (record(TOPIC, 101), "101 bytes is larger than record_bytes_max"),
        // Its lengths make it too large.
        (record(TOPIC, 99), "108 bytes is larger than record_bytes_max"),
        (record(TOPIC, 4).partition(2), "has no partition 2"),
        (record(TOPIC, 4).partition(-1), "has no partition -1"),
        (record(TOPIC, 4).timestamp_ms(i64::MIN), "before 1970"),
        (record("", 4), "1 to 249 bytes"),
        (record("other", 4), "topic other does not exist"),
    ] {
        let said = refusal(record);
        assert!(said.contains(expected), "{said}");
    }
    world.send(2, 0);
    world.flush().expect("they were not taken");
    assert_eq!(world.model.visible(0), [0, 1, 2]);
}

#[test]
fn without_idempotence_the_order_holds_through_retries() {
    for (acks, offset) in [(Acks::Leader, Some(10)), (Acks::None, None)] {
        let mut world = started(ProducerConfig::new().acks(acks));
        if acks == Acks::Leader {
            world
                .script
                .push_back((Produce, Some(Fault::Before(E::NotLeaderOrFollower))));
        }
        let sent: Vec<Delivery> = (1..=10).map(|number| world.send(number, 0)).collect();
        world.flush().expect("acknowledged");
        world.run_for(SECOND);
        assert_eq!(sent[9].result().expect("flushed").expect("written").offset, offset);
        assert_eq!(
            (world.model.visible(0), world.model.producer_ids),
            (Vec::from_iter(0..=10), 0)
        );
    }
}

#[test]
fn deliveries_tell_of_a_producer_that_was_dropped_before_it_had_finished() {
    let mut world = started(ProducerConfig::new().in_flight_max(1));
    world.is_paused = true;
    let (sent, waiting) = (world.send(1, 0), world.send(2, 0));
    world.producer.abandon(world.now);
    assert!(!world.producer.is_finished());
    drop(world);
    assert!(matches!(failure(&sent), (true, Error::Closed)));
    assert!(matches!(failure(&waiting), (false, Error::Closed)));
}

#[test]
fn a_producer_is_held_up_while_a_batch_waits_for_a_response() {
    let mut world = started(ProducerConfig::new().in_flight_max(1));
    world.is_paused = true;
    for (number, is_held_up) in [(1, false), (2, true)] {
        world.send(number, 0);
        world.run_for(SECOND);
        assert_eq!(world.producer.is_held_up(), is_held_up, "record {number}");
    }
    world.is_paused = false;
    world.flush().expect("acknowledged");
    assert!(!world.producer.is_held_up());
}

/// A producer with one record for each of 50 partitions on the first broker, and of 50 on the second, which is down.
fn with_a_broker_down() -> (World, Vec<Delivery>) {
    let mut world = World::new(ProducerConfig::new().delivery_timeout(30 * SECOND), Model::new(100), 1);
    world.unreachable = Some(1);
    world.cut_all();
    let sent = Vec::from_iter((0..100).map(|partition| world.send(0, partition)));
    world.run_for(10 * SECOND);
    let status = world.producer.status();
    assert_eq!((status.acknowledged_records, status.stranded_partitions), (50, 50));
    (world, sent)
}

#[test]
fn stranded_records_go_on_when_their_broker_is_back_or_another_one_leads() {
    let (mut world, _) = with_a_broker_down();
    world.model.logs[1].leader = 0;
    world.run_for(5 * SECOND);
    assert_eq!(world.model.visible(1), [0]);
    assert_eq!(world.producer.status().stranded_partitions, 49);
    world.unreachable = None;
    world.flush().expect("all are acknowledged");
    assert_eq!(world.producer.status().acknowledged_records, 100);
}

#[test]
fn stranded_records_time_out_on_time() {
    let (mut world, sent) = with_a_broker_down();
    world.run_for(19 * SECOND);
    assert!(sent[1].result().is_none());
    world.run_for(SECOND + Duration::from_millis(1));
    assert!(matches!(failure(&sent[1]), (false, Error::TimedOut { .. })));
    assert_eq!(world.producer.status().failed_records, 50);
}
