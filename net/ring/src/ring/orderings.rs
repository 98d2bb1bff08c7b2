//! Checks the ring's memory orderings with loom. On x86-64, ordinary tests pass with orderings too weak for arm64.
//!
//! ```sh
//! RUSTFLAGS='--cfg millrace_loom' cargo test -p millrace-ring --lib --target-dir target/loom orderings
//! ```

use std::{
    io::ErrorKind::{self, ConnectionReset, WouldBlock},
    os::unix::net::UnixStream,
};

use loom::thread;

use super::*;

struct End {
    ring: Ring,
    socket: UnixStream,
}

impl End {
    fn write(&mut self, bytes: &[u8]) -> Result<usize, ErrorKind> {
        let written = self.ring.write(&self.socket, &[IoSlice::new(bytes)]);
        written.map_err(|error| error.kind())
    }

    fn fill(&mut self, byte: u8) {
        assert_eq!(self.write(&vec![byte; RING_BYTES]), Ok(RING_BYTES));
    }

    fn read_byte(&mut self) -> Result<u8, ErrorKind> {
        let mut out = [0];
        self.ring.read(&self.socket, &mut out).map_err(|error| error.kind())?;
        Ok(out[0])
    }

    fn is_woken(&self) -> bool {
        matches!(recv(&self.socket, &mut [0], RecvFlags::DONTWAIT), Ok((1, _)))
    }
}

/// Runs `test` with the broker's end and the client's, once for each execution that loom finds.
fn check(test: fn(End, End)) {
    loom::model(move || {
        let (one, other) = UnixStream::pair().expect("sockets");
        let (ring, _) = Ring::create().expect("memory");
        let client = End {
            ring: Ring::new(ring.memory.clone(), Direction::ToClient, Direction::ToBroker),
            socket: other,
        };
        test(End { ring, socket: one }, client);
    });
}

#[test]
fn a_reader_sees_the_bytes_that_the_index_announces() {
    check(|mut broker, mut client| {
        thread::spawn(move || assert!(matches!(client.read_byte(), Ok(7) | Err(WouldBlock))));
        broker.fill(7);
    });
}

#[test]
fn a_writer_overwrites_only_what_has_been_read() {
    check(|mut broker, mut client| {
        broker.fill(7);
        thread::spawn(move || assert!(matches!(broker.write(&[8]), Ok(1) | Err(WouldBlock))));
        assert_eq!(client.read_byte(), Ok(7));
    });
}

#[test]
fn a_reader_sees_input_or_is_woken() {
    check(|mut broker, client| {
        let writer = thread::spawn(move || broker.fill(7));
        let sleeps = client.ring.wake_for_input();
        writer.join().expect("no panic");
        assert!(!sleeps || client.is_woken());
    });
}

#[test]
fn a_writer_sees_room_or_is_woken() {
    check(|mut broker, mut client| {
        broker.fill(7);
        let reader = thread::spawn(move || assert_eq!(client.read_byte(), Ok(7)));
        let sleeps = broker.ring.wake_for_room();
        reader.join().expect("no panic");
        assert!(!sleeps || broker.is_woken());
    });
}

#[test]
fn pages_freed_during_a_read_do_not_pass_for_zeros() {
    check(|mut broker, mut client| {
        broker.fill(7);
        thread::spawn(move || assert!(matches!(client.read_byte(), Ok(7) | Err(ConnectionReset))));
        broker.ring.reclaim();
    });
}
