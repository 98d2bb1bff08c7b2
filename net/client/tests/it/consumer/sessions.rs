//! Fetch sessions (KIP-227).

use millrace_client::{
    consumer::{ConsumerConfig, Seek, TopicPartition},
    network::Machine,
};
use millrace_wire::kafka::{apis::Api, errors::ResponseError};
use uuid::Uuid;

use super::{
    brokers::{next, producer, subscribed, write},
    script::{Fault, SECOND, Script, key},
};
use crate::broker::Cluster;

/// A consumer that has read two records of each of three partitions.
fn idle() -> Script {
    let mut script = Script::subscribed(3, 2, ConsumerConfig::new());
    assert_eq!(script.story().len(), 6);
    script.sessions.served.clear();
    script
}

/// The requests since the last call, except those that change nothing in their session.
fn changes(script: &mut Script) -> Vec<String> {
    let served = std::mem::take(&mut script.sessions.served).into_iter();
    let lines = served.map(|(_, request)| {
        let asked = request.topics.iter().flat_map(|topic| &topic.partitions);
        let mut words: Vec<_> = asked
            .map(|it| format!("{}@{}", it.partition, it.fetch_offset))
            .collect();
        words.sort();
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| &topic.partitions);
        words.extend(forgotten.map(|partition| format!("-{partition}")));
        match request.session_epoch {
            -1 => words.insert(0, "close".into()),
            0 => words.insert(0, "full".into()),
            _ => {}
        }
        words.join(" ")
    });
    lines.filter(|line| !line.is_empty()).collect()
}

#[test]
fn requests_name_only_what_records_seeks_and_pauses_have_changed() {
    let script = &mut idle();
    // Partitions that responses leave out do not count as stalled.
    assert!(script.poll(100 * SECOND).is_none());
    assert!(script.sessions.served.len() > 100 && changes(script).is_empty());
    script.logs[1].write(1);
    assert_eq!([script.story(), changes(script)], [["t-1 [2]"], ["1@3"]]);
    script.consumer.seek(&key(0), Seek::Offset(1)).expect("assigned");
    assert_eq!(script.story(), ["t-0 [1]"]);
    assert_eq!(changes(script), ["0@1", "0@2"]);
    script.consumer.pause(&key(2)).expect("assigned");
    script.logs[2].write(1);
    assert!(script.story().is_empty());
    assert_eq!(changes(script), ["-2"]);
    script.consumer.resume(&key(2)).expect("assigned");
    assert_eq!(script.story(), ["t-2 [2]"]);
    assert_eq!(changes(script), ["2@2", "2@3"]);
}

#[test]
fn a_session_in_doubt_is_replaced_and_the_application_hears_nothing() {
    let troubles: [fn(&mut Script); 3] = [
        |script| script.sessions.open.clear(),
        |script| {
            script
                .faults
                .push((Api::Fetch, Fault::Code(ResponseError::InvalidFetchSessionEpoch)))
        },
        |script| script.faults.push((Api::Fetch, Fault::Close)),
    ];
    for trouble in troubles {
        let script = &mut idle();
        trouble(script);
        assert!(script.story().is_empty());
        assert!(changes(script).iter().any(|line| line.starts_with("full")));
        script.logs[0].write(1);
        assert_eq!([script.story(), changes(script)], [["t-0 [2]"], ["0@3"]]);
    }
}

#[test]
fn without_a_session_every_request_is_full() {
    let script = &mut idle();
    script.sessions.is_full = true;
    script.sessions.open.clear();
    assert!(script.story().is_empty());
    let changes = changes(script);
    assert!(
        changes.len() > 3 && changes.iter().all(|line| line == "full 0@2 1@2 2@2"),
        "{changes:?}"
    );
}

#[test]
fn a_high_watermark_that_the_session_reported_to_an_earlier_assignment_still_holds() {
    let mut script = Script::new(2, ConsumerConfig::new());
    script.logs[1].write(2);
    let all = [(key(0), Seek::Offset(0)), (key(1), Seek::Offset(2))];
    script.consumer.assign(all.clone()).expect("partitions");
    script.run(2 * SECOND);
    script.consumer.assign([all[0].clone()]).expect("a partition");
    script.consumer.assign(all).expect("partitions");
    script.run(2 * SECOND);
    assert_eq!(script.consumer.high_watermark(&key(1)), Some(2));
}

#[test]
fn a_topic_that_is_created_again_leaves_nothing_of_its_old_id_in_a_session() {
    let script = &mut idle();
    script.topic_id = Uuid::from_u128(2);
    assert!(script.story().contains(&"t-2 [0, 1]".to_owned()));
    script.sessions.served.clear();
    script.run(2 * SECOND);
    assert!(script.sessions.served.len() <= 4 && script.sessions.open.len() == 1);
}

#[test]
fn a_session_is_closed_when_its_broker_has_nothing_to_serve_and_with_the_consumer() {
    let script = &mut idle();
    for log in &mut script.logs {
        (log.leader, log.epoch) = (2, 1);
    }
    assert!(script.story().is_empty());
    assert_eq!(Vec::from_iter(script.sessions.open.keys().map(|(node, _)| *node)), [2]);
    script.consumer.close();
    script.run(SECOND / 100);
    assert!(script.consumer.close_result().is_some());
    script.run(SECOND);
    assert!(script.consumer.is_finished() && script.sessions.open.is_empty());
}

#[test]
fn a_real_brokers_session_follows_pauses_and_seeks() {
    let cluster = Cluster::shared();
    let (topic, producer) = (cluster.topic(2), producer(&cluster));
    let config = ConsumerConfig::new().push(false).fetch_wait(SECOND / 20);
    let (mut consumer, second) = (subscribed(&cluster, &topic, config), TopicPartition::new(&*topic, 1));
    write(&producer, &topic, 2, 0..1);
    assert_eq!([next(&mut consumer), next(&mut consumer)], [0, 0]);
    consumer.pause(&second).expect("assigned");
    for number in 1..4 {
        write(&producer, &topic, 2, number..number + 1);
        assert_eq!(next(&mut consumer), number);
    }
    consumer.resume(&second).expect("assigned");
    assert_eq!([(); 3].map(|()| next(&mut consumer)), [1, 2, 3]);
    consumer.seek(&second, Seek::Offset(2)).expect("assigned");
    assert_eq!([(); 2].map(|()| next(&mut consumer)), [2, 3]);
    assert!(consumer.recv_timeout(SECOND / 5).expect("no failure").is_none());
}
