//! A node that is only a controller in a file for Kafka. It keeps the list of brokers and nothing else.
//!
//! It greets each connection with one line, reads one entry after a sign for its [`Twin`], and answers with the list
//! and a last line.

use std::{
    fs,
    io::{self, BufRead, BufReader, ErrorKind, Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    time::Duration,
};

use millrace_net::text;

use super::{
    connection::{self, DeadlineStream, connect},
    roster::{BYTES_MAX, ENTRY_BYTES_MAX, Roster, RosterLine, Twin},
};
use crate::{data_dir::identity, peers::credentials::replace};

const GREETING: &[u8] = b"millrace brokers 1\n";
const END: &str = "end\n";
const KEEP: char = '+';
const REPLACE: char = '!';
/// The list's file in the data folder.
const FILE: &str = "brokers";
/// Time for a request or an answer. Connections are served one after another, and the next must be greeted in time.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the list after [`Roster::enter`]. `None` if the voter is a whole node.
pub(super) fn enter(voter: &str, entry: &RosterLine, twin: Twin) -> io::Result<Option<Roster>> {
    let mut stream = connect(voter)?;
    let mut greeting = [0; GREETING.len()];
    match stream.read_exact(&mut greeting) {
        Err(error) if error.kind() == ErrorKind::TimedOut => return check_whole_node(voter, stream).map(|()| None),
        read => read?,
    }
    if greeting != GREETING {
        return Err(io::Error::other("another program has its port"));
    }
    stream.allow(connection::TIMEOUT);
    let sign = match twin {
        Twin::Keep => KEEP,
        Twin::Replace => REPLACE,
    };
    stream.write_all(format!("{sign}{entry}\n").as_bytes())?;
    let mut answer = String::new();
    stream
        .take((BYTES_MAX + END.len()) as u64)
        .read_to_string(&mut answer)?;
    let list = answer
        .strip_suffix(END)
        .ok_or_else(|| io::Error::other("it sent no list: see its log"))?;
    list.parse().map(Some)
}

/// Silence proves nothing, since a paused controller is silent too. A whole node's TCP port
/// ([`hold`](crate::node::liveness::hold)) closes a connection that has sent a line, at the latest when it accepts the
/// next one, and holds that one. A controller that ends closes both.
fn check_whole_node(voter: &str, mut silent: DeadlineStream) -> io::Result<()> {
    silent.allow(connection::TIMEOUT);
    silent.write_all(b"\n")?;
    let mut next = connect(voter)?;
    let is_closed = match silent.read(&mut [0]) {
        Ok(length) => length == 0,
        Err(error) => error.kind() == ErrorKind::ConnectionReset,
    };
    next.allow(TIMEOUT);
    let is_held = next
        .read(&mut [0])
        .is_err_and(|error| error.kind() == ErrorKind::TimedOut);
    (is_closed && is_held).then_some(()).ok_or_else(connection::timed_out)
}

/// Serves until the process ends.
pub(super) fn serve(listen: &str, dir: &Path) -> io::Result<()> {
    if identity::node_id(dir).is_some() {
        return Err(io::Error::other(
            "the folder has a broker's data: add the role broker to process.roles",
        ));
    }
    fs::create_dir_all(dir)?;
    let file = dir.join(FILE);
    let mut roster = match text::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Roster::default(),
        read => read?.parse()?,
    };
    store(&roster, &file)?;
    let listener = TcpListener::bind(listen)?;
    tracing::warn!(
        "this node only introduces the brokers to each other: they keep the metadata, and a majority of them must \
         run. See \"Three nodes\" in docs/guides/containers.md"
    );
    _ = writeln!(io::stdout(), "millrace: ready, brokers find each other at {listen}");
    for stream in listener.incoming() {
        // Health checks connect, and send nothing.
        let Ok(EntryRequest {
            mut stream,
            entry,
            twin,
        }) = stream.and_then(ask)
        else {
            continue;
        };
        let before = roster.clone();
        if let Err(error) = roster.enter(&entry, twin) {
            tracing::warn!(%entry, %error, "cannot list a broker");
            continue;
        }
        if roster != before {
            store(&roster, &file)?;
            tracing::info!(%entry, "listed a broker");
        }
        stream.allow(TIMEOUT);
        _ = stream.write_all(format!("{roster}{END}").as_bytes());
    }
    Ok(())
}

struct EntryRequest {
    stream: DeadlineStream,
    entry: RosterLine,
    twin: Twin,
}

fn ask(stream: TcpStream) -> io::Result<EntryRequest> {
    let mut stream = DeadlineStream::new(stream, TIMEOUT);
    stream.write_all(GREETING)?;
    let mut line = String::new();
    BufReader::new((&mut stream).take(1 + ENTRY_BYTES_MAX as u64)).read_line(&mut line)?;
    let twin = if line.starts_with(REPLACE) {
        Twin::Replace
    } else {
        Twin::Keep
    };
    let entry = line.trim_start_matches([KEEP, REPLACE]).trim_end().parse()?;
    Ok(EntryRequest { stream, entry, twin })
}

fn store(roster: &Roster, file: &Path) -> io::Result<()> {
    replace(file, &roster.to_string()).map_err(io::Error::other)
}
