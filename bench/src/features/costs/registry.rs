//! Rows of the schema registry, and of the records that it describes.

use std::{
    fs::{self, File},
    thread,
    time::{Duration, Instant},
};

use millrace_client::{Config, Producer, ProducerConfig, producer::Record, requests::wire};
use serde_json::{Value, json};

use super::{
    requests::{batch, check, eventually, write},
    rows::Peer,
    site::Site,
};
use crate::{
    Outcome,
    features::{client::PATIENCE, unique_name},
    machine::host,
    target::free_port,
};

/// A registry, with one connection to it.
struct Registry {
    url: String,
    agent: ureq::Agent,
}

impl Registry {
    fn at(address: &str) -> Self {
        let config = ureq::Agent::config_builder().proxy(None).timeout_global(Some(PATIENCE));
        Self {
            url: format!("http://{address}"),
            agent: config.build().into(),
        }
    }

    /// Returns the schema's id.
    fn register(&self, subject: &str, schema: &str) -> Outcome<u32> {
        let request = self.agent.post(format!("{}/subjects/{subject}/versions", self.url));
        let request = request.content_type("application/vnd.schemaregistry.v1+json");
        let text = request
            .send(json!({ "schema": schema }).to_string())?
            .body_mut()
            .read_to_string()?;
        let id = serde_json::from_str::<Value>(&text)?["id"].as_u64();
        Ok(id
            .ok_or_else(|| format!("a registration has returned {text}"))?
            .try_into()?)
    }

    /// Fails unless the id is that of [`event_schema`] for this number.
    fn look_up(&self, id: u32, number: u32) -> Outcome<()> {
        let request = self.agent.get(format!("{}/schemas/ids/{id}", self.url));
        let text = request.call()?.body_mut().read_to_string()?;
        check(
            "the schema is found",
            text.contains(&format!("Event{number}\\\"")),
            true,
        )
    }
}

/// The address of the peer's registry, or of that of a new broker.
fn empty_registry(site: &mut Site) -> Outcome<String> {
    if let (Peer::Registry, Some(address)) = (site.peer, &site.options.peer_registry) {
        return Ok(address.clone());
    }
    let address = format!("127.0.0.1:{}", free_port()?);
    site.discard_brokers();
    site.start(1, &[&format!("registry.listen={address}")])?;
    let registry = Registry::at(&address);
    eventually(|| Ok(registry.agent.get(format!("{}/subjects", registry.url)).call()?))?;
    Ok(address)
}

/// An Avro record of 20 fields.
fn event_schema(number: u32) -> String {
    let fields: Vec<String> = (0..20)
        .map(|n| format!(r#"{{"name":"field{n}","type":"long"}}"#))
        .collect();
    format!(
        r#"{{"type":"record","name":"Event{number}","fields":[{}]}}"#,
        fields.join(",")
    )
}

pub(super) fn lookups(site: &mut Site, count: u32) -> Outcome<()> {
    const SCHEMAS: u32 = 1_000;
    const CONNECTIONS: usize = 8;
    let address = empty_registry(site)?;
    let registry = Registry::at(&address);
    let register = |number| registry.register(&format!("bench-{number}"), &event_schema(number));
    let ids: Vec<u32> = (0..SCHEMAS).map(register).collect::<Outcome<_>>()?;
    let look_up_share = |first: usize| {
        let registry = Registry::at(&address);
        let mut numbers = (0..count).skip(first).step_by(CONNECTIONS).map(|n| n % SCHEMAS);
        numbers.try_for_each(|number| registry.look_up(ids[number as usize], number))
    };
    site.time(|site| {
        let began = Instant::now();
        thread::scope(|scope| {
            let threads: Vec<_> = (0..CONNECTIONS)
                .map(|n| scope.spawn(move || look_up_share(n)))
                .collect();
            (threads.into_iter()).try_for_each(|thread| thread.join().expect("a lookup does not panic"))
        })?;
        site.note("lookups a second", f64::from(count) / began.elapsed().as_secs_f64());
        Ok(())
    })
}

pub(super) fn register_known(site: &mut Site, count: u32) -> Outcome<()> {
    let registry = Registry::at(&empty_registry(site)?);
    let subject = unique_name();
    let schema = event_schema(0);
    let id = registry.register(&subject, &schema)?;
    site.time(|_| (0..count).try_for_each(|_| check("the id", registry.register(&subject, &schema)?, id)))
}

/// The versions are stored as another registry would have, ten in a subject.
pub(super) fn start(site: &mut Site, versions: u32) -> Outcome<()> {
    const TOPIC: &str = "_schemas";
    /// Until a broker has returned the buffers of its start.
    const SETTLING: Duration = Duration::from_secs(5);
    site.start(1, &[])?;
    let compacted = [("cleanup.policy".into(), "compact".into())];
    wire::create_topic(&site.address, TOPIC, 1, 1, &compacted)?;
    let empty_mib = site.resident_mib();
    let producer = Producer::new(&Config::new(&site.address), ProducerConfig::default())?;
    for id in 1..=versions {
        let subject = format!("subject-{}", (id - 1) / 10);
        let version = (id - 1) % 10 + 1;
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 });
        let value =
            json!({ "subject": subject, "version": version, "id": id, "schema": event_schema(id), "deleted": false });
        producer.send(Record::new(TOPIC, value.to_string().as_bytes()).key(key.to_string().as_bytes()))?;
    }
    producer.flush()?;
    drop(producer);
    site.stop();
    let address = format!("127.0.0.1:{}", free_port()?);
    let registry = Registry::at(&address);
    site.time(|site| {
        site.restart(&[&format!("registry.listen={address}")])?;
        eventually(|| registry.look_up(versions, versions))
    })?;
    thread::sleep(SETTLING);
    site.note("added resident MiB", site.resident_mib() - empty_mib);
    site.discard_brokers();
    Ok(())
}

const ORDER_SCHEMA: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "customer", "type": "string"},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "note", "type": ["null", "string"]},
    {"name": "items", "type": {"type": "array", "items": {"type": "record", "name": "Item", "fields": [
        {"name": "sku", "type": "string"}, {"name": "count", "type": "int"},
        {"name": "price", "type": "double"}]}}}]}"#;
/// A value of that schema. A small number or a length is one byte of twice its value.
const ORDER_AVRO: &[u8] = b"\x54\x1acustomer-1234\x02\x02\x2aLeave it at the door.\
    \x04\x0asku-1\x02\0\0\0\0\0\0\xd0\x3f\x0asku-2\x04\0\0\0\0\0\0\xf8\x3f\0";
const ORDER_JSON: &str = concat!(
    r#"{"id":42,"customer":"customer-1234","state":"PAID","note":"Leave it at the door.","#,
    r#""items":[{"sku":"sku-1","count":1,"price":0.25},{"sku":"sku-2","count":2,"price":1.5}]}"#
);

pub(super) fn decode_avro(site: &mut Site, records: u32) -> Outcome<()> {
    const BATCH_RECORDS: u32 = 500;
    let registry = Registry::at(&empty_registry(site)?);
    let topic = site.topic(1, 1, &[])?;
    let id = registry.register(&format!("{topic}-value"), ORDER_SCHEMA)?;
    let value = [&[0][..], &id.to_be_bytes(), ORDER_AVRO].concat();
    let batches = records.div_ceil(BATCH_RECORDS);
    write(
        &site.address,
        &topic,
        &batch((0..BATCH_RECORDS).map(|_| &value)),
        batches,
    )?;
    let printed = site.file("printed")?;
    let mut command = site.millrace(&["consume", &topic, "--schema-registry", &registry.url]);
    command.stdout(File::create(&printed)?);
    site.time_with_programs(|_| host::run(&mut command))?;
    let decoded = fs::read_to_string(printed)?
        .lines()
        .filter(|line| *line == ORDER_JSON)
        .count();
    check("decoded records", decoded, (batches * BATCH_RECORDS) as usize)
}
