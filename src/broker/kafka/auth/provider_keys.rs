//! Keys that are fetched from an identity provider over HTTPS, by a thread of its own: when the
//! broker starts, at intervals, and when a token was signed with an unknown key.

use std::{
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use flume::{Receiver, RecvTimeoutError, Sender};
use millrace_cluster::access::token::KeySet;
use millrace_net::text;
use ureq::Agent;

use crate::host::https::{agent_with, tls_config};

/// Time for one request.
const REQUEST: Duration = Duration::from_secs(5);
/// Time between two requests. Tokens with invented keys cause no more.
const PAUSE: Duration = Duration::from_secs(10);
/// Longest response, bytes.
const ANSWER_MAX: u64 = 1 << 20;
/// Log-ins that may wait for new keys. Further ones are refused.
const WAITING_MAX: usize = 1_000;

/// The keys that were fetched last.
#[derive(Debug)]
pub struct ProviderKeys {
    known: Arc<Mutex<Arc<KeySet>>>,
    /// Each is dropped once the keys are as new as they can be.
    waiting: Sender<Sender<()>>,
}

impl ProviderKeys {
    /// Starts the thread. Before it has the keys, tokens wait for it.
    ///
    /// # Errors
    /// What is wrong, for users.
    pub(crate) fn fetch_from(url: &str, refresh: Duration) -> Result<Self, String> {
        let known = Arc::default();
        let (waiting, asked) = flume::bounded(WAITING_MAX);
        let fetcher = Fetcher {
            url: url.to_owned(),
            agent: agent()?,
            known: Arc::clone(&known),
            refresh: refresh.max(PAUSE),
        };
        thread::Builder::new()
            .name("token-keys".into())
            .spawn(move || fetcher.run(&asked))
            .map_err(|e| format!("cannot start the thread that fetches keys: {e}"))?;
        Ok(Self { known, waiting })
    }

    /// The keys.
    #[must_use]
    pub fn known(&self) -> Arc<KeySet> {
        Arc::clone(&self.known.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Waits until the keys were fetched again, unless that was just done. Returns false if too
    /// many wait.
    pub(crate) async fn fetch_again(&self) -> bool {
        let (done, fetched) = flume::bounded(0);
        if self.waiting.try_send(done).is_err() {
            return false;
        }
        // Nothing is sent: it ends when the thread drops the other end.
        _ = fetched.recv_async().await;
        true
    }
}

/// Logs the keys of a new set that cannot verify tokens. This is not a warning, because many
/// providers also list an encryption key.
pub(super) fn log_left_out(keys: &KeySet) {
    for reason in keys.left_out() {
        tracing::info!("OAUTHBEARER: {reason}");
    }
}

fn agent() -> Result<Agent, String> {
    let config = agent_with(Some(tls_config()?))
        .https_only(true)
        .timeout_global(Some(REQUEST))
        .build();
    Ok(config.into())
}

struct Fetcher {
    url: String,
    agent: Agent,
    known: Arc<Mutex<Arc<KeySet>>>,
    refresh: Duration,
}

impl Fetcher {
    /// Fetches keys until the broker stops.
    fn run(&self, asked: &Receiver<Sender<()>>) {
        let mut first: Option<Sender<()>> = None;
        loop {
            let fetched = self.fetch();
            let at = Instant::now();
            let next = match fetched {
                Ok(keys) => {
                    self.replace(Arc::new(keys));
                    at + self.refresh
                }
                Err(error) => {
                    let url = self.url.rsplit('@').next();
                    tracing::warn!(url, error, "cannot fetch the keys of the identity provider");
                    at + PAUSE
                }
            };
            // Logins that have waited until here get the newest keys.
            drop(first.take());
            asked.drain().for_each(drop);
            while first.is_none() {
                match asked.recv_deadline(next) {
                    Ok(waiting) if at.elapsed() < PAUSE => drop(waiting),
                    Ok(waiting) => first = Some(waiting),
                    Err(RecvTimeoutError::Timeout) => break,
                    Err(RecvTimeoutError::Disconnected) => return,
                }
            }
        }
    }

    fn replace(&self, keys: Arc<KeySet>) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let before = std::mem::replace(&mut *known, Arc::clone(&keys));
        drop(known);
        if before != keys {
            log_left_out(&keys);
        }
    }

    fn fetch(&self) -> Result<KeySet, String> {
        let answer = self.agent.get(&self.url).call();
        let body = answer.and_then(|mut answer| answer.body_mut().with_config().limit(ANSWER_MAX).read_to_vec());
        let body = body.map_err(|e| e.to_string())?;
        KeySet::parse(&text::decode(&body).map_err(|e| e.to_string())?)
    }
}
