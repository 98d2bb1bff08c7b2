//! Keeps the list of brokers in one node of ZooKeeper. Each change reads the node, and replaces it if its version
//! is still the same. The messages are those of ZooKeeper's `zookeeper.jute`.

use std::io::{self, Read, Write};

use bytes::{Buf, BufMut, Bytes};

use super::{
    connection::{DeadlineStream, TIMEOUT, connect},
    roster::{BYTES_MAX, Roster, RosterLine, Twin},
};

const CREATE: i32 = 1;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const NO_NODE: i32 = -101;
const BAD_VERSION: i32 = -103;
const NODE_EXISTS: i32 = -110;
const ALL_PERMISSIONS: i32 = 31;
const SESSION_MS: i32 = 10_000;
/// A list with the headers around it.
const FRAME_BYTES_MAX: usize = BYTES_MAX + 1_024;
/// Attempts in one session while other brokers change the list.
const ATTEMPTS: usize = 20;

/// HOST:PORT of each server in the value of `zookeeper.connect`.
pub(super) fn servers(setting: &str) -> impl Iterator<Item = String> {
    let list = setting.split('/').next().unwrap_or_default().split(',').map(str::trim);
    list.map(|server| match server.contains(':') {
        true => server.to_owned(),
        false => format!("{server}:2181"),
    })
}

/// A client that keeps its session, because ZooKeeper logs each new one on its disk.
pub(super) struct ZooKeeper {
    /// The value of `zookeeper.connect`.
    setting: String,
    session: Option<ZooKeeperSession>,
}

impl ZooKeeper {
    pub(super) fn new(setting: &str) -> Self {
        Self {
            setting: setting.to_owned(),
            session: None,
        }
    }

    /// Returns the list after [`Roster::enter`].
    pub(super) fn enter(&mut self, entry: &RosterLine, twin: Twin) -> io::Result<Roster> {
        let setting = &self.setting;
        let root = setting
            .find('/')
            .map_or("", |start| setting[start..].trim_end_matches('/'));
        let mut session = match self.session.take() {
            Some(session) => session,
            None => ZooKeeperSession::open(servers(setting))?,
        };
        // A session that is dropped ends by its timeout.
        let roster = session.enter(root, entry, twin)?;
        self.session = Some(session);
        Ok(roster)
    }
}

struct ZooKeeperSession {
    stream: DeadlineStream,
    calls: i32,
}

/// The data of a node, and its version.
struct VersionedData {
    data: Bytes,
    version: i32,
}

impl ZooKeeperSession {
    fn open(servers: impl Iterator<Item = String>) -> io::Result<Self> {
        let mut failure = io::Error::other("there is no server");
        for server in servers {
            match Self::open_at(&server) {
                Ok(session) => return Ok(session),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    fn open_at(server: &str) -> io::Result<Self> {
        let mut session = Self {
            stream: connect(server)?,
            calls: 0,
        };
        // The protocol's version and the last transaction seen; then the session's id and password, and "read-only".
        let mut request = vec![0; 12];
        request.put_i32(SESSION_MS);
        request.put_i64(0);
        put_bytes(&mut request, &[0; 16]);
        request.put_u8(0);
        session.exchange(&request)?;
        Ok(session)
    }

    fn enter(&mut self, root: &str, entry: &RosterLine, twin: Twin) -> io::Result<Roster> {
        if self.get(&format!("{root}/controller"))?.is_some() {
            return Err(io::Error::other(
                "brokers of Kafka use it, and cannot be joined: stop them",
            ));
        }
        // At the top, where it needs no parent.
        let path = format!("/millrace{}", root.replace('/', ":"));
        for _ in 0..ATTEMPTS {
            let stored = self.get(&path)?;
            let mut roster: Roster =
                String::from_utf8_lossy(stored.as_ref().map_or(&[], |stored| &stored.data)).parse()?;
            let before = roster.clone();
            roster.enter(entry, twin)?;
            // A server may have answered the read with old data, which only a write shows. A listed broker reads again
            // soon, but the others act on the result.
            if roster == before && entry.has_data() && roster.stranger(entry).is_none() {
                return Ok(roster);
            }
            let mut request = Vec::new();
            put_bytes(&mut request, path.as_bytes());
            put_bytes(&mut request, roster.to_string().as_bytes());
            let operation = match stored {
                Some(stored) => {
                    request.put_i32(stored.version);
                    SET_DATA
                }
                None => {
                    put_open_and_persistent(&mut request);
                    CREATE
                }
            };
            match self.call(operation, &request)? {
                Ok(_) => return Ok(roster),
                Err(BAD_VERSION | NODE_EXISTS | NO_NODE) => {}
                Err(code) => return Err(refused(&path, code)),
            }
        }
        Err(io::Error::other("other brokers keep changing the list"))
    }

    fn get(&mut self, path: &str) -> io::Result<Option<VersionedData>> {
        let mut request = Vec::new();
        put_bytes(&mut request, path.as_bytes());
        // No watch.
        request.put_u8(0);
        let mut reply = match self.call(GET_DATA, &request)? {
            Ok(reply) => reply,
            Err(NO_NODE) => return Ok(None),
            Err(code) => return Err(refused(path, code)),
        };
        // A node without data has the length -1.
        let length = usize::try_from(reply.try_get_i32()?).unwrap_or(0);
        let data = take(&mut reply, length)?;
        // Two transactions and two times.
        take(&mut reply, 32)?;
        let version = reply.try_get_i32()?;
        Ok(Some(VersionedData { data, version }))
    }

    /// The inner error is ZooKeeper's code.
    fn call(&mut self, operation: i32, body: &[u8]) -> io::Result<Result<Bytes, i32>> {
        self.calls += 1;
        let mut reply = self.exchange(&[&self.calls.to_be_bytes(), &operation.to_be_bytes(), body].concat())?;
        if reply.try_get_i32()? != self.calls {
            return Err(malformed());
        }
        let _transaction = reply.try_get_i64()?;
        Ok(match reply.try_get_i32()? {
            0 => Ok(reply),
            code => Err(code),
        })
    }

    fn exchange(&mut self, request: &[u8]) -> io::Result<Bytes> {
        let mut frame = Vec::new();
        put_bytes(&mut frame, request);
        self.stream.allow(TIMEOUT);
        self.stream.write_all(&frame)?;
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(malformed());
        }
        let mut reply = vec![0; length];
        self.stream.read_exact(&mut reply)?;
        Ok(reply.into())
    }
}

fn put_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    to.put_u32(bytes.len() as u32);
    to.put_slice(bytes);
}

/// The ACL and the flags of a new node.
fn put_open_and_persistent(to: &mut Vec<u8>) {
    to.put_i32(1);
    to.put_i32(ALL_PERMISSIONS);
    put_bytes(to, b"world");
    put_bytes(to, b"anyone");
    to.put_i32(0);
}

fn take(reply: &mut Bytes, length: usize) -> io::Result<Bytes> {
    (length <= reply.len())
        .then(|| reply.split_to(length))
        .ok_or_else(malformed)
}

fn malformed() -> io::Error {
    io::Error::other("its answer is not ZooKeeper's")
}

fn refused(path: &str, code: i32) -> io::Error {
    io::Error::other(format!("it refuses {path} with the code {code}"))
}
