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
mod client_metrics;
mod console;
mod group_metrics;
mod group_report;
mod limit_metrics;
mod metrics;
mod mirror_metrics;
mod monitor;
mod page;
mod process;
mod registry_metrics;
mod report;
mod scrubber_metrics;
mod shard_metrics;
mod share_metrics;
mod stalls;
mod tiering_metrics;
mod transaction_metrics;

use std::{
    io,
    rc::Rc,
    sync::{Arc, atomic::Ordering},
    thread,
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, X_FRAME_OPTIONS},
    http::request::Parts,
};
pub use millrace_broker::server::MonitoringError;
use millrace_broker::{
    host::priority,
    kafka::{auth::authorizer::Access, service::Service},
};
use millrace_cluster::access::acl::{CLUSTER, Operation, ResourceType};
use millrace_engine::sync::concurrently;
use millrace_http::{FirstShard, GateRefusal, Port, PortLimits, Routes, Sender};
use millrace_settings::{AdminProtocol, BrokerSettings, StaticSettings};
use rustix::thread::sched_setaffinity;

pub use self::console::browse;
pub use self::console::formats;
pub use self::monitor::Monitor;
use self::{
    console::{Console, Visitor},
    metrics::{Reports, TopicTotals},
    monitor::PATIENCE,
    stalls::Stalls,
};

/// The thread shares a core with those that wait for the disk, and a page takes it tens of
/// milliseconds. At this nice value it still has a third of a busy core for health checks.
const NICE: i32 = 3;
/// What the paths of the console's JSON begin with.
const CONSOLE: &str = "/console/";

/// A socket for HTTP that is not served yet.
pub struct Bound {
    port: Port,
    /// `admin.security.protocol` does not open the metrics to clients without a login, so ACLs apply to those too.
    follows_clients: bool,
}

/// Binds the address of `admin.listen`. Several brokers of one host have the same default: those
/// that find it in use start without.
///
/// # Errors
/// [`MonitoringError`].
pub fn bind(given: &StaticSettings, settings: &BrokerSettings) -> Result<Option<Bound>, MonitoringError> {
    let follows_clients = settings.admin_security_protocol == AdminProtocol::AsClients;
    Ok(Port::of_admin(given)?.map(|port| Bound { port, follows_clients }))
}

/// Starts the thread, on one of the given cores. Without a socket it only responds to other nodes.
///
/// # Errors
/// The system gives no thread.
pub fn start(bound: Option<Bound>, monitor: Monitor, cores: &[usize]) -> io::Result<()> {
    let allowed = millrace_runtime::set_of(cores);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    process::starts();
    if let Some(bound) = &bound {
        tracing::info!("serving the console at {}, and metrics at /metrics", bound.port.url());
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
            if let Some(Bound { port, follows_clients }) = bound {
                let clients = Arc::clone(&monitor.clients);
                let shard = FirstShard::new(monitor.services.clone(), Arc::clone(&monitor.shared), clients);
                let pages = Pages {
                    monitor,
                    shard: shard.clone(),
                    follows_clients,
                    totals: std::cell::RefCell::default(),
                    console,
                    stalls,
                };
                port.serve(shard, pages).await;
            }
            std::future::pending::<()>().await;
        });
    })?;
    Ok(())
}

/// The routes of `admin.listen`.
struct Pages {
    monitor: Monitor,
    shard: FirstShard,
    /// As in [`Bound`].
    follows_clients: bool,
    totals: std::cell::RefCell<TopicTotals>,
    console: Rc<Console>,
    stalls: Rc<Stalls>,
}

impl Routes for Pages {
    // A later request starts at most 10 s after its connection, and has the other 20 s for itself.
    const LIMITS: PortLimits = PortLimits {
        connections_max: 64,
        connections_max_per_address: 16,
        is_for_clients: false,
        // The console's cursors make long URLs.
        head_bytes_max: 400 << 10,
        idle_time: Duration::from_secs(5),
        keep_alive_time: Duration::from_secs(5),
        connection_time: Duration::from_secs(30),
    };

    /// Who restarts brokers has no password, and little patience: health checks wait for no scrape.
    async fn check_health(&self, path: &str) -> Option<Response<Full<Bytes>>> {
        match path {
            "/livez" => Some(health(self.obstacles(false).await)),
            "/readyz" => Some(health(self.obstacles(true).await)),
            _ => None,
        }
    }

    async fn respond(&self, head: &Parts, _: &mut Incoming, sender: Sender) -> Response<Full<Bytes>> {
        if !matches!(head.method, Method::GET | Method::HEAD) {
            let mut refused = text(StatusCode::METHOD_NOT_ALLOWED, "only GET is answered\n".to_owned());
            refused
                .headers_mut()
                .insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return refused;
        }
        let has_login = sender.access.password().is_some();
        if self.needs_cluster_right(head.uri.path(), has_login) {
            match self.describes_cluster(&sender.access) {
                Ok(true) => {}
                Ok(false) => {
                    // With this status a browser asks for another user.
                    let status = if has_login {
                        StatusCode::UNAUTHORIZED
                    } else {
                        StatusCode::FORBIDDEN
                    };
                    let user = sender.access.principal();
                    return text(status, format!("an ACL must allow {user} to describe the cluster\n"));
                }
                Err(refusal) => return self.refuse(&refusal),
            }
        }
        self.route(head, sender).await
    }

    fn refuse(&self, refusal: &GateRefusal) -> Response<Full<Bytes>> {
        text(refusal.status(), format!("{refusal}\n"))
    }
}

impl Pages {
    /// Whether a path is only for those who may describe the cluster. The console's routes check their viewer's rights
    /// themselves. All other paths ignore the ACLs of single topics and groups.
    fn needs_cluster_right(&self, path: &str, has_login: bool) -> bool {
        match path {
            // It responds while the first shard hangs, and then has no ACLs to check.
            "/console/state" => has_login,
            _ if path.starts_with(CONSOLE) || console::files::find(path).is_some() => false,
            _ => has_login || self.follows_clients,
        }
    }

    fn describes_cluster(&self, access: &Access) -> Result<bool, GateRefusal> {
        let rules = &self.monitor.clients.authorizer;
        if !rules.is_on {
            return Ok(true);
        }
        let view = self.shard.view().ok_or(GateRefusal::Starting)?;
        let may = access.judge(
            rules,
            view.image.acls(),
            Operation::Describe,
            ResourceType::Cluster,
            CLUSTER,
        );
        access.note(Operation::Describe, ResourceType::Cluster.name(), CLUSTER, may);
        Ok(may)
    }

    async fn route(&self, head: &Parts, sender: Sender) -> Response<Full<Bytes>> {
        let path = head.uri.path();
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
                client_metrics::add(&mut page, &self.monitor.clients.users);
                self.stalls.add_to(&mut page);
                if let Some(registry) = registry {
                    registry_metrics::add(&mut page, &registry.counters);
                }
                metrics_text(page)
            }
            "/metrics/partitions" => {
                let _turn = self.console.scraping.acquire(1).await;
                metrics_text(self.monitor.partitions_page().await)
            }
            "/delays" => {
                let _turn = self.console.scraping.acquire(1).await;
                text(StatusCode::OK, delays(&self.monitor.reports().await))
            }
            _ if path.starts_with(CONSOLE) => {
                // A certificate alone may be less than a listener asks for, so its owner is anonymous here.
                let user = sender.access.password().map(|password| password.user().to_owned());
                let visitor = Visitor {
                    is_locked_out: user.is_none() && !self.monitor.clients.serve_strangers_at(sender.at),
                    user,
                    host: sender.host,
                };
                let query = head.uri.query().unwrap_or_default();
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

fn text(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    let kind = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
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
