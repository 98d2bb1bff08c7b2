//! TLS and SASL against a real broker.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Instant,
};

use millrace_client::{Admin, Blocking, Consumer, ConsumerConfig, Error, Producer, ProducerConfig, Raw, Security};

use crate::{
    broker::{Cluster, PATIENCE, binary, eventually},
    probe::{Probe, ROUTE, echo_megabytes},
};

/// An Ed25519 public key, and a token for alice that it verifies until the year 2100.
const KEYS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"test","x":"RcPlQ67Wt2iEohtyhortHFy5DUut8WdroeDxzziyxE0"}]}"#;
const TOKEN: &str = "eyJhbGciOiJFZERTQSIsImtpZCI6InRlc3QifQ.eyJzdWIiOiJhbGljZSIsImV4cCI6NDEwMjQ0NDgwMH0.\
                     y9iy2wKy9Xh5ih9yFkLjSQpGjo5dxR0G9ykw3pLNN1t4ENFAdIIcIWCLmK8FciWAe-XjIfY0AL10U1vplBVTDQ";

fn cert(folder: &Path, arguments: &[&str]) {
    let output = Command::new(binary())
        .arg("cert")
        .args(arguments)
        .arg("--dir")
        .arg(folder)
        .output();
    assert!(output.expect("it runs").status.success(), "cert {arguments:?}");
}

#[test]
fn each_mechanism_works_over_tls_and_rejections_are_final() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    cert(&folder.path().join("ours"), &["init-ca"]);
    cert(&folder.path().join("ours"), &["broker", "127.0.0.1"]);
    cert(&folder.path().join("other"), &["init-ca"]);
    fs::write(path("keys.json"), KEYS).expect("written");
    let cluster = Cluster::start(
        1,
        &[
            ("MILLRACE_BOOTSTRAP_USER", "alice:secret"),
            ("security.protocol", "SASL_SSL"),
            ("ssl.keystore.location", &path("ours/broker.pem")),
            ("sasl.enabled.mechanisms", "SCRAM-SHA-256,PLAIN,OAUTHBEARER"),
            (
                "sasl.oauthbearer.jwks.endpoint.url",
                &format!("file://{}", path("keys.json")),
            ),
            ("sasl.oauthbearer.allow.unverified.issuer", "true"),
            ("sasl.oauthbearer.allow.unverified.audience", "true"),
            ("connections.max.reauth.ms.overrides", "OAUTHBEARER:2000"),
        ],
    );
    let security = |ca: &str, mechanism: &str, password: &str| {
        let properties = [
            ("security.protocol", "SASL_SSL"),
            ("ssl.ca.location", &path(&format!("{ca}/ca.pem"))),
            ("sasl.mechanism", mechanism),
            ("sasl.username", "alice"),
            ("sasl.password", password),
        ];
        Security::from_properties(properties).expect("valid settings")
    };
    let config = |security: Security| cluster.config().request_timeout(PATIENCE).security(security);
    let list = |security| Admin::new(&config(security)).expect("it starts").list_topics();
    let tls = || security("ours", "PLAIN", "unused");

    list(security("ours", "SCRAM-SHA-256", "secret")).expect("SCRAM");
    echo_megabytes(&config(security("ours", "PLAIN", "secret")));

    let forged = || Ok::<_, String>(TOKEN.replace(".ey", ".ez"));
    for (security, reason) in [
        (security("ours", "SCRAM-SHA-256", "wrong"), "SaslAuthenticationFailed"),
        (security("ours", "PLAIN", "wrong"), "SaslAuthenticationFailed"),
        (security("ours", "SCRAM-SHA-512", "secret"), "only these mechanisms"),
        (tls().with_oauth_bearer(forged), "token"),
    ] {
        let error = list(security).expect_err(reason);
        assert!(
            matches!(error, Error::Authentication { .. }) && !error.is_retriable(),
            "{error}"
        );
        assert!(error.to_string().contains(reason), "{error}");
    }
    let error = list(security("other", "PLAIN", "secret")).expect_err("an unknown CA");
    assert!(matches!(error, Error::Tls { .. }) && !error.is_retriable(), "{error}");

    // The callback fails at first, and is called again for the retry and for each renewal.
    let calls = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&calls);
    let token = move || match counter.fetch_add(1, Ordering::Relaxed) {
        0 => Err("the provider is down"),
        _ => Ok(TOKEN.to_owned()),
    };
    let driver = Probe::start::<Blocking>(&config(tls().with_oauth_bearer(token)));
    let deadline = Instant::now() + PATIENCE;
    let is_served = || {
        driver.with(|probe, _| probe.ask("renewed"));
        driver
            .wait(Some(deadline), |probe, _| probe.echoes.pop_front())
            .expect("in time")
            .is_ok()
    };
    assert!(is_served());
    let before = calls.load(Ordering::Relaxed);
    // One call may still be due for the first log-in of the metadata connection.
    eventually("a renewal", || calls.load(Ordering::Relaxed) >= before + 2);
    // The probe is idle, so it would not have connected again.
    assert!(driver.transports().iter().any(|(route, _)| *route == ROUTE));
    assert!(is_served());
}

#[test]
fn each_client_without_a_login_is_told_that_the_listener_requires_one() {
    let settings = [
        ("MILLRACE_BOOTSTRAP_USER", "alice:secret"),
        ("security.protocol", "SASL_PLAINTEXT"),
    ];
    let cluster = Cluster::start(1, &settings);
    let config = cluster.config();
    let producer = Producer::<Raw>::new(&config, ProducerConfig::new()).expect("it starts");
    let mut consumer = Consumer::<Raw>::new(&config, ConsumerConfig::new().group("g")).expect("it starts");
    consumer.subscribe(["t"]).expect("a valid name");
    for error in [
        Admin::new(&config).expect("it starts").list_topics().err(),
        producer.partitions("t").err(),
        consumer.recv_timeout(PATIENCE).err(),
    ] {
        let error = error.expect("it is refused");
        assert!(matches!(error, Error::Authentication { .. }), "{error}");
        let text = error.to_string();
        assert!(
            text.contains("requires a SASL login") && text.contains("SCRAM-SHA-256"),
            "{text}"
        );
    }
}

#[test]
fn a_misspelled_protocol_does_not_mean_plain_text() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (line, advice) in [
        ("security.protocl=SASL_SSL", "write security.protocol"),
        ("SECURITY_PROTOCOL=ssl", "write security.protocol"),
        ("security.protocol=SASL-SSL", "must be one of"),
    ] {
        fs::write(&file, line).expect("written");
        let error = Security::from_file(&file).expect_err(line);
        assert!(error.to_string().contains(advice), "{error}");
    }
}
