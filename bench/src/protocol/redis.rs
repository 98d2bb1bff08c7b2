//! Redis streams in its protocol (<https://redis.io/docs/latest/develop/reference/protocol-spec/>).

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use bytes::Bytes;
use millrace_client::requests::wire;

use super::{Producing, value};
use crate::{Outcome, workload::Workload};

/// Redis.
pub(crate) struct Redis;

impl Producing for Redis {
    fn connect(address: &str) -> Outcome<(Self, TcpStream)> {
        Ok((Self, wire::connect(address)?))
    }

    fn request(&self, topic: &str, _w: &Workload, batches: &[(i32, Vec<u64>)], filler: &[u8]) -> Outcome<Bytes> {
        let mut out = Vec::new();
        for (partition, times) in batches {
            let stream = key(topic, *partition);
            for time in times {
                let value = value(*time, filler);
                command(&mut out, &[b"XADD", stream.as_bytes(), b"*", b"v", &value])?;
            }
        }
        Ok(out.into())
    }

    fn acknowledged(answers: &mut BufReader<TcpStream>, records: usize) -> Outcome<()> {
        (0..records).try_for_each(|_| answer(answers))
    }
}

fn key(topic: &str, partition: i32) -> String {
    format!("{topic}:{partition}")
}

fn command(out: &mut impl Write, words: &[&[u8]]) -> Outcome<()> {
    write!(out, "*{}\r\n", words.len())?;
    for word in words {
        write!(out, "${}\r\n", word.len())?;
        out.write_all(word)?;
        out.write_all(b"\r\n")?;
    }
    Ok(())
}

/// Reads an id or a number.
fn answer(answers: &mut BufReader<TcpStream>) -> Outcome<()> {
    let mut line = String::new();
    answers.read_line(&mut line)?;
    match line.chars().next() {
        Some('$') => answers.read_line(&mut line).map(drop).map_err(Into::into),
        Some(':') => Ok(()),
        _ => Err(format!("Redis answered: {line}").into()),
    }
}

/// Deletes a topic's streams.
pub(super) fn delete(address: &str, topic: &str, partitions: i32) -> Outcome<()> {
    let mut stream = wire::connect(address)?;
    let keys: Vec<String> = (0..partitions).map(|p| key(topic, p)).collect();
    let mut words: Vec<&[u8]> = vec![b"UNLINK"];
    words.extend(keys.iter().map(String::as_bytes));
    command(&mut stream, &words)?;
    answer(&mut BufReader::new(stream))
}
