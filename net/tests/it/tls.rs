//! Responses over TLS, to a client with a small receive buffer.

use std::{
    collections::VecDeque,
    fs,
    future::poll_fn,
    io::Read,
    net::{SocketAddr, TcpStream},
    sync::Arc,
    thread,
};

use bytes::Bytes;
use millrace_net::certificates::ring_provider;
use millrace_net::{
    certificates::{KeySource, KeyStore, Policy},
    listener::{self, Listener},
    tls::{self, ClientAuth, TlsAcceptor, TlsSettings},
};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use socket2::SockRef;

/// Bytes that TLS 1.3 adds to a record.
const RECORD_OVERHEAD: usize = 22;

fn acceptor_and_client() -> (TlsAcceptor, ClientConnection) {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a valid name");
    let keystore = std::env::temp_dir().join(format!("millrace-{}.pem", uuid::Uuid::new_v4()));
    fs::write(&keystore, made.signing_key.serialize_pem() + &made.cert.pem()).expect("a file");
    let acceptor = TlsAcceptor::new(TlsSettings {
        keystore: KeyStore {
            certificates: KeySource::File(keystore.clone()),
            key: None,
            password: None,
            key_password: None,
        },
        truststore: None,
        client_auth: ClientAuth::None,
        policy: Policy {
            allows_tls12: false,
            allows_tls13: true,
            cipher_suites: Vec::new(),
        },
    });
    fs::remove_file(keystore).expect("it is there");
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).expect("a certificate");
    let config = ClientConfig::builder_with_provider(Arc::new(ring_provider()))
        .with_safe_default_protocol_versions()
        .expect("versions of the provider")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let client = ClientConnection::new(Arc::new(config), "localhost".try_into().expect("a valid name"));
    (acceptor.expect("a certificate and its key"), client.expect("a client"))
}

/// Checks that the pieces and the end of the session arrive, and returns the number of TLS records.
fn records_for(pieces: Vec<Bytes>) -> usize {
    let (acceptor, client) = acceptor_and_client();
    let socket = listener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("binds");
    let stream = TcpStream::connect(socket.local_addr().expect("bound")).expect("connects");
    (SockRef::from(&stream).set_recv_buffer_size(128 << 10)).expect("a small buffer");
    let reading = thread::spawn(move || {
        let mut received = Vec::new();
        StreamOwned::new(client, stream)
            .read_to_end(&mut received)
            .map(|_| received)
    });
    let expected = pieces.concat();
    let sent = millrace_runtime::block_on(async move {
        let mut stream = Listener::from(socket).accept().await.expect("a connection");
        let session = tls::accept(&Arc::new(acceptor), &mut stream, async || ()).await;
        let (reader, mut writer) = listener::split(stream, Some(session.expect("a handshake")), 1 << 20);
        let mut unsent = VecDeque::from(pieces);
        poll_fn(|cx| writer.poll_send(cx, &mut unsent))
            .await
            .expect("the client reads");
        let sent = reader.traffic().bytes();
        writer.close().await;
        sent
    });
    assert!(reading.join().expect("no panic").expect("the session ends in order") == expected);
    (sent.expect("an io_uring") as usize - expected.len()) / RECORD_OVERHEAD
}

#[test]
fn pieces_of_any_length_arrive_whole() {
    let length = |n: usize| [0, 700_000, 1, 0, 16_384, 61][n % 6];
    let pieces: Vec<Bytes> = (0..121).map(|n| vec![n as u8; length(n)].into()).collect();
    let full = pieces.iter().map(Bytes::len).sum::<usize>() / (16 << 10);
    assert!((full..full + 8).contains(&records_for(pieces)));
}

#[test]
fn small_pieces_share_a_record() {
    assert_eq!(records_for(vec![Bytes::from_static(b"piece"); 20]), 1);
}
