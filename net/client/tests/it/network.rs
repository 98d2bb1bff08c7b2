//! The network against a scripted broker, with no socket and no clock.

use std::{
    io::{self, IoSlice},
    time::{Duration, Instant},
};

use bytes::Bytes;
use millrace_client::{
    Config, Error, ResponseError, Security,
    network::{Action, ConnectionId, CoordinatorKind, Endpoint, Expect, Machine, Network, RequestId, Response},
};
use millrace_wire::kafka::{
    apis::{Api, SERVED},
    envelope::{self, Decoded},
    messages::{api_versions::ApiVersion, metadata::MetadataResponseBroker, *},
};

use crate::probe::ROUTE;

const SECOND: Duration = Duration::from_secs(1);

/// Leaves the responses to the test.
struct Passive(Network);

impl Machine for Passive {
    fn network(&mut self) -> &mut Network {
        &mut self.0
    }

    fn advance(&mut self, _: Instant) {}

    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// A network, and the broker's end of its latest connection.
struct Script {
    machine: Passive,
    connection: Option<ConnectionId>,
    now: Instant,
}

impl Script {
    fn new(config: &Config) -> Self {
        let now = Instant::now();
        let machine = Passive(Network::new(config, now, 1).expect("valid settings"));
        let connection = None;
        Self {
            machine,
            connection,
            now,
        }
    }

    /// With [`ROUTE`] past ApiVersions.
    fn connected(config: &Config) -> Self {
        let mut script = Self::new(config);
        assert!(!script.network().ready(ROUTE));
        script.accept();
        script.greet();
        script
    }

    fn network(&mut self) -> &mut Network {
        &mut self.machine.0
    }

    fn id(&self) -> ConnectionId {
        self.connection.expect("a connection was accepted")
    }

    /// Lets time pass as a driver does: with a step at each deadline, and none in between.
    fn pass(&mut self, time: Duration) {
        self.now += time;
        while let Some(due) = self.machine.next_step().filter(|due| *due <= self.now) {
            self.machine.step(due);
        }
        self.machine.0.set_time(self.now);
    }

    /// Accepts the next connection, and returns the address that it went to.
    fn accept(&mut self) -> String {
        loop {
            if let Action::Connect {
                connection,
                endpoint: Endpoint::Tcp(address),
            } = self.network().next_action().expect("it connects")
            {
                self.connection = Some(connection);
                self.network().connected(connection);
                return address;
            }
        }
    }

    fn greet(&mut self) {
        let served = SERVED.iter().map(|api| ApiVersion {
            api_key: api.api as i16,
            min_version: api.min,
            max_version: api.max,
        });
        self.answer::<ApiVersionsRequest>(&ApiVersionsResponse {
            api_keys: served.collect(),
            ..Default::default()
        });
    }

    /// Takes the next request off the connection.
    fn request(&mut self) -> Decoded {
        let (id, mut slices) = (self.id(), [IoSlice::new(&[]); 16]);
        let count = self.machine.0.unsent(id, &mut slices);
        let bytes: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.iter().copied()).collect();
        let len = u32::from_be_bytes(*bytes.first_chunk().expect("a request")) as usize;
        self.network().sent(id, 4 + len);
        let checked = envelope::check(Bytes::from(bytes).slice(4..4 + len));
        checked.and_then(envelope::Checked::decode).expect("a valid request")
    }

    fn respond<Q: ApiRequest>(&mut self, request: &Decoded, response: &Q::Response) {
        assert_eq!(request.api, Q::KEY);
        let encoded = envelope::encode::<Q>(response, request.version, request.correlation_id).expect("it fits");
        // A frame may be split anywhere.
        encoded.bytes.chunks(3).for_each(|chunk| self.feed(chunk));
    }

    fn answer<Q: ApiRequest>(&mut self, response: &Q::Response) -> Decoded {
        let request = self.request();
        self.respond::<Q>(&request, response);
        request
    }

    fn feed(&mut self, bytes: &[u8]) {
        let id = self.id();
        self.network().receive(id, bytes);
    }

    fn send(&mut self, expect: Expect) -> RequestId {
        self.network()
            .send_as(ROUTE, 4, &HeartbeatRequest::default(), expect)
            .expect("it is ready")
    }

    fn outcomes(&mut self) -> Vec<(RequestId, Result<Response, Error>)> {
        std::iter::from_fn(|| self.network().next_response()).collect()
    }

    /// The requests with an outcome, and whether it is a response.
    fn successes(&mut self) -> Vec<(RequestId, bool)> {
        self.outcomes()
            .into_iter()
            .map(|(id, outcome)| (id, outcome.is_ok()))
            .collect()
    }

    /// Provides the secret and accepts the mechanism.
    fn agree_on_sasl(&mut self) {
        let Some(Action::Secret { connection }) = self.network().next_action() else {
            panic!("no secret is asked for");
        };
        self.network().secret(connection, Ok("secret".to_owned()));
        self.answer::<SaslHandshakeRequest>(&SaslHandshakeResponse::default());
    }

    fn challenge(&mut self, message: &'static str, session_lifetime_ms: i64) {
        self.answer::<SaslAuthenticateRequest>(&SaslAuthenticateResponse {
            auth_bytes: message.into(),
            session_lifetime_ms,
            ..Default::default()
        });
    }
}

fn config() -> Config {
    Config::new("first.invalid:1,second.invalid:2")
}

#[test]
fn a_bad_frame_fails_the_open_requests_and_closes_the_connection() {
    let frames: [&[u8]; 6] = [
        &[0xff; 4],
        &[0, 0, 4, 1],
        &[0, 0, 0, 0],
        &[0, 0, 0, 2, 0, 0],
        // The second request's correlation id.
        &[0, 0, 0, 5, 0, 0, 0, 2, 0],
        // A header whose tagged field is longer than the frame.
        &[0, 0, 0, 7, 0, 0, 0, 1, 1, 0, 100],
    ];
    for frame in frames {
        let mut script = Script::connected(&config().response_bytes_max(1024));
        let sent = [script.send(Expect::Response), script.send(Expect::Response)];
        script.feed(frame);
        let outcomes = script.outcomes();
        assert!(outcomes.iter().map(|(id, _)| *id).eq(sent), "{frame:?}");
        assert!(
            outcomes
                .iter()
                .all(|(_, outcome)| matches!(outcome, Err(Error::Protocol { .. })))
        );
        assert!(matches!(script.network().next_action(), Some(Action::Close { .. })));
    }
}

#[test]
fn a_count_in_a_response_is_checked_against_its_bytes() {
    let mut script = Script::connected(&config());
    script
        .network()
        .send(ROUTE, 1, &MetadataRequest::default())
        .expect("sent");
    script.feed(&[0, 0, 0, 8, 0, 0, 0, 1, 0x7f, 0xff, 0xff, 0xff]);
    let response = script.outcomes().remove(0).1.expect("the frame is sound");
    assert!(matches!(
        response.decode::<MetadataRequest>(),
        Err(Error::Protocol { .. })
    ));
}

#[test]
fn other_protocols_are_recognised_by_their_first_bytes() {
    for greeting in [&b"HTTP/1.1 400"[..], b"SSH-2.0", b"\x15\x03\x03\x00\x02"] {
        let mut script = Script::new(&config().response_bytes_max(usize::MAX));
        script.network().ready(ROUTE);
        script.accept();
        script.feed(greeting);
        let failure = script.network().failure(ROUTE).expect("it failed").to_string();
        assert!(
            failure.contains("first.invalid:1") && failure.contains("Kafka listener"),
            "{failure}"
        );
    }
}

#[test]
fn an_old_broker_is_asked_again_and_limits_the_versions() {
    let mut script = Script::new(&config());
    script.network().ready(ROUTE);
    script.accept();
    let mut request = script.request();
    request.version = 0;
    let mut response = ApiVersionsResponse {
        error_code: ResponseError::UnsupportedVersion.code(),
        ..Default::default()
    };
    script.respond::<ApiVersionsRequest>(&request, &response);
    response.error_code = 0;
    response.api_keys = vec![ApiVersion {
        api_key: Api::Metadata as i16,
        min_version: 2,
        max_version: 5,
    }];
    assert_eq!(script.answer::<ApiVersionsRequest>(&response).version, 0);
    let network = script.network();
    assert_eq!(
        [12, 4, 1].map(|v| network.version::<MetadataRequest>(ROUTE, v).ok()),
        [Some(5), Some(4), None]
    );
    assert!(matches!(
        network.version::<FetchRequest>(ROUTE, 12),
        Err(Error::UnsupportedVersion { .. })
    ));
}

#[test]
fn a_request_times_out_after_its_wait_and_then_the_route_backs_off() {
    let mut script = Script::connected(&config().retry_backoff(10 * SECOND, 10 * SECOND));
    let sent = [
        script.send(Expect::ResponseAfter(60 * SECOND)),
        script.send(Expect::Response),
    ];
    script.pass(89 * SECOND);
    assert!(script.outcomes().is_empty());
    script.pass(2 * SECOND);
    assert_eq!(script.successes(), sent.map(|id| (id, false)));
    let failure = script.network().failure(ROUTE).expect("it failed");
    assert!(failure.is_retriable() && matches!(failure, Error::RequestTimedOut { .. }));

    while script.network().next_action().is_some() {}
    assert!(!script.network().ready(ROUTE) && script.network().next_action().is_none());
    script.pass(12 * SECOND);
    while script.network().next_action().is_some() {}
    script.network().ready(ROUTE);
    script.accept();
    script.greet();
    assert!(script.network().ready(ROUTE) && script.network().failure(ROUTE).is_none());
}

#[test]
fn throttling_pauses_a_route_without_timing_it_out() {
    let mut script = Script::connected(&config());
    let sent = script.send(Expect::Response);
    script.network().throttle(ROUTE, 50_000);
    script.pass(49 * SECOND);
    assert!(!script.network().ready(ROUTE));
    script.pass(2 * SECOND);
    assert!(script.network().ready(ROUTE));
    script.answer::<HeartbeatRequest>(&HeartbeatResponse::default());
    assert_eq!(script.successes(), [(sent, true)]);
}

#[test]
fn a_stream_has_responses_between_others_until_it_falls_silent() {
    let mut script = Script::connected(&config());
    let stream = script.send(Expect::Stream {
        silence_max: 5 * SECOND,
    });
    script.send(Expect::Nothing);
    let (written, ordinary) = (script.send(Expect::Written), script.send(Expect::Response));
    assert!(script.outcomes().is_empty());
    let [opening, _, _, asking] = [(); 4].map(|()| script.request());
    assert_eq!(script.successes(), [(written, true)]);
    for request in [&opening, &opening, &asking, &opening] {
        script.respond::<HeartbeatRequest>(request, &HeartbeatResponse::default());
        script.pass(4 * SECOND);
    }
    assert_eq!(
        script.successes(),
        [stream, stream, ordinary, stream].map(|id| (id, true))
    );
    script.pass(2 * SECOND);
    assert_eq!(script.successes(), [(stream, false)]);
}

#[test]
fn large_fields_are_queued_without_a_copy_and_a_bad_request_leaves_no_trace() {
    let mut script = Script::connected(&config());
    let auth_bytes = Bytes::from(vec![7; 100_000]);
    let too_long = SaslHandshakeRequest {
        mechanism: "x".repeat(40_000).into(),
    };
    script.send(Expect::Response);
    assert!(matches!(
        script.network().send(ROUTE, 1, &too_long),
        Err(Error::Encode { .. })
    ));
    let request = SaslAuthenticateRequest { auth_bytes };
    script.network().send(ROUTE, 2, &request).expect("sent");
    script.send(Expect::Response);

    let mut slices = [IoSlice::new(&[]); 4];
    assert_eq!(script.machine.0.unsent(script.id(), &mut slices), 3);
    assert_eq!(slices[1].as_ptr(), request.auth_bytes.as_ptr());
    let apis = [(); 3].map(|()| script.request().api);
    assert_eq!(apis, [Api::Heartbeat, Api::SaslAuthenticate, Api::Heartbeat]);
    assert_eq!(script.network().unsent_bytes(ROUTE), 0);
}

#[test]
fn look_ups_move_on_from_a_silent_address_and_retry() {
    let mut script = Script::new(&config());
    let coordinator = |script: &mut Script| {
        let found = script.network().coordinator(CoordinatorKind::Group, "g");
        script.machine.step(script.now);
        found
    };
    assert!(coordinator(&mut script).is_none());
    assert_eq!(script.accept(), "first.invalid:1");
    script.pass(10 * SECOND);
    assert_eq!(script.accept(), "second.invalid:2");
    script.greet();
    script.machine.step(script.now);
    script.answer::<MetadataRequest>(&MetadataResponse {
        brokers: vec![MetadataResponseBroker {
            node_id: 1,
            ..Default::default()
        }],
        ..Default::default()
    });
    let found = |error_code| FindCoordinatorResponse {
        error_code,
        node_id: 7,
        host: "seven.invalid".into(),
        port: 7,
        ..Default::default()
    };
    script.answer::<FindCoordinatorRequest>(&found(ResponseError::CoordinatorNotAvailable.code()));
    assert!(coordinator(&mut script).is_none() && !script.machine.0.has_unsent(script.id()));
    script.pass(SECOND);
    script.answer::<FindCoordinatorRequest>(&found(0));
    assert!(matches!(coordinator(&mut script), Some(Ok(7))));
    assert!(
        script
            .network()
            .brokers()
            .any(|broker| broker.address == "seven.invalid:7")
    );

    script.network().forget_coordinator(CoordinatorKind::Group, "g");
    assert!(coordinator(&mut script).is_none());
    script.pass(SECOND);
    script.answer::<FindCoordinatorRequest>(&found(ResponseError::GroupAuthorizationFailed.code()));
    let answer = script.network().coordinator(CoordinatorKind::Group, "g");
    let error = answer.expect("an answer").expect_err("denied");
    assert_eq!(
        error.to_string(),
        "group g: the broker responded with GroupAuthorizationFailed"
    );

    // The metadata is refreshed when it is five minutes old.
    script.pass(297 * SECOND);
    assert!(!script.machine.0.has_unsent(script.id()));
    script.pass(2 * SECOND);
    assert_eq!(script.request().api, Api::Metadata);
}

#[test]
fn a_closed_idle_connection_is_no_failure() {
    let mut script = Script::connected(&config());
    let id = script.id();
    script.network().failed(id, io::ErrorKind::UnexpectedEof.into());
    assert!(script.network().last_failure().is_none() && !script.network().ready(ROUTE));
    script.accept();
}

#[test]
fn a_session_is_renewed_before_it_expires_and_keeps_its_requests() {
    let mut script = Script::connected(&config().security(Security::default().with_plain("u", "p")));
    script.agree_on_sasl();
    script.challenge("", 10_000);
    script.pass(8 * SECOND);
    let sent = script.send(Expect::Response);
    script.pass(SECOND);
    assert!(!script.network().ready(ROUTE));
    script.answer::<HeartbeatRequest>(&HeartbeatResponse::default());
    script.agree_on_sasl();
    script.challenge("", i64::MAX);
    assert!(script.network().ready(ROUTE));
    assert_eq!(script.successes(), [(sent, true)]);
}

#[cfg(feature = "scram")]
#[test]
fn a_broker_that_cannot_prove_itself_is_rejected() {
    let hash = millrace_client::security::ScramMechanism::Sha256;
    let mut script = Script::connected(&config().security(Security::default().with_scram(hash, "u", "p")));
    script.agree_on_sasl();
    script.challenge("r=secret-and-more,s=c2FsdA==,i=4096", 0);
    script.challenge("v=Zm9yZ2Vk", 0);
    assert!(matches!(
        script.network().fatal_error(),
        Some(Error::Authentication { .. })
    ));
}
