//! Short, blocking TCP connections.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    time::{Duration, Instant},
};

/// Time to connect, and for a request with its whole answer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Reads and writes fail with [`ErrorKind::TimedOut`] at a deadline, however the bytes are spread over time.
pub(super) struct DeadlineStream {
    stream: TcpStream,
    deadline: Instant,
}

/// Tries each address of HOST:PORT.
pub(super) fn connect(server: &str) -> io::Result<DeadlineStream> {
    let mut failure = io::Error::other("its name has no address");
    for address in server.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, TIMEOUT) {
            Ok(stream) => return Ok(DeadlineStream::new(stream, TIMEOUT)),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

impl DeadlineStream {
    pub(super) fn new(stream: TcpStream, time: Duration) -> Self {
        let deadline = Instant::now() + time;
        Self { stream, deadline }
    }

    /// Sets the deadline of the next exchange.
    pub(super) fn allow(&mut self, time: Duration) {
        self.deadline = Instant::now() + time;
    }

    fn time_left(&self) -> io::Result<Option<Duration>> {
        match self.deadline.saturating_duration_since(Instant::now()) {
            Duration::ZERO => Err(timed_out()),
            left => Ok(Some(left)),
        }
    }
}

impl Read for DeadlineStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(self.time_left()?)?;
        self.stream.read(buffer).map_err(name_timeout)
    }
}

impl Write for DeadlineStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(self.time_left()?)?;
        self.stream.write(bytes).map_err(name_timeout)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

pub(super) fn timed_out() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "it does not answer in time")
}

fn name_timeout(error: io::Error) -> io::Error {
    match error.kind() {
        ErrorKind::WouldBlock => timed_out(),
        _ => error,
    }
}
