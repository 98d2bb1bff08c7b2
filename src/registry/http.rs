//! The HTTP server of `registry.listen`, and the limits of its connections and bodies.

use std::{
    convert::Infallible,
    net::{IpAddr, TcpListener},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::{
    Method, Request, StatusCode,
    body::{Body, Incoming},
    header::{CONNECTION, CONTENT_TYPE, HeaderValue, ORIGIN, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use millrace_broker::{
    kafka::{
        auth::authorizer::Access as Client,
        limits::connection_counts::{ConnectionCounts, LimitsByAddress, RefusalReason},
    },
    log_rate_limiter::LogRateLimiter,
};
use millrace_schemas::{Call, Response, limits::REQUEST_BYTES_MAX};
use tokio::{
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{
    front::Front,
    logins::{Accepted, Logins},
};

/// Connections at once, and from one address. Further ones are closed.
const CONNECTIONS_MAX: usize = 1024;
const CONNECTIONS_MAX_PER_ADDRESS: usize = 256;
/// Bytes of a request's line and headers. A token fits.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// Time for a TLS handshake, and for a request's body.
const TRANSFER_TIME: Duration = Duration::from_secs(10);
/// Time for the headers of a request, from the last response on.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// Age at which a connection is closed after its next response.
const KEEP_ALIVE_TIME: Duration = Duration::from_secs(60);
/// Age at which a connection is cut, because its client reads no response.
const CONNECTION_TIME: Duration = Duration::from_secs(150);
/// Memory for the bodies of requests, and as much for unread responses.
const BODIES_BYTES_MAX: usize = 64 << 20;
/// Bytes of a body that its connection may have without a part of that memory.
const SMALL_BODY_BYTES: usize = 32 << 10;

struct Server {
    logins: Logins,
    front: Rc<Front>,
    connections: ConnectionCounts,
    refusals: LogRateLimiter,
    request_memory: Semaphore,
    response_memory: Arc<Semaphore>,
}

pub(crate) async fn serve(listener: TcpListener, logins: Logins, front: Rc<Front>) {
    let listener = tokio::net::TcpListener::from_std(listener).expect("the thread has a runtime");
    let by_address = LimitsByAddress::parse(CONNECTIONS_MAX_PER_ADDRESS, &[]).expect("there are no exceptions");
    let server = Rc::new(Server {
        logins,
        front,
        connections: ConnectionCounts::new(CONNECTIONS_MAX, by_address),
        refusals: LogRateLimiter::default(),
        request_memory: Semaphore::new(BODIES_BYTES_MAX),
        response_memory: Arc::new(Semaphore::new(BODIES_BYTES_MAX)),
    });
    loop {
        match listener.accept().await {
            Ok((stream, from)) => _ = tokio::task::spawn_local(Rc::clone(&server).admit(stream, from.ip())),
            // Often the process is out of open files for a moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

impl Server {
    async fn admit(self: Rc<Self>, stream: TcpStream, host: IpAddr) {
        let Ok(_own) = self.connections.admit(host) else {
            let limits = format!("{CONNECTIONS_MAX} may be open, and {CONNECTIONS_MAX_PER_ADDRESS} from {host}");
            return self.note_refused(&limits);
        };
        // The broker's limits keep file descriptors for its logs.
        let all = &self.front.shards.clients.connections;
        let _of_broker = match all.admit(host) {
            Ok(admitted) => admitted,
            Err(reason) => return self.note_refused(&reason.to_string()),
        };
        // A failure only delays small responses.
        _ = stream.set_nodelay(true);
        match timeout(TRANSFER_TIME, self.logins.accept(stream, host)).await {
            Ok(Ok(accepted)) => _ = timeout(CONNECTION_TIME, self.converse(accepted)).await,
            Ok(Err(error)) => {
                all.note_refused(RefusalReason::Tls);
                tracing::debug!(%host, %error, "no TLS handshake for the schema registry");
            }
            Err(_) => tracing::debug!(%host, "the TLS handshake for the schema registry takes too long"),
        }
    }

    fn note_refused(&self, reason: &str) {
        self.front.shards.clients.connections.note_refused(RefusalReason::Limit);
        if let Some(before) = self.refusals.note() {
            tracing::warn!(before, "closed a new connection to registry.listen: {reason}");
        }
    }

    async fn converse(&self, Accepted { stream, client }: Accepted) {
        let opened = Instant::now();
        let stranger = &client;
        let respond = service_fn(|request| async move {
            let (head, mut body) = Request::into_parts(request);
            let response = self
                .respond(head, &mut body, stranger)
                .await
                .unwrap_or_else(|refusal| refusal);
            // Most clients read no response before they have sent all, and would only see the connection reset.
            let discard = async { while let Some(Ok(_)) = body.frame().await {} };
            _ = timeout(TRANSFER_TIME, discard).await;
            let is_last = opened.elapsed() >= KEEP_ALIVE_TIME;
            Ok::<_, Infallible>(self.encode(response, is_last))
        });
        let mut http = http1::Builder::new();
        // A request runs to its end even if its sender hangs up. The connection counts until then, so that one address
        // cannot have any number of passwords checked at once.
        http.timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIME)
            .half_close(true)
            .max_buf_size(HEAD_BYTES_MAX);
        // Whoever breaks off knows it.
        _ = http.serve_connection(TokioIo::new(stream), respond).await;
    }

    async fn respond(&self, head: Parts, body: &mut Incoming, stranger: &Client) -> Result<Response, Response> {
        // Any web page can make a browser send this, with the browser's address and remembered password.
        if head.headers.contains_key(ORIGIN) && head.method != Method::GET {
            return Err(Response::error(
                403,
                "the registry takes only GET from web pages; leave the header Origin out",
            ));
        }
        let client = self.logins.identify(&head.headers, stranger).await?;
        let expected_bytes = body.size_hint().upper().unwrap_or(REQUEST_BYTES_MAX as u64);
        let reserved_bytes = expected_bytes.min(REQUEST_BYTES_MAX as u64) as usize;
        let memory = self.request_memory.acquire_many(charge(reserved_bytes));
        let _memory = timeout(TRANSFER_TIME, memory).await.map_err(|_| out_of_memory())?;
        let body = match timeout(TRANSFER_TIME, Limited::new(body, REQUEST_BYTES_MAX).collect()).await {
            Ok(Ok(body)) => body.to_bytes().into(),
            Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(Call::too_long()),
            Ok(Err(error)) => {
                return Err(Response::error(
                    400,
                    &format!("the request's body is malformed: {error}"),
                ));
            }
            Err(_) => return Err(Response::error(408, "the request's body has not arrived in time")),
        };
        let target = head
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str())
            .to_owned();
        let method = if head.method == Method::HEAD {
            Method::GET
        } else {
            head.method
        };
        let front = Rc::clone(&self.front);
        // In a task of its own, which a failure of the connection does not end.
        let served =
            tokio::task::spawn_local(async move { front.serve(method.as_str(), &target, body, client.into()).await });
        Ok(served.await.expect("a panic ends the process"))
    }

    fn encode(&self, response: Response, is_last: bool) -> hyper::Response<Full<Bytes>> {
        let memory = Arc::clone(&self.response_memory).try_acquire_many_owned(charge(response.body.len()));
        let (response, memory) = match memory {
            Ok(memory) => (response, Some(memory)),
            Err(_) => (out_of_memory(), None),
        };
        self.front.count(&response);
        let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut encoded = hyper::Response::new(Full::new(Bytes::from_owner(Unread {
            body: response.body,
            _memory: memory,
        })));
        *encoded.status_mut() = status;
        let headers = encoded.headers_mut();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("application/vnd.schemaregistry.v1+json"),
        );
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if status == StatusCode::UNAUTHORIZED {
            let challenge = if self.logins.takes_passwords() {
                "Basic realm=\"millrace\""
            } else {
                "Bearer"
            };
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
        }
        // As after a failed login by SASL.
        if is_last || status == StatusCode::UNAUTHORIZED {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        encoded
    }
}

/// What a body of this length takes of [`BODIES_BYTES_MAX`].
fn charge(bytes: usize) -> u32 {
    if bytes <= SMALL_BODY_BYTES {
        0
    } else {
        bytes.min(BODIES_BYTES_MAX) as u32
    }
}

fn out_of_memory() -> Response {
    Response::error(503, "the registry is busy with other large requests; try again")
}

/// A response's body, which has its memory until it is sent.
struct Unread {
    body: String,
    _memory: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Unread {
    fn as_ref(&self) -> &[u8] {
        self.body.as_bytes()
    }
}
