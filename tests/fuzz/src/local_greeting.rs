//! The first bytes on a local socket, in both directions, and the ring that they may bring.

use std::{
    fs::File,
    io::{IoSlice, Write},
    mem::MaybeUninit,
    os::{
        fd::AsFd,
        unix::{fs::FileExt, net::UnixStream},
    },
};

use millrace_ring::{
    RING_BYTES, Ring,
    greeting::{Hello, Proof, receive_welcome, send_welcome},
};

const PROOF: Proof = [5; 16];
/// The indexes in a ring's header are this many bytes apart, and there are this many.
const INDEX_BYTES: u64 = 128;
const INDEXES: usize = 9;

pub(crate) fn run(data: &[u8]) {
    if let Ok(hello) = Hello::decode(data) {
        assert_eq!(hello.encode(), data);
    }
    // A socket has room for this much, and the client reads less.
    let welcome = &data[..data.len().min(1_000)];
    let (mut broker, client) = UnixStream::pair().expect("sockets");
    broker.write_all(welcome).expect("sent");
    let is_welcome = welcome.starts_with(&[&PROOF[..], &[0]].concat());
    let has_ring = receive_welcome(&client, &PROOF).ok().map(|ring| ring.is_some());
    assert_eq!(has_ring, is_welcome.then_some(false));
    if let Some(indexes) = data.strip_prefix(&PROOF).and_then(|rest| rest.strip_prefix(&[1])) {
        use_ring(indexes);
    }
}

/// Both ends use a ring whose indexes the other side has overwritten.
fn use_ring(indexes: &[u8]) {
    let (broker, client) = UnixStream::pair().expect("sockets");
    let (brokers_ring, file) = Ring::create().expect("memory");
    send_welcome(&broker, &PROOF, Some(file.as_fd())).expect("sent");
    let clients_ring = receive_welcome(&client, &PROOF).expect("a welcome").expect("a ring");
    let file = File::from(file);
    for (place, index) in (0..).zip(indexes.chunks(size_of::<u64>()).take(INDEXES)) {
        file.write_all_at(index, place * INDEX_BYTES)
            .expect("it is in the header");
    }
    let mut room = vec![MaybeUninit::uninit(); 2 * RING_BYTES];
    let request = vec![7; 2 * RING_BYTES];
    for (mut ring, socket) in [(clients_ring, client), (brokers_ring, broker)] {
        for _ in 0..2 {
            ring.take_wake_ups(&socket);
            let read = ring.read_uninit(&socket, &mut room);
            let written = ring.write(&socket, &[IoSlice::new(&request)]);
            assert!(read.into_iter().chain(written).all(|bytes| bytes <= RING_BYTES));
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let hello = |wants_ring| Hello {
        ticket: [7; 48],
        wants_ring,
    };
    let indexes = [100_u64, 0, 1, 0, 200, 0, 0, 1, 1].map(u64::to_ne_bytes).concat();
    vec![
        hello(false).encode(),
        hello(true).encode(),
        [&PROOF[..], &[0]].concat(),
        [&PROOF[..], &[1], &indexes].concat(),
    ]
}
