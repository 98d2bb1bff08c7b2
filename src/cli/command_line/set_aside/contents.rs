//! Downloads an entry from its node, to print it, save it or compare it with its partition.

use std::{
    fmt::Display,
    fs::{self, File},
    io::{self, Write},
    path::{Component, Path},
};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use indicatif::HumanBytes;
use millrace_broker::kafka::common::set_aside::{CHUNK_BYTES, Chunk, Command, Listed};
use millrace_cli_common::requests::Cluster;
use millrace_cli_records::{
    retried_batches::{self, SEARCH_BYTES_MAX},
    stored_batches::{self, Unprintable},
};
use millrace_client::requests::{ClientError, Connection, Target, terminal};
use serde::de::DeserializeOwned;

use crate::admin_command;

pub(super) fn send<T: DeserializeOwned>(connection: &mut Connection, command: &Command) -> Result<T, ClientError> {
    admin_command::send(connection, command)?.map_err(admin_command::refused)
}

/// Calls `take` with the path and the bytes of each chunk of an entry's files, in order.
fn download(
    connection: &mut Connection,
    entry: &Listed,
    mut take: impl FnMut(&str, &[u8]) -> Result<(), ClientError>,
) -> Result<(), ClientError> {
    let mut file = 0;
    let mut chunk = 0;
    loop {
        let read = Command::Read {
            topic: entry.topic.clone(),
            path: entry.path.clone(),
            file,
            chunk,
        };
        let Some(Chunk { path, base64 }) = send(connection, &read)? else {
            return Ok(());
        };
        let bytes = BASE64_STANDARD
            .decode(base64)
            .map_err(|error| ClientError::Response(error.to_string()))?;
        take(&path, &bytes)?;
        chunk += 1;
        if bytes.len() < CHUNK_BYTES {
            file += 1;
            chunk = 0;
        }
    }
}

fn write(text: &str) -> Result<(), ClientError> {
    terminal::write(io::stdout(), text).map_err(|source| ClientError::Stream {
        stream: "standard output",
        source,
    })
}

fn damaged(cause: impl Display) -> ClientError {
    ClientError::Refused(format!(
        "the rest of the entry is damaged ({cause}): --to saves it as it is"
    ))
}

fn unprintable(error: Unprintable) -> ClientError {
    match error {
        Unprintable::TooLarge { .. } => ClientError::Refused(format!("{error}: --to saves the entry as it is")),
        Unprintable::Damaged(cause) => damaged(cause),
    }
}

/// Takes the complete batches from `unread`, and prints their records.
fn print_batches(entry: &Listed, unread: &mut Bytes) -> Result<(), ClientError> {
    while let Some(lines) =
        stored_batches::next_lines(&entry.topic, entry.partition.cast_signed(), unread).map_err(unprintable)?
    {
        write(&lines)?;
    }
    Ok(())
}

/// The batches of an entry that are not in its partition again.
pub(super) fn missing_batches(
    cluster: &mut Cluster,
    connection: &mut Connection,
    entry: &Listed,
) -> Result<Bytes, ClientError> {
    if !entry.path.ends_with(".log") || entry.bytes > SEARCH_BYTES_MAX {
        return Err(not_comparable());
    }
    let mut batches = Vec::new();
    download(connection, entry, |_, bytes| {
        if batches.len() as u64 <= entry.bytes {
            batches.extend_from_slice(bytes);
        }
        Ok(())
    })?;
    if batches.len() as u64 != entry.bytes {
        return Err(not_comparable());
    }
    let topic = entry.topic.as_str().into();
    let partition = entry.partition.cast_signed();
    retried_batches::without_retried(cluster, &topic, partition, entry.first_offset, batches.into())
}

fn not_comparable() -> ClientError {
    ClientError::Refused(format!(
        "only a complete .log entry of up to {} can be compared with its partition",
        HumanBytes(SEARCH_BYTES_MAX)
    ))
}

pub(super) fn print_missing(target: &Target, connection: &mut Connection, entry: &Listed) -> Result<(), ClientError> {
    let mut unread = missing_batches(&mut Cluster::connect(target)?, connection, entry)?;
    print_batches(entry, &mut unread)?;
    if unread.is_empty() {
        Ok(())
    } else {
        Err(damaged("it ends early"))
    }
}

pub(super) fn print(connection: &mut Connection, entry: &Listed) -> Result<(), ClientError> {
    if entry.path.ends_with(".replica") {
        return Err(ClientError::Refused(
            "this entry is a whole replica: save it with --to, and read that with `millrace log export`".into(),
        ));
    }
    let is_text = entry.path.ends_with(".txt");
    let mut unread = Bytes::new();
    let mut len = 0;
    download(connection, entry, |_, bytes| {
        len += bytes.len() as u64;
        let mut joined = Vec::from(std::mem::take(&mut unread));
        joined.extend_from_slice(bytes);
        unread = joined.into();
        if is_text {
            Ok(())
        } else {
            print_batches(entry, &mut unread)
        }
    })?;
    if is_text {
        write(&String::from_utf8_lossy(&unread))
    } else if unread.is_empty() && len == entry.bytes {
        Ok(())
    } else {
        Err(damaged("it ends early"))
    }
}

/// The files are durable when this returns, because the entry may be dismissed next.
pub(super) fn save(connection: &mut Connection, entry: &Listed, to: &Path) -> Result<(), ClientError> {
    let failed =
        |error: io::Error| ClientError::Refused(format!("cannot save to the new folder {}: {error}", to.display()));
    fs::create_dir(to).map_err(failed)?;
    let folder = File::open(to).map_err(failed)?;
    download(connection, entry, |path, bytes| {
        if !Path::new(path)
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
        {
            return Err(ClientError::Response("it names a file outside the entry".into()));
        }
        let path = to.join(path);
        fs::create_dir_all(path.parent().unwrap_or(to)).map_err(failed)?;
        let mut file = File::options().create(true).append(true).open(path).map_err(failed)?;
        file.write_all(bytes).map_err(failed)
    })?;
    rustix::fs::syncfs(folder).map_err(|error| failed(error.into()))
}
