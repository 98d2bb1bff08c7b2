//! Replicas that compete for one log, which fails, confirms late and is compacted.

use std::{
    cell::RefCell,
    collections::{BTreeMap, HashSet},
};

use futures_lite::future::{self, block_on};
use millrace_schemas::{
    AppendError, Call, Fetched, Record, Replica, SchemaLog, SkippedRecord, Standing, Unavailable, Unrestricted,
};
use millrace_values::SchemaId;
use serde_json::Value;

use crate::registry::{numbered, proto};

#[derive(Default)]
struct Topic {
    records: Vec<(i64, Record)>,
    end: i64,
}

impl Topic {
    /// Keeps the last record of each key among the first `count`, also a tombstone.
    fn compact(&mut self, count: usize) {
        let mut seen = HashSet::new();
        let cleaned: Vec<_> = self
            .records
            .drain(..count)
            .rev()
            .filter(|(_, record)| seen.insert(record.key.clone()))
            .collect();
        self.records.splice(..0, cleaned.into_iter().rev());
    }
}

/// One node's way to the topic.
struct Link<'a> {
    topic: &'a RefCell<Topic>,
    random: fastrand::Rng,
    /// The mean number of steps for each one that fails. With 0, no step fails.
    failure_odds: u32,
    pauses_left: u32,
    loses_next_confirmation: bool,
}

impl<'a> Link<'a> {
    fn new(topic: &'a RefCell<Topic>, seed: u64, failure_odds: u32) -> Self {
        Self {
            topic,
            random: fastrand::Rng::with_seed(seed),
            failure_odds,
            pauses_left: u32::MAX,
            loses_next_confirmation: false,
        }
    }

    /// Lets other replicas run, and says whether the step fails.
    async fn step(&mut self) -> Result<(), Unavailable> {
        for _ in 0..self.random.u32(..3) {
            future::yield_now().await;
        }
        let fails = self.failure_odds > 0 && self.random.u32(..self.failure_odds) == 0;
        if fails {
            Err(Unavailable::because("a fault"))
        } else {
            Ok(())
        }
    }
}

impl SchemaLog for Link<'_> {
    async fn read(&mut self, offset: i64) -> Result<Fetched, Unavailable> {
        self.step().await?;
        let topic = self.topic.borrow();
        let later = topic.records.iter().filter(|(at, _)| *at >= offset);
        let records: Vec<_> = later.take(self.random.usize(1..20)).cloned().collect();
        let end = records.last().map_or(topic.end, |(at, _)| at + 1);
        let is_complete = end == topic.end;
        Ok(Fetched::Records {
            records,
            end,
            is_complete,
            standing: Standing::default(),
        })
    }

    async fn append(&mut self, offset: i64, records: &[Record]) -> Result<usize, AppendError> {
        self.step().await.map_err(AppendError::Uncertain)?;
        if self.topic.borrow().end != offset {
            return Err(AppendError::NotNow(Unavailable::because("another change")));
        }
        let count = self.random.usize(1..=records.len());
        self.topic
            .borrow_mut()
            .records
            .extend((offset..).zip(records[..count].iter().cloned()));
        self.topic.borrow_mut().end += count as i64;
        if std::mem::take(&mut self.loses_next_confirmation) {
            return Err(AppendError::Uncertain(Unavailable::because("no confirmation")));
        }
        self.step().await.map_err(AppendError::Uncertain)?;
        Ok(count)
    }

    async fn pause(&mut self) -> bool {
        self.pauses_left = self.pauses_left.saturating_sub(1);
        self.pauses_left > 0
    }

    fn note_skipped(&mut self, offset: i64, cause: &SkippedRecord) {
        panic!("offset {offset}: {cause}");
    }
}

/// The body, or else the status.
async fn serve(replica: &mut Replica, link: &mut Link<'_>, request: &str, body: &Value) -> Result<Value, u16> {
    let (method, target) = request.split_once(' ').expect("a method and a target");
    let call = Call::parse(method, target, body.to_string().into()).expect("a route");
    replica.catch_up(link).await.map_err(|response| response.status)?;
    match replica.serve(link, &call, &Unrestricted).await {
        response if response.status == 200 => Ok(serde_json::from_str(&response.body).expect("JSON")),
        response => Err(response.status),
    }
}

/// Registers and deletes, and notes the schema of each id that it is told.
async fn write(mut link: Link<'_>, told: &RefCell<BTreeMap<i64, Value>>) -> Replica {
    let mut replica = Replica::default();
    for _ in 0..60 {
        link.pauses_left = 5;
        let subject = format!("/subjects/s{}", link.random.u32(..4));
        let version = format!("{subject}/versions/{}", link.random.u32(1..5));
        let request = match link.random.u32(..12) {
            0 | 1 => format!("DELETE {subject}"),
            2 | 3 => format!("DELETE {subject}?permanent=true"),
            4 => format!("DELETE {version}"),
            5 => format!("DELETE {version}?permanent=true"),
            _ => format!("POST {subject}/versions"),
        };
        let schema = numbered(link.random.usize(..40));
        if let Ok(response) = serve(&mut replica, &mut link, &request, &schema).await
            && let Some(id) = response["id"].as_i64()
        {
            let mut told = told.borrow_mut();
            assert_eq!(
                *told.entry(id).or_insert(schema.clone()),
                schema,
                "the id {id} is given out twice"
            );
        }
        if link.random.u32(..10) == 0 {
            let mut topic = link.topic.borrow_mut();
            let count = link.random.usize(..=topic.records.len());
            topic.compact(count);
        }
        if link.random.u32(..10) == 0 {
            replica = Replica::default();
        }
    }
    replica
}

#[test]
fn no_id_is_given_out_twice_and_all_replicas_agree() {
    for seed in 0..100 {
        println!("seed {seed}");
        let topic = RefCell::default();
        let told = RefCell::default();
        let writer = |node: u64| write(Link::new(&topic, seed * 3 + node, 8), &told);
        let (first, (second, third)) = block_on(future::zip(writer(0), future::zip(writer(1), writer(2))));
        assert!(told.borrow().len() > 10);
        let link = &mut Link::new(&topic, seed, 0);
        let states = [first, second, third, Replica::default()]
            .map(|mut replica| block_on(serve(&mut replica, link, "GET /schemas?deleted=true", &Value::Null)));
        assert!(
            states[0].is_ok() && states.iter().all(|state| *state == states[0]),
            "{states:#?}"
        );
    }
}

#[test]
fn a_change_without_a_confirmation_is_neither_made_twice_nor_refused() {
    let topic = RefCell::default();
    let link = &mut Link::new(&topic, 1, 0);
    let replica = &mut Replica::default();
    let mut unconfirmed = |request: &str, body: &Value| {
        link.loses_next_confirmation = true;
        block_on(serve(replica, link, request, body))
    };
    for number in 1..=3 {
        assert_eq!(
            unconfirmed("POST /subjects/s/versions", &numbered(number)).expect("found again")["id"],
            number
        );
    }
    assert_eq!(
        unconfirmed("DELETE /subjects/s/versions/latest", &Value::Null),
        Err(503)
    );
    assert_eq!(unconfirmed("DELETE /subjects/s/versions/1", &Value::Null), Err(503));
    assert_eq!(
        unconfirmed("GET /subjects/s/versions", &Value::Null),
        Ok(Value::from([2]))
    );
}

#[test]
fn only_known_ids_are_served_without_the_log() {
    let topic = RefCell::default();
    let link = &mut Link::new(&topic, 1, 0);
    let mut replica = Replica::default();
    block_on(serve(&mut replica, link, "POST /subjects/s/versions", &numbered(1))).expect("registered");
    let lookups = replica.lookups();
    let serves = |target| lookups.serve(&Call::parse("GET", target, Vec::new()).expect("a route"), &Unrestricted);
    assert!(serves("/schemas/ids/1").is_some());
    assert!(serves("/schemas/ids/2").is_none() && serves("/subjects/s/versions/latest").is_none());
    assert!(lookups.has_version("s", SchemaId::Number(1)));
    assert!(!lookups.has_version("other", SchemaId::Number(1)) && !lookups.has_version("s", SchemaId::Number(2)));

    let long = proto(&String::from_iter(
        (0..2_000).map(|number| format!("message M{number} {{}}")),
    ));
    block_on(serve(&mut replica, link, "POST /subjects/long/versions", &long)).expect("registered");
    assert!(serves("/schemas/ids/2").is_some() && serves("/schemas/ids/2?format=serialized").is_none());

    link.failure_odds = 1;
    link.pauses_left = 3;
    assert_eq!(
        block_on(serve(&mut replica, link, "GET /schemas/ids/3", &Value::Null)),
        Err(503)
    );
}
