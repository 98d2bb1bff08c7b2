//! Clients use more than their quotas allow. The debt stays, whichever connection comes next.

use std::rc::Rc;

use millrace_engine::{
    LeaderEpoch, Offset,
    kafka_batch::{self, NewRecord},
};
use millrace_net::kafka::{
    envelope,
    errors::ResponseError::{self, ThrottlingQuotaExceeded},
    messages::{ApiRequest, DeleteTopicsRequest, ProduceRequest, alter_client_quotas::*, create_topics::*},
};

use super::{
    Scene,
    steps::{latest_offset, poll},
};
use crate::{
    connection::{self, CLIENT_IP, Connection},
    logs,
    node::key,
    plan::Plan,
    requests::{self, FETCH, PRODUCE},
};

/// The client id that has the quota.
const SHARED: &str = "shared";
/// Bytes a second.
const LOW_RATE: u32 = 100;
const HIGH_RATE: u32 = 1 << 30;
const VALUE_BYTES: usize = 5_000;
/// What a value costs at [`LOW_RATE`], ms. It is more than two of a connection's longest pauses.
const DEBT_MS: i64 = 50_000;
/// Longest throttle time in a response, ms.
const TOLD_MAX_MS: i32 = 10_000;
/// Longest time for which a connection is not read, ms.
const PAUSE_MAX_MS: i64 = 20_000;

/// A connection with a client id.
struct Client(Rc<Connection>, &'static str);

impl Client {
    fn connect(scene: &Scene, id: &'static str) -> Self {
        Self(
            Rc::new(Connection::open(&scene.cluster, 0, CLIENT_IP).expect("it runs")),
            id,
        )
    }

    fn send(&self, version: i16, request: &impl ApiRequest) {
        let frame = envelope::encode_request(request, version, 0, self.1);
        self.0.write(&frame.expect("the version has these fields"));
    }

    /// `None` if the broker closes the connection instead.
    fn receive<Q: ApiRequest>(&self, scene: &mut Scene, version: i16) -> Option<Q::Response> {
        let connection = Rc::clone(&self.0);
        let frame = scene.run(async move |_| connection.next_frame().await)?;
        Some(connection::decode::<Q>(version, &frame))
    }

    fn ask<Q: ApiRequest>(&self, scene: &mut Scene, version: i16, request: &Q) -> Q::Response {
        self.send(version, request);
        self.receive::<Q>(scene, version).expect("the broker responds")
    }

    /// The throttle time, and the number of records unless the response has no topic.
    fn fetch(&self, scene: &mut Scene) -> (i32, Option<usize>) {
        let response = self.ask(
            scene,
            FETCH,
            &requests::fetch(key(0), LeaderEpoch::NONE, Offset(0), 1 << 20),
        );
        let (told_ms, data) = (response.throttle_time_ms, requests::fetched(response));
        (
            told_ms,
            data.map(|data| logs::records(data.records.unwrap_or_default()).len()),
        )
    }

    fn send_record(&self, scene: &Scene) {
        let record = NewRecord {
            key: None,
            value: Some(vec![0; VALUE_BYTES].into()),
            timestamp: scene.wire.now(),
        };
        let batch = kafka_batch::build(&[record], (-1, -1, -1));
        self.send(PRODUCE, &requests::produce([(key(0), batch)], 30_000));
    }

    /// The throttle time and the record's offset. `None` if the broker closes the connection instead.
    fn produced(&self, scene: &mut Scene) -> Option<(i32, i64)> {
        let response = self.receive::<ProduceRequest>(scene, PRODUCE)?;
        Some((
            response.throttle_time_ms,
            requests::produced(&response, key(0)).expect("it is appended").0,
        ))
    }

    fn create(&self, scene: &mut Scene, version: i16, name: &str, num_partitions: i32) -> Result<(), ResponseError> {
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.into(),
                num_partitions,
                replication_factor: 1,
                ..Default::default()
            }],
            ..Default::default()
        };
        let topic = self.ask(scene, version, &request).topics.remove(0);
        assert!(
            topic.error_code == 0 || names_the_quota(topic.error_message.as_deref()),
            "{topic:?}"
        );
        requests::result(topic.error_code)
    }
}

fn names_the_quota(message: Option<&str>) -> bool {
    message.is_some_and(|text| text.contains("controller mutation quota"))
}

fn one_broker() -> Scene {
    Scene::new(Plan::new(1).with_nodes(1))
}

/// Sets a quota of a client id, or the default of all client ids.
fn limit(scene: &mut Scene, client_id: Option<&str>, quota: &str, rate: u32) {
    let entries = vec![EntryData {
        entity: vec![EntityData {
            entity_type: "client-id".into(),
            entity_name: client_id.map(Into::into),
        }],
        ops: vec![OpData {
            key: quota.into(),
            value: rate.into(),
            remove: false,
        }],
    }];
    let request = AlterClientQuotasRequest {
        entries,
        validate_only: false,
    };
    assert_eq!(scene.request(0, 1, request).entries[0].error_code, 0);
    scene.until("all shards have the quota", |world| world.cluster.is_healthy());
}

/// A connection fetches a value on credit, and neither it nor another gets more. Returns it, and when it began.
fn fetch_on_credit(scene: &mut Scene) -> (Client, i64) {
    limit(scene, Some(SHARED), "consumer_byte_rate", LOW_RATE);
    assert_eq!(scene.produce(0, key(0), vec![0; VALUE_BYTES]), Ok(Offset(0)));
    let (first, second, began) = (
        Client::connect(scene, SHARED),
        Client::connect(scene, SHARED),
        scene.now,
    );
    assert_eq!(first.fetch(scene), (TOLD_MAX_MS, Some(1)));
    assert_eq!(second.fetch(scene), (TOLD_MAX_MS, None));
    assert_eq!(Client::connect(scene, "other").fetch(scene), (0, Some(1)));
    assert!(scene.now - began < 1_000);
    assert_eq!(first.fetch(scene), (TOLD_MAX_MS, None));
    assert!(scene.now - began >= PAUSE_MAX_MS);
    (first, began)
}

#[test]
fn fetches_return_nothing_until_the_debt_is_paid() {
    let scene = &mut one_broker();
    let (client, began) = fetch_on_credit(scene);
    assert_eq!([client.fetch(scene).1, client.fetch(scene).1], [None, Some(1)]);
    // The batch's header counts too.
    assert!(
        (DEBT_MS..DEBT_MS + 2_000).contains(&(scene.now - began)),
        "{} ms",
        scene.now - began
    );
}

#[test]
fn a_new_rate_clears_the_debt_of_fetches() {
    let scene = &mut one_broker();
    fetch_on_credit(scene);
    assert_eq!(Client::connect(scene, SHARED).fetch(scene).1, None);
    limit(scene, Some(SHARED), "consumer_byte_rate", HIGH_RATE);
    assert_eq!(Client::connect(scene, SHARED).fetch(scene), (0, Some(1)));
}

#[test]
fn records_beyond_the_debt_are_refused_and_stored_once_when_they_are_sent_again() {
    let scene = &mut one_broker();
    limit(scene, Some(SHARED), "producer_byte_rate", LOW_RATE);
    let send = |scene: &Scene, id| {
        let client = Client::connect(scene, id);
        client.send_record(scene);
        client
    };
    assert_eq!(send(scene, SHARED).produced(scene), Some((TOLD_MAX_MS, 0)));
    let (held, began) = (send(scene, SHARED), scene.now);
    assert_eq!(send(scene, "other").produced(scene), Some((0, 1)));
    assert!(scene.now - began < 1_000);
    assert_eq!(held.produced(scene), None);
    // The broker holds a request for 4 to 8 s, and looks at it every 100 ms.
    assert!(
        (4_000..8_200).contains(&(scene.now - began)),
        "{} ms",
        scene.now - began
    );
    poll(scene, "the log says why", |scene| {
        !scene
            .logged(0, "the quota producer_byte_rate of User:ANONYMOUS")
            .is_empty()
    });
    assert_eq!(send(scene, SHARED).produced(scene), None);

    let retry = send(scene, SHARED);
    scene.wait(2_000);
    assert_eq!(latest_offset(scene, 0, key(0)), Ok(2));
    limit(scene, Some(SHARED), "producer_byte_rate", HIGH_RATE);
    assert_eq!(retry.produced(scene), Some((0, 2)));
    scene.wait(1_000);
    assert_eq!(latest_offset(scene, 0, key(0)), Ok(3));
}

#[test]
fn changes_of_partitions_have_a_quota() {
    // Only from version 6 on does CreateTopics have an error for the quota (KIP-599).
    const OLD: i16 = 4;
    const NEW: i16 = 7;
    let create =
        |scene: &mut Scene, name, partitions| Client::connect(scene, SHARED).create(scene, NEW, name, partitions);
    let scene = &mut one_broker();
    limit(scene, None, "controller_mutation_rate", 2);
    // A burst is what the quota has allowed in the last 10 s: 20 partitions. What is admitted is made whole.
    scene.wait(10_000);
    let began = scene.now;
    assert_eq!([create(scene, "a", 15), create(scene, "b", 15)], [Ok(()); 2]);
    assert_eq!(create(scene, "c", 1), Err(ThrottlingQuotaExceeded));
    let delete = DeleteTopicsRequest {
        topic_names: vec!["a".into()],
        timeout_ms: 30_000,
        ..Default::default()
    };
    let refused = Client::connect(scene, SHARED)
        .ask(scene, 5, &delete)
        .responses
        .remove(0);
    assert_eq!(requests::result(refused.error_code), Err(ThrottlingQuotaExceeded));
    assert!(names_the_quota(refused.error_message.as_deref()), "{refused:?}");
    let image = scene.cluster.image();
    let sizes = ["a", "b", "c"].map(|name| image.topic(name).map(|topic| topic.partitions.len()));
    assert_eq!(sizes, [Some(15), Some(15), None]);

    // An old client is served, and then pauses for the 14 partitions beyond the burst.
    let old = Client::connect(scene, SHARED);
    assert_eq!(old.create(scene, OLD, "d", 4), Ok(()));
    assert!(scene.now - began < 2_000);
    assert_eq!(old.create(scene, OLD, "e", 4), Ok(()));
    assert!(
        (7_000..8_000).contains(&(scene.now - began)),
        "{} ms",
        scene.now - began
    );
    assert_eq!(create(scene, "c", 1), Err(ThrottlingQuotaExceeded));
    scene.wait(2_000);
    assert_eq!(create(scene, "c", 1), Ok(()));
}
