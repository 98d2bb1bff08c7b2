//! NATS: its client protocol and JetStream's API
//! (<https://docs.nats.io/reference/reference-protocols/nats-protocol>).

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use millrace_client::requests::wire;

use super::{Producing, value};
use crate::{Outcome, workload::Workload};

/// NATS with JetStream.
///
/// The server's PINGs are not answered. It closes a connection after two of them, four minutes.
pub(crate) struct Nats {
    /// Subject of the answers to this connection.
    inbox: String,
}

static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

impl Producing for Nats {
    fn connect(address: &str) -> Outcome<(Self, TcpStream)> {
        let inbox = format!("_INBOX.bench.{}", CONNECTIONS.fetch_add(1, Ordering::Relaxed));
        let mut stream = wire::connect(address)?;
        write!(
            stream,
            "CONNECT {{\"verbose\":false,\"name\":\"millrace-bench\"}}\r\nSUB {inbox} 1\r\n"
        )?;
        Ok((Self { inbox }, stream))
    }

    fn request(&self, topic: &str, _w: &Workload, batches: &[(i32, Vec<u64>)], filler: &[u8]) -> Outcome<Bytes> {
        let mut out = Vec::new();
        for (partition, times) in batches {
            for time in times {
                self.publish(&mut out, &format!("{topic}.{partition}"), &value(*time, filler))?;
            }
        }
        Ok(out.into())
    }

    fn acknowledged(answers: &mut BufReader<TcpStream>, records: usize) -> Outcome<()> {
        (0..records).try_for_each(|_| message(answers).map(drop))
    }
}

impl Nats {
    /// Has JetStream push a stream's future messages to this connection.
    pub(crate) fn push_here(&self, address: &str, stream: &str) -> Outcome<()> {
        let config = serde_json::json!({
            "stream_name": stream,
            "config": {"deliver_subject": self.inbox, "deliver_policy": "new", "ack_policy": "none", "mem_storage": true},
        });
        call(
            address,
            &format!("$JS.API.CONSUMER.CREATE.{stream}"),
            &config.to_string(),
        )
    }

    /// Writes a message whose response goes to this connection.
    pub(crate) fn publish(&self, out: &mut impl Write, subject: &str, payload: &[u8]) -> Outcome<()> {
        write!(out, "PUB {subject} {} {}\r\n", self.inbox, payload.len())?;
        out.write_all(payload)?;
        Ok(out.write_all(b"\r\n")?)
    }
}

/// The next answer of JetStream. What else the server says is left out.
fn message(answers: &mut BufReader<TcpStream>) -> Outcome<String> {
    loop {
        if let Some(payload) = next_message(answers)? {
            return accepted(payload);
        }
    }
}

/// Reads the server's next line, and returns its payload if it is a message.
pub(crate) fn next_message(answers: &mut BufReader<TcpStream>) -> Outcome<Option<Vec<u8>>> {
    let mut line = String::new();
    answers.read_line(&mut line)?;
    if line.is_empty() || line.starts_with("-ERR") {
        return Err(format!("NATS closed the connection: {line}").into());
    }
    if !line.starts_with("MSG ") {
        return Ok(None);
    }
    let length: usize = line.split_whitespace().last().unwrap_or_default().parse()?;
    let mut payload = vec![0; length + 2];
    answers.read_exact(&mut payload)?;
    Ok(Some(payload))
}

/// A response of JetStream, unless it is a refusal.
pub(crate) fn accepted(payload: Vec<u8>) -> Outcome<String> {
    let payload = String::from_utf8(payload)?;
    match payload.contains("\"error\"") {
        true => Err(format!("JetStream refuses: {payload}").into()),
        false => Ok(payload),
    }
}

fn call(address: &str, subject: &str, payload: &str) -> Outcome<()> {
    let (client, mut stream) = Nats::connect(address)?;
    client.publish(&mut stream, subject, payload.as_bytes())?;
    message(&mut BufReader::new(stream)).map(drop)
}

/// Makes a stream in files.
pub(super) fn create_stream(address: &str, name: &str) -> Outcome<()> {
    let config = format!(
        r#"{{"name":"{name}","subjects":["{name}.*"],"retention":"limits","discard":"old","storage":"file","num_replicas":1}}"#
    );
    call(address, &format!("$JS.API.STREAM.CREATE.{name}"), &config)
}

/// Deletes a stream.
pub(super) fn delete_stream(address: &str, name: &str) -> Outcome<()> {
    call(address, &format!("$JS.API.STREAM.DELETE.{name}"), "")
}
