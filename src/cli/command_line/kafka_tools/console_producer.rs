//! `kafka-console-producer`: a record for each line of standard input.

use std::{path::PathBuf, time::Duration};

use clap::{ArgMatches, CommandFactory, Parser, ValueEnum};
use millrace_cli_records::produce::{self, Codec, LineReader};
use millrace_client::requests::{ClientError, tell};

use super::{
    connect::{IN_ERRORS, WORK_WAIT},
    console::{self, LineProperties},
    flags,
    tool::{Tool, refused},
};
use crate::command_line::name_and_value;

const BATCHING: &str = "Leave it out: the tool chooses the sizes of its batches and buffers";
const RETRYING: &str = "Leave it out: the tool retries for 30 s";

pub(super) const TOOL: Tool = Tool {
    name: "kafka-console-producer",
    command: ProducerTool::command,
    unsupported: &[
        ("--batch-size", BATCHING),
        ("--line-reader", "Use `millrace produce --input json`"),
        ("--max-memory-bytes", BATCHING),
        ("--max-partition-memory-bytes", BATCHING),
        ("--message-send-max-retries", RETRYING),
        ("--metadata-expiry-ms", RETRYING),
        ("--request-timeout-ms", RETRYING),
        ("--retry-backoff-ms", RETRYING),
        ("--socket-buffer-size", BATCHING),
        ("--timeout", BATCHING),
    ],
    usage_code: 1,
    run,
};

/// Writes each line of standard input as a record.
#[derive(Parser)]
struct ProducerTool {
    /// Brokers of the cluster, separated by commas.
    #[arg(long, visible_alias = "broker-list", alias = IN_ERRORS, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// Name of the topic.
    #[arg(long)]
    topic: String,
    /// File with client properties, such as those for TLS and SASL.
    #[arg(long, visible_alias = "producer.config", value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A client property, which overrides the file. Can be given more than once.
    #[arg(long, visible_alias = "producer-property", value_name = "NAME=VALUE", value_parser = name_and_value)]
    command_property: Vec<(String, String)>,
    /// How to read a line: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator, null.marker or ignore.error. Can be given more than once.
    #[arg(long, visible_alias = "property", value_name = "NAME=VALUE", value_parser = name_and_value)]
    reader_property: Vec<(String, String)>,
    /// File with such properties.
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// Codec that batches are compressed with; gzip if none is named.
    #[arg(long, value_name = "CODEC", value_enum, num_args = 0..=1, default_missing_value = "gzip")]
    compression_codec: Option<Codec>,
    /// How long to wait for the cluster and the topic [default: 60000]
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<u64>,
    /// The tool always waits for all replicas that are in sync, and warns if this asks for fewer.
    #[arg(long, value_name = "ACKS", allow_negative_numbers = true, value_parser = ["all", "-1", "0", "1"])]
    request_required_acks: Option<String>,
    /// Stop at the first record that fails, as the tool always does.
    #[arg(long = "sync")]
    _sync: bool,
}

fn run(matches: &ArgMatches) -> Result<String, ClientError> {
    let options: ProducerTool = flags::options(matches);
    let client = console::client(
        TOOL.name,
        &options.bootstrap_server,
        options.command_config.as_deref(),
        &options.command_property,
        &["acks", "compression.type", "max.block.ms"],
    )?;
    if client.get("transactional.id").is_some() {
        return Err(refused("transactional.id is not supported: leave it out"));
    }
    if let Some(acks @ ("0" | "1")) = options.request_required_acks.as_deref().or(client.get("acks")) {
        tell(format_args!(
            "{}: records are written with acks=all instead of {acks}",
            TOOL.name
        ));
    }
    let codec = match (options.compression_codec, client.get("compression.type")) {
        (None, Some(name)) => Codec::from_str(name, true).map_err(|_| {
            refused(format!(
                "compression.type={name}: write none, gzip, snappy, lz4 or zstd"
            ))
        })?,
        (codec, _) => codec.unwrap_or_default(),
    };
    let reader = line_reader(LineProperties::read(
        options.reader_config.as_deref(),
        &options.reader_property,
    )?)?;
    let wait = (options.max_block_ms.map(Duration::from_millis)).or(client.duration("max.block.ms")?);
    let wait = wait.unwrap_or(client.wait_or(WORK_WAIT)?);
    console::connect_to_topic(&client, &options.topic, true, wait)?;
    produce::write_lines(client.target, options.topic, reader, codec).map(|()| String::new())
}

fn line_reader(mut properties: LineProperties) -> Result<LineReader, ClientError> {
    let mut separator = |name: &str, default: &str| match properties.take_or(name, default) {
        empty if empty.is_empty() => Err(refused(format!("{name} is empty: write the text that separates"))),
        text => Ok(text),
    };
    let reader = LineReader {
        key_separator: separator("key.separator", "\t")?,
        headers_delimiter: separator("headers.delimiter", "\t")?,
        headers_separator: separator("headers.separator", ",")?,
        headers_key_separator: separator("headers.key.separator", ":")?,
        parses_key: properties.take_bool("parse.key", false)?,
        parses_headers: properties.take_bool("parse.headers", false)?,
        ignores_errors: properties.take_bool("ignore.error", false)?,
        null_marker: properties.take("null.marker"),
    };
    // Kafka's tool reads only this separator as a pattern, in which `\|` means `|`.
    if reader.headers_separator.contains('\\') {
        return Err(refused(
            "headers.separator is plain text here: write it without a backslash",
        ));
    }
    properties.finish(TOOL.name);
    Ok(reader)
}
