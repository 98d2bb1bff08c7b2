//! A connection over a local socket: its greeting, and its shared-memory ring. After the greeting
//! it is served like the TCP connection that got its ticket.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::{AsyncReadExt, future};
use millrace_engine::sync::Permit;
use millrace_net::{listener, local::SharedRing};
use millrace_ring::{
    MEMORY_BYTES, Ring,
    greeting::{self, HELLO_BYTES, Hello, Proof},
};
use millrace_runtime::net::UnixStream;

use super::{Entrance, Peer, admit, converse, is_hang_up, new_peer};
use crate::kafka::{
    auth::authorizer::{ANONYMOUS, Access},
    service::{
        Service,
        local::{Offer, Origin},
    },
};

/// Time for a client's greeting, which it sends as it connects.
const GREETING_MAX: Duration = Duration::from_secs(1);

/// Serves a connection until either side closes it. `ungreeted` is held until the greeting is read;
/// after that, `max.connections` applies.
pub(crate) async fn serve(service: Rc<Service>, mut stream: UnixStream, ungreeted: Permit) {
    let offer = service
        .local
        .offer
        .get()
        .expect("it is set before a socket is accepted from");
    let greeted = read_greeting(&service, offer, &mut stream).await;
    drop(ungreeted);
    match greeted {
        Ok((hello, origin, proof)) => {
            let serving = async || run(&service, stream, origin, proof, hello.wants_ring).await;
            admit(&service, origin.address, serving).await;
        }
        Err(error) if is_hang_up(&error) => {}
        Err(error) => {
            if let Some(before) = service.bad_connections.note() {
                tracing::warn!(%error, before, "closed a connection to a local socket");
            }
        }
    }
}

async fn read_greeting(
    service: &Service,
    offer: &Offer,
    stream: &mut UnixStream,
) -> io::Result<(Hello, Origin, Proof)> {
    let mut bytes = [0; HELLO_BYTES];
    let in_time = async {
        service.context.sleep(GREETING_MAX).await;
        Err(millrace_ring::LocalError::NoGreeting.into())
    };
    future::or(stream.read_exact(&mut bytes), in_time).await?;
    let hello = Hello::decode(&bytes)?;
    let checked = offer.tickets.check(&hello.ticket, Instant::now());
    let (origin, proof) = checked.map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error))?;
    Ok((hello, origin, proof))
}

async fn run(
    service: &Rc<Service>,
    stream: UnixStream,
    origin: Origin,
    proof: Proof,
    wants_ring: bool,
) -> io::Result<()> {
    let settings = service.context.settings();
    let frame_limit = settings.socket_request_max_bytes.as_usize();
    let ring = match wants_ring && settings.local_rings {
        true => new_ring(service).await,
        false => None,
    };
    greeting::send_welcome(&stream, &proof, ring.as_ref().map(|(_, file, _)| file.as_fd()))?;
    // The file is closed here: a connection holds one descriptor, as over TCP.
    let ((reader, writer), ring) = match ring.map(|(ring, _, memory)| (ring, memory)) {
        None => (listener::split(stream, None, frame_limit), None),
        Some((ring, memory)) => {
            let ring = SharedRing::new(ring, stream);
            (listener::split_ring(&ring, frame_limit), Some((ring, memory)))
        }
    };
    let at = Entrance {
        listener: origin.listener,
        to_core: origin.to_core,
    };
    let access = Access::new(ANONYMOUS, origin.address.ip());
    service.local.connections.update(|open| open + 1);
    let peer = Peer {
        is_local: true,
        ..new_peer(access, origin.address, at)
    };
    let watch = reader
        .traffic()
        .socket()
        .map(|socket| service.clients.hangups.watch(socket));
    let result = converse(service, reader, writer, peer, watch).await;
    if let Some((ring, _memory)) = ring {
        ring.reclaim().await;
    }
    service.local.connections.update(|open| open - 1);
    result
}

/// Creates a shared-memory ring, with its file and its memory permit. Without a ring the client
/// keeps using the socket.
async fn new_ring(service: &Service) -> Option<(Ring, OwnedFd, Permit)> {
    let made = if service.local.rings.free() < MEMORY_BYTES as u64 {
        Err(io::Error::other("rings have used up their part of `memory`"))
    } else {
        let mut memory = service.local.rings.nothing();
        memory.resize(MEMORY_BYTES as u64);
        // Its page faults would stall the shard.
        let made = millrace_runtime::spawn_blocking(Ring::create).await;
        made.map(|(ring, file)| (ring, file, memory))
    };
    if let Err(error) = &made
        && let Some(before) = service.refusals.note()
    {
        tracing::warn!(%error, before, "a local client gets no ring, and uses its socket");
    }
    made.ok()
}
