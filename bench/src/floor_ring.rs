//! The floor as an event loop: the work of [`floor_server`](crate::floor_server) by one thread with one
//! io_uring, as a shard would do it if it had no executor between itself and the kernel. What all
//! connections have sent goes into one durable write.

use std::{
    collections::VecDeque,
    fs::{File, OpenOptions},
    io::{self, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::{fd::AsRawFd, unix::fs::OpenOptionsExt},
    path::Path,
};

use bytes::BytesMut;
use io_uring::{IoUring, opcode, squeue, types};

use crate::{
    Outcome,
    floor::{Aligned, BLOCK, FILE_BYTES, O_DIRECT, Prewritten, RWF_DSYNC},
    floor_server::{READ, answer, flushes, next_frame},
};

/// Writes that may be in flight.
const WRITES: usize = 2;
/// `user_data` of the accept; below it are receives, by connection, and above it writes, by buffer.
const ACCEPT: u64 = 1 << 32;

struct Connection {
    stream: TcpStream,
    address: SocketAddr,
    piece: Vec<u8>,
    unread: BytesMut,
    /// Writes that its answers wait for.
    waits_for: usize,
}

/// Requests that are written together.
#[derive(Default)]
struct WriteGroup {
    payloads: Vec<u8>,
    /// Connections and their answers.
    answers: Vec<(usize, BytesMut)>,
}

struct Server {
    ring: IoUring,
    listener: TcpListener,
    connections: Vec<Option<Connection>>,
    file: File,
    at: usize,
    buffers: Vec<Aligned>,
    gathered: WriteGroup,
    /// Connections that were read from, and will be again.
    paused: Vec<usize>,
    /// Buffer, answers, and whether it is written; in the order of their submission.
    in_flight: VecDeque<(usize, WriteGroup, bool)>,
}

/// Serves until the process is ended. The listener's port was printed.
///
/// # Errors
/// The kernel refuses the ring (Linux 6.1 is needed) or the file.
pub(crate) fn run(listener: TcpListener, dir: &Path) -> Outcome<()> {
    let open = || {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).custom_flags(O_DIRECT);
        options.open(dir.join("journal"))
    };
    Prewritten::new(open()?)?;
    let ring = IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .build(256)?;
    let buffers = (0..WRITES).map(|_| Aligned::new(FILE_BYTES)).collect::<Outcome<_>>()?;
    let mut server = Server {
        ring,
        listener,
        connections: Vec::new(),
        file: open()?,
        at: 0,
        buffers,
        gathered: WriteGroup::default(),
        paused: Vec::new(),
        in_flight: VecDeque::new(),
    };
    server.accept()?;
    loop {
        server.ring.submit_and_wait(1)?;
        while let Some(done) = { server.ring.completion().next() } {
            server.complete(done.user_data(), done.result())?;
        }
        server.write_gathered()?;
        // What comes while the disk is busy is taken together, with one wake-up.
        if server.in_flight.len() < WRITES {
            for number in std::mem::take(&mut server.paused) {
                server.receive(number)?;
            }
        }
    }
}

impl Server {
    fn push(&mut self, entry: &squeue::Entry) -> Outcome<()> {
        // SAFETY: buffers live in `connections` and `buffers`, which keep them until the operation
        // has completed; the process ends with `run`.
        unsafe { self.ring.submission().push(entry) }.map_err(|e| io::Error::other(e.to_string()).into())
    }

    fn accept(&mut self) -> Outcome<()> {
        let fd = types::Fd(self.listener.as_raw_fd());
        self.push(&opcode::PollAdd::new(fd, 1).build().user_data(ACCEPT))
    }

    fn receive(&mut self, number: usize) -> Outcome<()> {
        let Some(connection) = &mut self.connections[number] else {
            return Ok(());
        };
        let fd = types::Fd(connection.stream.as_raw_fd());
        let entry = opcode::Recv::new(fd, connection.piece.as_mut_ptr(), READ as u32).build();
        self.push(&entry.user_data(number as u64))
    }

    fn complete(&mut self, what: u64, result: i32) -> Outcome<()> {
        if what == ACCEPT {
            let (stream, _) = self.listener.accept()?;
            stream.set_nodelay(true)?;
            self.connections.push(Some(Connection {
                address: stream.local_addr()?,
                stream,
                piece: vec![0; READ],
                unread: BytesMut::with_capacity(READ),
                waits_for: 0,
            }));
            self.accept()?;
            return self.receive(self.connections.len() - 1);
        }
        if what > ACCEPT {
            return self.written((what - ACCEPT - 1) as usize, result);
        }
        let number = what as usize;
        match usize::try_from(result) {
            Ok(read) if read > 0 => {
                self.received(number, read)?;
                self.paused.push(number);
                Ok(())
            }
            _ => {
                self.connections[number] = None;
                Ok(())
            }
        }
    }

    fn received(&mut self, number: usize, read: usize) -> Outcome<()> {
        let Some(connection) = &mut self.connections[number] else {
            return Ok(());
        };
        connection.unread.extend_from_slice(&connection.piece[..read]);
        let before = self.gathered.payloads.len();
        let mut answers = BytesMut::new();
        while let Some(frame) = next_frame(&mut connection.unread) {
            answer(connection.address, frame, &mut self.gathered.payloads, &mut answers)?;
        }
        if answers.is_empty() {
            return Ok(());
        }
        if self.gathered.payloads.len() == before && connection.waits_for == 0 {
            connection.stream.write_all(&answers)?;
        } else {
            connection.waits_for += 1;
            self.gathered.answers.push((number, answers));
        }
        Ok(())
    }

    fn write_gathered(&mut self) -> Outcome<()> {
        let free = (0..WRITES).find(|b| self.in_flight.iter().all(|(used, ..)| used != b));
        let (Some(buffer), false) = (free, self.gathered.answers.is_empty()) else {
            return Ok(());
        };
        let group = std::mem::take(&mut self.gathered);
        let len = group.payloads.len().div_ceil(BLOCK).max(1) * BLOCK;
        if len > FILE_BYTES {
            return Err(format!("{len} bytes at once").into());
        }
        if self.at + len > FILE_BYTES {
            self.at = 0;
        }
        let start = self.buffers[buffer].fill(&group.payloads);
        let entry = opcode::Write::new(types::Fd(self.file.as_raw_fd()), start, len as u32)
            .offset(self.at as u64)
            .rw_flags(if flushes() { RWF_DSYNC } else { 0 })
            .build();
        self.at += len;
        self.in_flight.push_back((buffer, group, false));
        self.push(&entry.user_data(ACCEPT + 1 + buffer as u64))
    }

    fn written(&mut self, buffer: usize, result: i32) -> Outcome<()> {
        if result <= 0 {
            return Err(format!("a write gave {result}").into());
        }
        for (used, _, is_written) in &mut self.in_flight {
            *is_written |= *used == buffer;
        }
        while let Some((_, group, _)) = self.in_flight.pop_front_if(|(.., is_written)| *is_written) {
            for (number, answers) in group.answers {
                if let Some(connection) = &mut self.connections[number] {
                    connection.waits_for -= 1;
                    connection.stream.write_all(&answers)?;
                }
            }
        }
        Ok(())
    }
}
