//! Metrics, health and the console over HTTP, on a thread of its own beside the shards.
//!
//! For a scrape, [`report`] has each shard report itself: a message, which the shard handles
//! between its other tasks. [`metrics`] makes metrics of the reports, and [`page`] their text.
//! Shards therefore share no counters, and a shard that hangs is seen by its silence. The lag of
//! consumer groups takes a second message ([`group_report`], [`group_metrics`]).
//!
//! The thread also runs without `admin.listen`, because the [`console`] of another node asks it,
//! and to log [`stalls`].

mod cleaner_metrics;
mod console;
mod group_metrics;
mod group_report;
mod limit_metrics;
mod metrics;
mod mirror_metrics;
mod monitor;
mod page;
mod process;
mod protection;
mod registry_metrics;
mod report;
mod scrubber_metrics;
mod shard_metrics;
mod share_metrics;
mod stalls;
mod tiering_metrics;
mod transaction_metrics;

use std::{
    convert::Infallible,
    io,
    net::{IpAddr, SocketAddr, TcpListener},
    rc::Rc,
    sync::atomic::Ordering,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, HeaderValue, WWW_AUTHENTICATE, X_FRAME_OPTIONS},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
pub use millrace_broker::server::MonitoringError;
use millrace_broker::{
    address,
    config::{BrokerSettings, StaticSettings},
    host::priority,
    kafka::{
        limits::connection_counts::{ConnectionCounts, LimitsByAddress, RefusalReason},
        listen::ListenError,
        service::Service,
    },
    log_rate_limiter::LogRateLimiter,
};
use millrace_engine::sync::{Budget, concurrently};
use rustix::thread::sched_setaffinity;

pub use self::console::browse;
#[doc(hidden)]
pub use self::console::formats;
pub use self::monitor::Monitor;
use self::{
    console::{Console, Visitor},
    group_report::Counted,
    metrics::{Reports, TopicTotals},
    monitor::{PATIENCE, Unavailable},
    protection::{Protection, Refused},
    stalls::Stalls,
};

/// The thread shares a core with those that wait for the disk, and a page takes it tens of
/// milliseconds. At this nice value it still has a third of a busy core for health checks.
const NICE: i32 = 3;
/// Time for a connection from its start to its end.
const CONNECTION: Duration = Duration::from_secs(30);
/// Age at which a connection is closed after its next response. So a request starts at most
/// [`HEADERS`] later, and has the rest of [`CONNECTION`] for itself.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Time for the headers of a request, from the start of the connection or the last response on.
const HEADERS: Duration = Duration::from_secs(5);
/// Connections at once; further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 64;
/// Connections from one address; further ones are closed, so that it leaves some to others.
const CONNECTIONS_MAX_PER_ADDRESS: usize = 16;

/// A socket for HTTP that is not served yet.
pub struct Bound {
    listener: TcpListener,
    protection: Protection,
}

/// Binds the address of `admin.listen`. Several brokers of one host have the same default: those
/// that find it in use start without.
///
/// # Errors
/// [`MonitoringError`].
pub fn bind(given: &StaticSettings, settings: &BrokerSettings) -> Result<Option<Bound>, MonitoringError> {
    let Some(address) = settings.admin_listen.as_deref() else {
        return Ok(None);
    };
    address::split(address).map_err(|e| ListenError::new(address, e))?;
    let bound = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        Ok((listener.local_addr()?, listener))
    });
    match bound {
        Ok((address, listener)) => {
            let protection = Protection::load(&given.of_admin(), address)?;
            Ok(Some(Bound { listener, protection }))
        }
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && !given.is_set("admin.listen") => {
            tracing::info!(
                address,
                "no metrics: another process uses their address; choose one with --admin-listen"
            );
            Ok(None)
        }
        Err(error) => {
            let what_to_do = "choose another with --admin-listen HOST:PORT";
            Err(ListenError::new(address, format!("{error}; {what_to_do}")).into())
        }
    }
}

impl Bound {
    /// Starts the thread, on one of the given cores.
    ///
    /// # Errors
    /// The system gives no thread.
    pub fn serve(self, monitor: Monitor, cores: &[usize]) -> io::Result<()> {
        start(Some(self), monitor, cores)
    }
}

/// Starts the thread, on one of the given cores. Without a socket it only responds to other nodes.
///
/// # Errors
/// The system gives no thread.
pub fn start(bound: Option<Bound>, monitor: Monitor, cores: &[usize]) -> io::Result<()> {
    let allowed = millrace_runtime::set_of(cores);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    process::starts();
    if let Some(Bound { listener, protection }) = &bound {
        let (scheme, address) = (protection.scheme(), listener.local_addr()?);
        tracing::info!("serving the console at {scheme}://{address}, and metrics at /metrics");
    }
    thread::Builder::new().name("monitoring".into()).spawn(move || {
        // Without it the thread is where the scheduler puts it, maybe on a shard's core.
        let _ = sched_setaffinity(None, &allowed);
        if let Err(error) = priority::give_way(NICE) {
            tracing::debug!(%error, "the monitoring thread keeps its priority");
        }
        tokio::task::LocalSet::new().block_on(&runtime, async {
            let console = console::start(monitor.clone());
            let stalls = Stalls::start(monitor.clone());
            if let Some(Bound { listener, protection }) = bound {
                run(listener, Rc::new(Server::new(monitor, protection, console, stalls))).await;
            }
            std::future::pending::<()>().await;
        });
    })?;
    Ok(())
}

async fn run(listener: TcpListener, server: Rc<Server>) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!(%error, "metrics are not served"),
    };
    let connections = Budget::new(CONNECTIONS_MAX as u64);
    loop {
        let permit = connections.acquire(1).await;
        let Ok((stream, from)) = listener.accept().await else {
            // Often the process is out of open files for a moment.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let server = Rc::clone(&server);
        tokio::task::spawn_local(async move {
            let Ok(_admitted) = server.connections.admit(from.ip()) else {
                return server.note_refused(from.ip());
            };
            let opened = Instant::now();
            let connection = async {
                let at = stream.local_addr()?.ip().to_canonical();
                let stream = server.protection.accept(stream).await?;
                let answer = service_fn(|request| {
                    let server = Rc::clone(&server);
                    async move {
                        let mut response = server.answer(&request, from, at).await;
                        if opened.elapsed() >= KEEP_ALIVE {
                            close_after(&mut response);
                        }
                        Ok::<_, Infallible>(response)
                    }
                });
                let mut http = http1::Builder::new();
                // A password is checked to the end even if its sender hangs up. The connection counts
                // until then, so that one address cannot have any number of them checked at once.
                http.timer(TokioTimer::new())
                    .header_read_timeout(HEADERS)
                    .half_close(true);
                _ = http.serve_connection(TokioIo::new(stream), answer).await;
                io::Result::Ok(())
            };
            // Whoever breaks off knows it.
            if let Ok(Err(error)) = tokio::time::timeout(CONNECTION, connection).await {
                tracing::debug!(%from, %error, "no TLS handshake for metrics");
            }
            drop(permit);
        });
    }
}

struct Server {
    monitor: Monitor,
    protection: Protection,
    /// Open connections by address.
    connections: ConnectionCounts,
    /// Limits log lines about connections that were closed because of their number.
    refusals: LogRateLimiter,
    totals: std::cell::RefCell<TopicTotals>,
    console: Rc<Console>,
    stalls: Rc<Stalls>,
}

impl Server {
    fn new(monitor: Monitor, protection: Protection, console: Rc<Console>, stalls: Rc<Stalls>) -> Self {
        let by_address = LimitsByAddress::parse(CONNECTIONS_MAX_PER_ADDRESS, &[]);
        Self {
            monitor,
            protection,
            connections: ConnectionCounts::new(CONNECTIONS_MAX, by_address.expect("there are no exceptions")),
            refusals: LogRateLimiter::default(),
            totals: std::cell::RefCell::default(),
            console,
            stalls,
        }
    }

    /// Notes that a new connection is closed because its address has too many.
    fn note_refused(&self, address: IpAddr) {
        self.monitor.clients.connections.note_refused(RefusalReason::Limit);
        if let Some(before) = self.refusals.note() {
            tracing::warn!(
                before,
                "closed a new connection to admin.listen: {CONNECTIONS_MAX_PER_ADDRESS} are open from {address}"
            );
        }
    }

    /// Answers a request that came from `from` to this host's address `at`.
    async fn answer(&self, request: &Request<Incoming>, from: SocketAddr, at: IpAddr) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            let mut refused = text(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered\n".to_owned());
            refused
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return refused;
        }
        let path = request.uri().path();
        // Who restarts brokers has no password, and little patience: health checks wait for no
        // scrape.
        if matches!(path, "/livez" | "/readyz") {
            return health(self.obstacles(path == "/readyz").await);
        }
        let reader = match self.protection.reader(&self.monitor, request, from).await {
            Ok(reader) => reader,
            Err(Refused::Unavailable(reason)) => return unavailable(reason),
            Err(Refused::NotAllowed) => {
                let reason = "a user's password is needed, and the right to describe the cluster\n";
                let mut refused = text(StatusCode::UNAUTHORIZED, reason.to_owned());
                let headers = refused.headers_mut();
                headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"millrace\""));
                // As after a failed log-in by SASL.
                close_after(&mut refused);
                return refused;
            }
        };
        if let Some((kind, content)) = console::files::find(path) {
            return page_file(kind, content);
        }
        match path {
            "/metrics" => {
                let _turn = self.console.scraping.acquire(1).await;
                let reports = self.monitor.reports().await;
                let registry = self.console.registry().await.ok();
                let connections = &self.monitor.clients.connections;
                let data_dir = &self.monitor.shared.data_dir;
                let totals = &mut self.totals.borrow_mut();
                let mut page = metrics::broker(&reports, totals, connections, data_dir);
                metrics::add_io_driver(&mut page, &self.monitor.shared.static_settings);
                self.stalls.add_to(&mut page);
                if let Some(registry) = registry {
                    registry_metrics::add(&mut page, &registry.counters);
                }
                metrics_text(page)
            }
            "/metrics/partitions" => {
                let _turn = self.console.scraping.acquire(1).await;
                let reports = self.monitor.reports().await;
                metrics_text(metrics::partitions_page(
                    &reports,
                    self.monitor.groups(&reports, Counted::ALL).await.as_ref(),
                ))
            }
            "/delays" => {
                let _turn = self.console.scraping.acquire(1).await;
                text(StatusCode::OK, delays(&self.monitor.reports().await))
            }
            _ if path.starts_with("/console/") && reader.is_none() && !is_named_by_address(request) => {
                let reason = "without a password the console is only at the broker's IP address, or at localhost\n";
                text(StatusCode::FORBIDDEN, reason.to_owned())
            }
            _ if path.starts_with("/console/") => {
                let visitor = Visitor {
                    is_locked_out: reader.is_none() && !self.monitor.clients.serve_strangers_at(at),
                    user: reader,
                    host: from.ip(),
                };
                let query = request.uri().query().unwrap_or_default();
                match console::get(&self.console, visitor, path, query).await {
                    Ok(written) => json(written),
                    Err(failure) => text(failure.status, format!("{}\n", failure.message)),
                }
            }
            _ => text(
                StatusCode::NOT_FOUND,
                "there are / (the console), /metrics, /metrics/partitions, /delays, /livez and \
                 /readyz\n"
                    .to_owned(),
            ),
        }
    }

    /// What is wrong with the broker: for life only what a restart may mend.
    async fn obstacles(&self, for_readiness: bool) -> Vec<String> {
        let shared = &self.monitor.shared;
        let passing = if shared.stop_wanted.load(Ordering::Acquire) || shared.stopping.load(Ordering::Acquire) {
            Some("the broker is stopping")
        } else if !shared.is_ready.load(Ordering::Acquire) {
            Some("the broker is starting")
        } else {
            None
        };
        if let Some(passing) = passing {
            // Recovery takes as long as it takes, and so does the end of what is in flight.
            return if for_readiness {
                vec![passing.to_owned()]
            } else {
                Vec::new()
            };
        }
        let shards = self.monitor.services.shards();
        let of_shard = |shard| async move {
            let look = move |service: Rc<Service>| async move { report::obstacles(&service.node, for_readiness) };
            let found = self.monitor.services.call_elsewhere(shard, look);
            match tokio::time::timeout(PATIENCE, found).await {
                // It fails if the broker was told to stop just now.
                Ok(found) => found.unwrap_or_default(),
                Err(_) => vec![format!(
                    "shard {shard} has not answered for {} ms",
                    PATIENCE.as_millis()
                )],
            }
        };
        concurrently(shards, (0..shards).map(of_shard)).await.concat()
    }
}

/// Whether the URL has an IP address, or localhost. A stranger's web site could give its own name the
/// address of a broker, and then read answers in the browsers of its visitors.
fn is_named_by_address(request: &Request<Incoming>) -> bool {
    let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
    host.is_some_and(|host| {
        let is_address = host.parse::<SocketAddr>().is_ok() || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        is_address || host.split(':').next() == Some("localhost")
    })
}

/// Makes a response the last of its connection.
fn close_after(response: &mut Response<Full<Bytes>>) {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(hyper::header::CONNECTION, close);
}

fn text(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

fn unavailable(reason: Unavailable) -> Response<Full<Bytes>> {
    text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
}

/// A file of the console. Its page loads nothing from elsewhere.
fn page_file(kind: &'static str, content: &'static str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from_static(content.as_bytes())));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("default-src 'self'"));
    headers.insert(X_FRAME_OPTIONS, HeaderValue::from_static("DENY"));
    response
}

fn json(written: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(written));
    let kind = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

fn metrics_text(page: page::Page) -> Response<Full<Bytes>> {
    match page.write() {
        Ok(written) => {
            let mut response = text(StatusCode::OK, written);
            let kind = HeaderValue::from_static(page::CONTENT_TYPE);
            response.headers_mut().insert(CONTENT_TYPE, kind);
            response
        }
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")),
    }
}

fn health(obstacles: Vec<String>) -> Response<Full<Bytes>> {
    match &obstacles[..] {
        [] => text(StatusCode::OK, "ok\n".to_owned()),
        some => text(StatusCode::SERVICE_UNAVAILABLE, some.join("\n") + "\n"),
    }
}

/// What kept requests waiting on the shards in the last time, the newest first.
fn delays(reports: &Reports) -> String {
    let mut all = Vec::new();
    for (shard, report) in reports.iter().enumerate() {
        for (what, some) in report.iter().flat_map(|r| &r.delays) {
            all.extend(some.iter().map(|(ago, took)| (*ago, shard, *what, *took)));
        }
    }
    all.sort_unstable();
    let line = |(ago, shard, what, took): &(Duration, usize, &str, Duration)| {
        let (ago, took) = (ago.as_secs_f64(), took.as_millis());
        format!("{ago:.3} s ago  shard {shard}  {what} of {took} ms\n")
    };
    all.iter().map(line).collect()
}
