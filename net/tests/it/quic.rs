//! QUIC between two executors of this process: frames, certificates, garbage.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_lite::future::{or, zip};
use millrace_net::quic::{Credentials, Endpoint, LinkError, bind};
use millrace_runtime::{Builder, IoDriver, sleep};

use crate::authority::{ca, credentials};

/// Runs a server that echoes frames, as node 1, and `client` beside it.
fn with_echo<F: Future<Output = ()> + 'static>(
    server: Credentials,
    client: impl FnOnce(SocketAddr) -> F + Send + 'static,
) {
    let socket = bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let address = socket.local_addr().expect("bound");
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let thread = Builder::default()
        .spawn_on(IoDriver::best(), move || async move {
            let endpoint = Endpoint::new(socket, &server, None).expect("sound");
            let serve = async {
                while let Some(handshake) = endpoint.accept().await {
                    millrace_runtime::spawn(async move {
                        let Ok(connection) = handshake.finish().await else {
                            return;
                        };
                        while let Ok((mut tx, mut rx)) = connection.accept(1 << 20).await {
                            millrace_runtime::spawn(async move {
                                while let Ok(Some(frame)) = rx.next().await {
                                    tx.send([vec![frame]]).await.expect("the client listens");
                                }
                            })
                            .detach();
                        }
                    })
                    .detach();
                }
            };
            let until = async {
                while stopped.try_recv().is_err() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            futures_lite::future::or(serve, until).await;
        })
        .expect("an executor");
    // The server has io_uring where that is allowed, so both drivers are tested.
    Builder::default()
        .spawn_on(IoDriver::Epoll, move || async move { client(address).await })
        .expect("an executor")
        .join()
        .expect("the client")
        .expect("a driver");
    stop.send(()).expect("the server runs");
    thread.join().expect("the server").expect("a driver");
}

fn endpoint(credentials: &Credentials) -> Endpoint {
    let socket = bind(([127, 0, 0, 1], 0).into()).expect("a port");
    Endpoint::new(socket, credentials, None).expect("sound")
}

#[test]
fn frames_come_whole_and_in_order() {
    let ca = ca();
    let (server, client) = (credentials(1, &ca, &ca), credentials(2, &ca, &ca));
    with_echo(server, move |address| async move {
        let endpoint = endpoint(&client);
        let connection = endpoint.connect(address, 1).await.expect("it listens");
        assert!(connection.is_node(1) && !connection.is_node(2) && !connection.is_node(11));
        let (mut tx, mut rx) = connection.open(1 << 20).await.expect("connected");
        let frames: Vec<Bytes> = (0..300_usize).map(|n| vec![n as u8; n * n % 90_000].into()).collect();
        let sending = frames.clone();
        millrace_runtime::spawn(async move {
            for frame in sending {
                // In parts, some of them empty.
                let (a, b) = (frame.slice(..frame.len() / 3), frame.slice(frame.len() / 3..));
                tx.send([vec![a, Bytes::new(), b]]).await.expect("connected");
            }
            tx.finish();
            sleep(Duration::from_secs(1)).await;
        })
        .detach();
        for frame in frames {
            assert_eq!(rx.next().await.expect("connected"), Some(frame));
        }
    });
}

#[test]
fn who_is_not_of_the_cluster_or_not_who_was_meant_is_refused() {
    let (ours, theirs) = (ca(), ca());
    let server = credentials(1, &ours, &ours);
    let (good, foreign, gullible) = (
        credentials(2, &ours, &ours),
        credentials(2, &theirs, &theirs),
        credentials(2, &theirs, &ours),
    );
    with_echo(server, move |address| async move {
        let refused = |result: Result<_, LinkError>| result.err().map(|e| e.to_string());
        let error = refused(endpoint(&good).connect(address, 3).await).expect("it is node 1");
        assert!(error.contains("not valid for name"), "{error}");
        refused(endpoint(&foreign).connect(address, 1).await).expect("another CA");
        // A client that believes the server, with a certificate that the server does not believe.
        let connection = endpoint(&gullible).connect(address, 1).await;
        let lost = match connection {
            Err(_) => true,
            Ok(connection) => connection.accept(10).await.is_err(),
        };
        assert!(lost);
    });
}

#[test]
fn nobody_waits_for_a_handshake_that_does_not_end() {
    let ca = ca();
    let (server, client) = (credentials(1, &ca, &ca), credentials(2, &ca, &ca));
    with_echo(server, move |address| async move {
        // More than an address may begin that never gets our answers: each sends its first
        // datagram, and hears nothing.
        let mut deaf = Vec::new();
        for _ in 0..200 {
            let between = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
            between.set_nonblocking(true).expect("a socket");
            let endpoint = endpoint(&client);
            let port = between.local_addr().expect("bound");
            let trying = millrace_runtime::spawn(async move {
                _ = endpoint.connect(port, 1).await;
            });
            let mut datagram = [0; 2_000];
            let size = loop {
                match between.recv(&mut datagram) {
                    Ok(size) => break size,
                    Err(_) => sleep(Duration::from_millis(1)).await,
                }
            };
            between.send_to(&datagram[..size], address).expect("sent");
            deaf.push((between, trying));
        }
        let connection = endpoint(&client).connect(address, 1).await.expect("it listens");
        let (mut tx, mut rx) = connection.open(1_000).await.expect("connected");
        tx.send([vec![Bytes::from_static(b"here")]]).await.expect("connected");
        assert_eq!(rx.next().await.expect("connected"), Some(Bytes::from_static(b"here")));
        for (_, trying) in deaf {
            trying.cancel().await;
        }
    });
}

#[test]
fn garbage_on_the_port_disturbs_nobody() {
    let ca = ca();
    let (server, client) = (credentials(1, &ca, &ca), credentials(2, &ca, &ca));
    with_echo(server, move |address| async move {
        let endpoint = endpoint(&client);
        let connection = endpoint.connect(address, 1).await.expect("it listens");
        let (mut tx, mut rx) = connection.open(1 << 20).await.expect("connected");
        let noise = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        for n in 0..200_usize {
            let datagram: Vec<u8> = (0..n * 7 % 1_400).map(|i| (i * n) as u8).collect();
            noise.send_to(&datagram, address).expect("sent");
            noise.send_to(&[], address).expect("sent");
            if n % 20 == 0 {
                let frame = Bytes::from(vec![n as u8; 5_000]);
                tx.send([vec![frame.clone()]]).await.expect("connected");
                assert_eq!(rx.next().await.expect("connected"), Some(frame));
            }
        }
    });
}

#[test]
fn a_frame_over_the_limit_is_refused_before_it_is_read() {
    let ca = ca();
    let (server, client) = (credentials(1, &ca, &ca), credentials(2, &ca, &ca));
    with_echo(server, move |address| async move {
        let endpoint = endpoint(&client);
        let connection = endpoint.connect(address, 1).await.expect("it listens");
        let (mut tx, mut rx) = connection.open(1_000).await.expect("connected");
        tx.send([vec![Bytes::from(vec![1; 1_001])]]).await.expect("connected");
        let error = rx.next().await.expect_err("too long").to_string();
        assert!(error.contains("1001 bytes"), "{error}");
    });
}

#[test]
fn new_connections_use_changed_credentials() {
    let (before, after) = (ca(), ca());
    let (server, client, renewed) = (
        credentials(1, &after, &after),
        credentials(2, &before, &before),
        credentials(2, &after, &after),
    );
    with_echo(server, move |address| async move {
        let endpoint = endpoint(&client);
        endpoint.connect(address, 1).await.err().expect("another CA");
        endpoint.set_credentials(&renewed);
        endpoint.connect(address, 1).await.expect("the same CA");
    });
}

#[test]
fn a_connection_to_a_dead_peer_ends_soon_after_a_long_pause() {
    const PAUSE: Duration = Duration::from_secs(10);
    let ca = ca();
    let client = credentials(2, &ca, &ca);
    with_echo(credentials(1, &ca, &ca), move |server| async move {
        // The server's datagrams take 100 ms, so that an acknowledgement arrives during the pause.
        let relay = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        let address = relay.local_addr().expect("bound");
        relay
            .set_read_timeout(Some(Duration::from_millis(100)))
            .expect("a timeout");
        let (cut, is_cut) = std::sync::mpsc::channel::<()>();
        let relaying = std::thread::spawn(move || {
            let mut buffer = [0; 9_000];
            let mut caller = None;
            while is_cut.try_recv().is_err() {
                match relay.recv_from(&mut buffer) {
                    Ok((len, from)) if from == server => {
                        let relay = relay.try_clone().expect("a descriptor");
                        std::thread::spawn(move || {
                            std::thread::sleep(Duration::from_millis(100));
                            relay.send_to(&buffer[..len], caller.expect("it has called"))
                        });
                    }
                    Ok((len, from)) => {
                        caller = Some(from);
                        relay.send_to(&buffer[..len], server).expect("sent");
                    }
                    Err(_) => {}
                }
            }
        });
        let endpoint = endpoint(&client);
        let connection = endpoint.connect(address, 1).await.expect("it listens");
        let (mut tx, mut rx) = connection.open(100).await.expect("connected");
        // Keep-alives count as signs of life.
        sleep(Duration::from_secs(5)).await;
        tx.send([vec![Bytes::from_static(b"x")]]).await.expect("connected");
        millrace_runtime::yield_now().await;
        sleep(Duration::from_millis(1)).await;
        std::thread::sleep(Duration::from_millis(500));
        cut.send(()).expect("the relay runs");
        relaying.join().expect("no panic");
        std::thread::sleep(PAUSE);

        let resumed = std::time::Instant::now();
        while rx.next().await.is_ok() {}
        assert!(resumed.elapsed() < PAUSE, "after {:?}", resumed.elapsed());
    });
}

#[test]
fn connections_that_are_not_read_fill_equal_shares_of_the_budget() {
    const CONNECTIONS: u64 = 2;
    const FRAME_BYTES: u64 = 100_000;
    const FRAMES_EACH: u64 = 10;
    millrace_runtime::block_on(async {
        let ca = ca();
        let socket = bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let address = socket.local_addr().expect("bound");
        let budget = CONNECTIONS * FRAMES_EACH * FRAME_BYTES + 1_000;
        let server = Endpoint::new(socket, &credentials(1, &ca, &ca), Some(budget)).expect("sound");
        let client = endpoint(&credentials(2, &ca, &ca));
        let connect = || {
            let accepting = async { server.accept().await.expect("open").finish().await.expect("trusted") };
            zip(accepting, client.connect(address, 1))
        };
        let pairs = <[_; CONNECTIONS as usize]>::from(zip(connect(), connect()).await);
        for (_unread, sending) in &pairs {
            let (mut tx, _rx) = sending.as_ref().expect("it listens").open(0).await.expect("connected");
            let frame = Bytes::from(vec![0; FRAME_BYTES as usize]);
            let mut is_sent_within = async |seconds| {
                let late = async {
                    sleep(Duration::from_secs(seconds)).await;
                    false
                };
                or(async { tx.send([vec![frame.clone()]]).await.is_ok() }, late).await
            };
            for _ in 0..FRAMES_EACH {
                assert!(is_sent_within(60).await);
            }
            assert!(!is_sent_within(1).await);
        }
    })
    .expect("an executor");
}

/// The sizes of the datagrams that a relay has forwarded.
#[derive(Default)]
struct Forwarded {
    to_server: BTreeSet<usize>,
    to_client: BTreeSet<usize>,
    count: usize,
    /// The relay drops all datagrams.
    is_cut: bool,
}

/// Starts a relay for one client that drops datagrams above `mtu` bytes, and returns the relay's address.
fn relay(server: SocketAddr, mtu: usize, forwarded: Rc<RefCell<Forwarded>>) -> SocketAddr {
    let socket = bind(([127, 0, 0, 1], 0).into()).expect("a port");
    socket.set_nonblocking(true).expect("a socket");
    let address = socket.local_addr().expect("bound");
    millrace_runtime::spawn(async move {
        let mut client = None;
        let mut datagram = vec![0; 65_536];
        loop {
            match socket.recv_from(&mut datagram) {
                Err(_) => sleep(Duration::from_millis(1)).await,
                Ok((size, _)) if size > mtu || forwarded.borrow().is_cut => {}
                Ok((size, from)) => {
                    forwarded.borrow_mut().count += 1;
                    let to = if from == server {
                        forwarded.borrow_mut().to_client.insert(size);
                        client.expect("the client begins")
                    } else {
                        forwarded.borrow_mut().to_server.insert(size);
                        client = Some(from);
                        server
                    };
                    socket.send_to(&datagram[..size], to).expect("loopback");
                }
            }
        }
    })
    .detach();
    address
}

#[test]
fn a_lasting_connection_is_silent_at_rest_and_ends_once_a_frame_is_not_acknowledged() {
    millrace_runtime::block_on(async {
        let ca = ca();
        let socket = bind(([127, 0, 0, 1], 0).into()).expect("a port");
        let forwarded = Rc::<RefCell<Forwarded>>::default();
        let address = relay(socket.local_addr().expect("bound"), usize::MAX, Rc::clone(&forwarded));
        let server = Endpoint::new(socket, &credentials(1, &ca, &ca), None).expect("sound");
        let client = endpoint(&credentials(2, &ca, &ca));
        let accepting = async { server.accept().await.expect("open").finish().await.expect("trusted") };
        let (accepted, connection) = zip(accepting, client.connect_lasting(address, 1)).await;
        accepted.allow_silence();
        let connection = connection.expect("it listens");
        let (mut tx, mut rx) = connection.open(100).await.expect("connected");

        // The handshake and the search for the MTU end first. Other connections send a keep-alive every second.
        let mut counts = Vec::new();
        while counts.len() < 6 || counts[counts.len() - 6] != counts[counts.len() - 1] {
            assert!(counts.len() < 30, "it never rests: {counts:?}");
            sleep(Duration::from_secs(1)).await;
            counts.push(forwarded.borrow().count);
        }
        let frame = Bytes::from_static(b"x");
        tx.send([vec![frame.clone()]]).await.expect("still connected");
        let (_open, mut arriving) = accepted.accept(100).await.expect("still connected");
        assert_eq!(arriving.next().await.expect("still connected"), Some(frame.clone()));

        forwarded.borrow_mut().is_cut = true;
        tx.send([vec![frame]]).await.expect("still connected");
        let late = async {
            sleep(Duration::from_secs(50)).await;
            false
        };
        assert!(
            or(async { rx.next().await.is_err() }, late).await,
            "only QUIC's timeout ends it"
        );
    })
    .expect("an executor");
}

#[test]
fn both_sides_reach_the_mtu_of_the_route_with_three_probes() {
    let ca = ca();
    let client = credentials(2, &ca, &ca);
    with_echo(credentials(1, &ca, &ca), move |server| async move {
        let forwarded = Rc::default();
        let address = relay(server, usize::MAX, Rc::clone(&forwarded));
        let endpoint = endpoint(&client);
        let _connection = endpoint.connect(address, 1).await.expect("the server listens");
        let is_done = |sizes: &Forwarded| sizes.to_server.contains(&8_952) && sizes.to_client.contains(&8_952);
        let began = Instant::now();
        while !is_done(&forwarded.borrow()) {
            assert!(
                began.elapsed() < Duration::from_secs(30),
                "the search has ended too early"
            );
            sleep(Duration::from_millis(10)).await;
        }
        let forwarded = forwarded.borrow();
        for sizes in [&forwarded.to_server, &forwarded.to_client] {
            assert_eq!(sizes.range(1_500..).count(), 3, "{sizes:?}");
        }
    });
}

#[test]
fn frames_cross_a_path_with_a_lower_mtu_than_the_route() {
    let ca = ca();
    let client = credentials(2, &ca, &ca);
    with_echo(credentials(1, &ca, &ca), move |server| async move {
        let endpoint = endpoint(&client);
        for mtu in [1_200, 1_472, 8_472] {
            let address = relay(server, mtu, Rc::default());
            let connection = endpoint.connect(address, 1).await.expect("the server listens");
            let (mut tx, mut rx) = connection.open(1 << 20).await.expect("connected");
            for round in 0..20 {
                let frame = Bytes::from(vec![round; 30_000]);
                tx.send([vec![frame.clone()]]).await.expect("connected");
                assert_eq!(rx.next().await.expect("connected"), Some(frame));
            }
        }
    });
}
