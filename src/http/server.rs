//! Accepts the connections of a port within its limits, and takes their requests through the gate to the routes.

use std::{
    convert::Infallible,
    net::IpAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, StatusCode,
    body::Incoming,
    header::{CONNECTION, HeaderValue, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use millrace_broker::{
    kafka::{
        auth::authorizer::Access,
        limits::connection_counts::{ConnectionCounts, LimitsByAddress, RefusalReason},
    },
    log_rate_limiter::LogRateLimiter,
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::timeout,
};

use crate::{
    first_shard::FirstShard,
    gate::{Gate, Stranger},
    port::Port,
    refusal::GateRefusal,
};

/// Time for a TLS handshake, and for a request's body.
pub const TRANSFER_TIME: Duration = Duration::from_secs(10);

/// A response with all of its body.
pub type Response = hyper::Response<Full<Bytes>>;

/// What the connections of a port may take.
pub struct PortLimits {
    /// Connections at once.
    pub connections_max: usize,
    /// Connections from one address; further ones are closed, so that it leaves some to others.
    pub connections_max_per_address: usize,
    /// Connections also count against `max.connections`, and are closed beyond either limit. Otherwise they wait to be
    /// accepted, and clients cannot keep health checks out.
    pub is_for_clients: bool,
    /// Bytes of a request's line and headers.
    pub head_bytes_max: usize,
    /// Time for the headers of a request, from the handshake or the last response on.
    pub idle_time: Duration,
    /// Age at which a connection is closed after its next response.
    pub keep_alive_time: Duration,
    /// Age at which a connection is cut, because its client reads no response.
    pub connection_time: Duration,
}

/// Who has sent a request that has passed the gate. Routes cannot make one.
pub struct Sender {
    /// The user of its login or its certificate, or else `User:ANONYMOUS`.
    pub access: Access,
    /// Its address.
    pub host: IpAddr,
    /// The address of this host that it has connected to.
    pub at: IpAddr,
}

/// What a port serves.
pub trait Routes: 'static {
    /// The limits of its connections.
    const LIMITS: PortLimits;

    /// The response to a GET that passes no gate, if `path` is a health check. It must name nothing that clients store.
    fn check_health(&self, _path: &str) -> impl Future<Output = Option<Response>> {
        async { None }
    }

    /// Responds to a request that has passed the gate.
    fn respond(&self, head: &Parts, body: &mut Incoming, sender: Sender) -> impl Future<Output = Response>;

    /// Words a refusal of the gate as the port's clients expect errors.
    fn refuse(&self, refusal: &GateRefusal) -> Response;
}

impl Port {
    /// Serves the port for ever, in the `LocalSet` of this thread.
    pub async fn serve<R: Routes>(self, shard: FirstShard, routes: R) {
        tokio::task::spawn_local(shard.clone().follow());
        let listener = TcpListener::from_std(self.listener).expect("the thread has a runtime");
        let limits = R::LIMITS;
        let by_address = LimitsByAddress::parse(limits.connections_max_per_address, &[]);
        let server = Rc::new(Server {
            setting: self.setting,
            gate: Gate::new(self.security, self.host_names, shard.clone()),
            shard,
            routes,
            connections: ConnectionCounts::new(limits.connections_max, by_address.expect("there are no exceptions")),
            refusals: LogRateLimiter::default(),
        });
        // With one more, a connection is accepted to be closed.
        let places = Arc::new(Semaphore::new(
            limits.connections_max + usize::from(limits.is_for_clients),
        ));
        loop {
            let place = Arc::clone(&places).acquire_owned().await.expect("nobody closes it");
            let Ok((stream, from)) = listener.accept().await else {
                // Often the process is out of open files for a moment.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let server = Rc::clone(&server);
            tokio::task::spawn_local(async move {
                server.admit(stream, from.ip()).await;
                drop(place);
            });
        }
    }
}

struct Server<R> {
    /// The setting that has the port's address.
    setting: &'static str,
    gate: Gate,
    shard: FirstShard,
    routes: R,
    connections: ConnectionCounts,
    /// Limits log lines about connections that were closed because of their number.
    refusals: LogRateLimiter,
}

/// A connection after its handshake.
struct Connection {
    stranger: Stranger,
    host: IpAddr,
    at: IpAddr,
    opened: Instant,
}

impl<R: Routes> Server<R> {
    async fn admit(&self, stream: TcpStream, host: IpAddr) {
        let limits = R::LIMITS;
        let Ok(_own) = self.connections.admit(host) else {
            let all = limits.connections_max;
            let from_one = limits.connections_max_per_address;
            return self.note_refused(&format!("{all} may be open, and {from_one} from {host}"));
        };
        // The broker's limits keep file descriptors for its logs.
        let of_broker = &self.shard.clients.connections;
        let _of_broker = match limits.is_for_clients.then(|| of_broker.admit(host)).transpose() {
            Ok(admitted) => admitted,
            Err(reason) => return self.note_refused(&reason.to_string()),
        };
        _ = timeout(limits.connection_time, self.converse(stream, host)).await;
    }

    fn note_refused(&self, reason: &str) {
        self.shard.clients.connections.note_refused(RefusalReason::Limit);
        if let Some(before) = self.refusals.note() {
            tracing::warn!(before, "closed a new connection to {}: {reason}", self.setting);
        }
    }

    async fn converse(&self, stream: TcpStream, host: IpAddr) {
        let port = self.setting;
        let opened = Instant::now();
        let Ok(at) = stream.local_addr() else {
            return; // The client has gone.
        };
        // A failure only delays small responses.
        _ = stream.set_nodelay(true);
        let (stream, stranger) = match timeout(TRANSFER_TIME, self.gate.accept(stream, host)).await {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(error)) => {
                self.shard.clients.connections.note_refused(RefusalReason::Tls);
                tracing::debug!(port, %host, %error, "a TLS handshake has failed");
                return;
            }
            Err(_) => {
                tracing::debug!(port, %host, "a TLS handshake takes too long");
                return;
            }
        };
        let connection = &Connection {
            stranger,
            host,
            at: at.ip().to_canonical(),
            opened,
        };
        let respond = service_fn(|request| async move { Ok::<_, Infallible>(self.respond(request, connection).await) });
        let mut http = http1::Builder::new();
        // A request runs to its end even if its sender hangs up. The connection counts until then, so that one address
        // cannot have any number of passwords checked at once.
        http.timer(TokioTimer::new())
            .header_read_timeout(R::LIMITS.idle_time)
            .half_close(true)
            .max_buf_size(R::LIMITS.head_bytes_max);
        // Whoever breaks off knows it.
        _ = http.serve_connection(TokioIo::new(stream), respond).await;
    }

    async fn respond(&self, request: Request<Incoming>, connection: &Connection) -> Response {
        let (head, mut body) = request.into_parts();
        let routed = self.route(&head, &mut body, connection).await;
        let mut response = routed.unwrap_or_else(|refusal| self.routes.refuse(&refusal));
        // Most clients read no response before they have sent all, and would only see the connection reset.
        let discard = async { while let Some(Ok(_)) = body.frame().await {} };
        _ = timeout(TRANSFER_TIME, discard).await;
        let is_unauthorized = response.status() == StatusCode::UNAUTHORIZED;
        let headers = response.headers_mut();
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if is_unauthorized && let Some(logins) = &self.gate.logins {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(logins.challenge()));
        }
        // A failed login by SASL closes its connection, too.
        if is_unauthorized || connection.opened.elapsed() >= R::LIMITS.keep_alive_time {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn route(&self, head: &Parts, body: &mut Incoming, connection: &Connection) -> Result<Response, GateRefusal> {
        let is_read = matches!(head.method, Method::GET | Method::HEAD);
        if is_read && let Some(health) = self.routes.check_health(head.uri.path()).await {
            return Ok(health);
        }
        let sender = Sender {
            access: self.gate.admit(head, &connection.stranger).await?,
            host: connection.host,
            at: connection.at,
        };
        let password = sender.access.password();
        let response = self.routes.respond(head, body, sender).await;
        // A read may have waited for records that were written after the end of the password or the certificate.
        if is_read {
            self.gate.confirm(&connection.stranger, password.as_ref())?;
        }
        Ok(response)
    }
}
