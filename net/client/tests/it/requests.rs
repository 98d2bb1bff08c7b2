//! The commands' connection: what programs that wait for its socket rely on, and its refusals.

use std::{os::fd::AsFd, time::Duration};

use millrace_client::{
    Security,
    requests::{ClientError, Connection},
};
use millrace_wire::kafka::messages::{ApiVersionsRequest, MetadataRequest, ProduceRequest, SubscribeRequest};
use rustix::io::ioctl_fionread;

use crate::broker::{Cluster, PATIENCE, eventually};

fn open(cluster: &Cluster, security: &Security) -> Result<Connection, ClientError> {
    let bootstrap = cluster.bootstrap();
    Connection::open(bootstrap.split(',').next().expect("an address"), security)
}

#[test]
fn the_socket_stays_readable_until_the_last_response_is_received() {
    let cluster = Cluster::shared();
    let mut connection = open(&cluster, &Security::default()).expect("it connects");
    let waiting_bytes = |connection: &Connection| ioctl_fionread(connection.as_fd()).expect("a socket");
    let request = ApiVersionsRequest::default();
    let first = connection.send(0, &request).expect("sent");
    assert!(connection.is_ready(PATIENCE).expect("no error"));
    let response_bytes = waiting_bytes(&connection);
    let second = connection.send(0, &request).expect("sent");
    eventually("both responses", || waiting_bytes(&connection) == 2 * response_bytes);
    connection.receive(first).expect("a response");
    assert_eq!(waiting_bytes(&connection), response_bytes);
    connection.receive(second).expect("a response");
    assert!(!connection.is_ready(Duration::ZERO).expect("no error"));
}

#[test]
fn only_a_request_without_a_response_may_be_left_unreceived() {
    let cluster = Cluster::shared();
    let mut connection = open(&cluster, &Security::default()).expect("it connects");
    let unacknowledged = ProduceRequest {
        acks: 0,
        ..Default::default()
    };
    connection.send(7, &unacknowledged).expect("sent");
    let request = MetadataRequest::default();
    assert!(!connection.call(12, &request).expect("a response").brokers.is_empty());
    connection.send(12, &request).expect("sent");
    let error = connection
        .call(12, &request)
        .expect_err("the earlier response comes first");
    assert!(matches!(error, ClientError::Response(_)), "{error}");
}

#[test]
fn refusals_keep_the_words_of_the_commands() {
    let settings = [
        ("MILLRACE_BOOTSTRAP_USER", "alice:secret"),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.plain.without.tls", "true"),
    ];
    let cluster = Cluster::start(1, &settings);
    let refusal = |error| match error {
        Some(ClientError::Refused(reason)) => reason,
        other => panic!("{other:?}"),
    };
    let refused = |security| refusal(open(&cluster, &security).err());
    let plain = |password| Security::default().with_plain("alice", password);
    let token = |token: Result<&'static str, &'static str>| plain("").with_oauth_bearer(move || token.map(Into::into));
    assert_eq!(
        refused(token(Ok("t"))),
        "the broker does not let clients log in by OAUTHBEARER; it enables: PLAIN"
    );
    assert_eq!(refused(token(Err("no token"))), "the log-in failed: no token");
    let reason = refused(plain("wrong"));
    assert!(reason.contains("password") && !reason.contains("SASL:"), "{reason}");
    let mut connection = open(&cluster, &plain("secret")).expect("it logs in");
    let reason = refusal(connection.send(0, &SubscribeRequest::default()).err());
    assert!(
        reason.ends_with("does not serve Subscribe as this program needs it"),
        "{reason}"
    );
}
