//! A store with its log, and the schemas that several tests use.

use millrace_schemas::{Access, Call, Record, SkippedRecord, Store, Unrestricted};
use millrace_values::{Framed, KeyOrValue, SchemaId, load};
use serde_json::{Value, json};

use crate::decoding::check_registration;

#[derive(Default)]
pub(crate) struct Registry {
    pub(crate) store: Store,
    pub(crate) log: Vec<Record>,
}

impl Registry {
    /// Appends the record of a version as another registry writes it. `stored` needs a subject and an id.
    pub(crate) fn inherit(&mut self, stored: &Value) -> Result<(), SkippedRecord> {
        let subject = &stored["subject"];
        let number = stored["version"].as_i64().unwrap_or(1);
        let key = format!(r#"{{"keytype":"SCHEMA","subject":{subject},"version":{number},"magic":1}}"#);
        self.append(Record::new(key.into(), Some(stored.to_string().into()), None))
    }

    pub(crate) fn append(&mut self, record: Record) -> Result<(), SkippedRecord> {
        let applied = self.store.apply(self.store.log_end(), &record);
        self.log.push(record);
        applied
    }

    /// `request` is a method and a target. The error is the response's body.
    pub(crate) fn call_as(&mut self, access: &dyn Access, request: &str, body: &Value) -> Result<Value, Value> {
        let (method, target) = request.split_once(' ').expect("a method and a target");
        let response = match Call::parse(method, target, body.to_string().into()) {
            Ok(call) => {
                let decision = call.decide(&self.store, access);
                for record in decision.records {
                    self.store.apply(self.store.log_end(), &record).expect("its own record");
                    self.log.push(record);
                }
                decision.response
            }
            Err(response) => response,
        };
        let body = serde_json::from_str(&response.body).unwrap_or(response.body.into());
        check_registration(self, request, &body);
        if response.status < 400 { Ok(body) } else { Err(body) }
    }

    pub(crate) fn call(&mut self, request: &str, body: &Value) -> Result<Value, Value> {
        self.call_as(&Unrestricted, request, body)
    }

    #[track_caller]
    pub(crate) fn send(&mut self, request: &str, body: &Value) -> Value {
        self.call(request, body).expect(request)
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, request: &str) -> Value {
        self.send(request, &Value::Null)
    }

    /// The `error_code`.
    #[track_caller]
    pub(crate) fn refusal(&mut self, request: &str, body: &Value) -> Value {
        self.call(request, body).expect_err(request)["error_code"].take()
    }

    /// Returns the id.
    #[track_caller]
    pub(crate) fn register(&mut self, subject: &str, body: &Value) -> Value {
        self.send(&format!("POST /subjects/{subject}/versions"), body)["id"].take()
    }

    /// Returns the message.
    #[track_caller]
    pub(crate) fn reject(&mut self, subject: &str, body: &Value, code: u32) -> String {
        let refused = self.call(&format!("POST /subjects/{subject}/versions"), body);
        let refusal = refused.expect_err("the schema is rejected");
        assert_eq!(refusal["error_code"], code, "{refusal}");
        refusal["message"].as_str().expect("a message").to_owned()
    }
}

pub(crate) fn body(format: &str, text: impl ToString) -> Value {
    json!({ "schemaType": format, "schema": text.to_string() })
}

/// An Avro record with these fields.
pub(crate) fn record(fields: Value) -> Value {
    body("AVRO", json!({ "type": "record", "name": "Order", "fields": fields }))
}

/// Schemas that differ by their number, and are all compatible.
pub(crate) fn numbered(number: usize) -> Value {
    body("AVRO", json!({ "type": "string", "number": number }))
}

pub(crate) fn proto(declarations: &str) -> Value {
    body("PROTOBUF", format!("syntax = \"proto3\"; package shop; {declarations}"))
}

pub(crate) fn with(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

pub(crate) fn referring(body: Value, name: &str, subject: &str) -> Value {
    with(
        body,
        "references",
        json!([{ "name": name, "subject": subject, "version": 1 }]),
    )
}

/// The JSON of a value of the schema with that id, as `consume` gets it.
pub(crate) fn decoded(registry: &mut Registry, id: &Value, payload: &[u8]) -> String {
    let id: u32 = serde_json::from_value(id.clone()).expect("an id");
    let get = |path: &str| Ok(Some(registry.ask(&format!("GET {path}")).to_string().into()));
    let decoder = load(None, SchemaId::Number(id), get).expect("an accepted schema can be decoded");
    let bytes = [&[0][..], &id.to_be_bytes(), payload].concat();
    let framed = Framed::of(KeyOrValue::Value, &bytes, std::iter::empty()).expect("it has an id");
    let mut json = Vec::new();
    decoder.write_json(&framed, &mut json, 16 << 20).expect("a value");
    String::from_utf8(json).expect("JSON")
}
