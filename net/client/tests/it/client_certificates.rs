//! A listener that requires client certificates (mTLS).

use std::{fs, path::Path, process::Command, time::Duration};

use millrace_client::{
    Admin, Consumer, ConsumerConfig, Error, Producer, ProducerConfig, Raw, ResponseError, Security,
    admin::NewTopic,
    producer::Record,
    requests::{ClientError, Connection},
};

use crate::broker::{Cluster, PATIENCE, binary, eventually};

fn cert(folder: &Path, arguments: &[&str]) {
    let mut command = Command::new(binary());
    let output = command.arg("cert").args(arguments).arg("--dir").arg(folder).output();
    assert!(output.expect("it runs").status.success(), "cert {arguments:?}");
}

#[test]
fn a_certificate_names_the_user_and_a_rejection_is_final() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    for ca in ["ours", "other"].map(|name| folder.path().join(name)) {
        cert(&ca, &["init-ca"]);
        cert(&ca, &["broker", "127.0.0.1"]);
        cert(&ca, &["client", "alice"]);
        cert(&ca, &["client", "bob"]);
    }
    let cluster = Cluster::start(
        1,
        &[
            ("security.protocol", "SSL"),
            ("ssl.client.auth", "required"),
            ("ssl.keystore.location", &path("ours/broker.pem")),
            ("ssl.truststore.location", &path("ours/ca.pem")),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            ("super.users", "User:CN=alice"),
        ],
    );
    // In TLS 1.3 the client's handshake is complete before the broker has seen the certificate.
    for version in ["TLSv1.2", "TLSv1.3"] {
        let security = |ca: &str, certificate: Option<&str>| {
            let properties = [
                ("security.protocol", "SSL".to_owned()),
                ("ssl.enabled.protocols", version.to_owned()),
                ("ssl.ca.location", path(ca)),
            ];
            let own = certificate.map(|name| ("ssl.keystore.location", path(name)));
            Security::from_properties(properties.into_iter().chain(own)).expect("valid settings")
        };
        let config = |security: Security| cluster.config().request_timeout(PATIENCE).security(security);
        let admin = |security: Security| Admin::new(&config(security)).expect("it starts");
        let user = |name| security("ours/ca.pem", Some(name));

        let topic = NewTopic::new(version, 1);
        let error = admin(user("ours/bob.pem")).create_topic(&topic).expect_err("no ACL");
        assert_eq!(error.code(), Some(ResponseError::TopicAuthorizationFailed), "{error}");
        admin(user("ours/alice.pem")).create_topic(&topic).expect("created");

        let alice = config(user("ours/alice.pem"));
        let producer = Producer::<Raw>::new(&alice, ProducerConfig::default()).expect("valid settings");
        let value = vec![7_u8; 300_000];
        producer.send(Record::new(version, &value)).expect("it is taken");
        producer.flush().expect("it is acknowledged");
        let mut consumer = Consumer::<Raw>::new(&alice, ConsumerConfig::new()).expect("valid settings");
        consumer.subscribe([version]).expect("a valid name");
        let record = consumer.recv_timeout(PATIENCE).expect("no error").expect("a record");
        assert!(record.value() == Some(&value[..]));
        let connection = Connection::open(&cluster.bootstrap(), &user("ours/alice.pem")).expect("it connects");
        assert!(!connection.is_ready(Duration::ZERO).expect("no error"));

        for rejected in [security("ours/ca.pem", None), user("other/alice.pem")] {
            let error = Connection::open(&cluster.bootstrap(), &rejected)
                .err()
                .expect("rejected");
            assert!(matches!(error, ClientError::Tls { .. }) && !error.passes(), "{error}");
            let error = admin(rejected).list_topics().expect_err("rejected");
            assert!(matches!(error, Error::Tls { .. }) && !error.is_retriable(), "{error}");
            assert!(error.to_string().contains("ssl.keystore.location"), "{error}");
        }
    }
}

#[test]
fn the_brokers_log_says_that_a_client_does_not_trust_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    cert(&folder.path().join("ours"), &["init-ca"]);
    cert(&folder.path().join("ours"), &["broker", "127.0.0.1"]);
    cert(&folder.path().join("other"), &["init-ca"]);
    let settings = [
        ("security.protocol", "SSL"),
        ("ssl.keystore.location", &path("ours/broker.pem")),
    ];
    let cluster = Cluster::start(1, &settings);
    let security =
        Security::from_properties([("security.protocol", "SSL"), ("ssl.ca.location", &path("other/ca.pem"))]);
    let admin = Admin::new(&cluster.config().security(security.expect("valid settings"))).expect("it starts");
    admin.list_topics().expect_err("an unknown CA");
    eventually("the client's alert in the log", || {
        fs::read_to_string(cluster.folder().join("1.log")).is_ok_and(|log| log.contains("received fatal alert"))
    });
}
