//! A model of the object store. A request takes effect in the bucket's own time, so it may do so after its
//! requester has had an error, or has died. Clusters that share the objects have their own requests and faults.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_broker::tiering::store::{Listing, ObjectStore, StoreError};
use millrace_engine::{
    disk::sim::{SimHost, SimRng},
    host::Host,
};

use super::objects::Object;
use crate::{plan::Plan, tally::Tally};

/// Longest time of each way of a request to a healthy store, ms.
const LATENCY_MS: u64 = 6;
/// Longest time until a request fails, ms.
const TIMEOUT_MS: u64 = 300;
/// Longest time after which a failed request takes effect, ms: many intervals of the sweep.
pub(super) const LATE_MS: u64 = 3_000;

/// A bug of the store, to show that the checks find it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    #[default]
    None,
    /// It acknowledges the objects of topics and serves them from a cache, but does not store them.
    LiesAboutPuts,
    /// A deletion in a partition's folder takes the whole folder.
    DeletesTooMuch,
    /// Listings leave out the objects of topics.
    HidesObjects,
}

/// What has happened in the bucket.
pub(super) enum Event {
    /// A node has begun a PUT, which has no effect yet.
    Begun {
        node: usize,
        name: String,
    },
    Stored(String),
    /// The requester of a PUT has its acknowledgement.
    Acknowledged(String),
    Deleted(String),
}

struct Request {
    due: i64,
    /// The object of a PUT.
    writes: Option<String>,
    effect: Box<dyn FnOnce(&Bucket)>,
}

pub(crate) struct Bucket {
    /// The cluster that sends the requests.
    pub(super) cluster_id: &'static str,
    now: Cell<i64>,
    pub(super) rng: RefCell<SimRng>,
    tally: Rc<RefCell<Tally>>,
    /// What it holds.
    pub(super) contents: Rc<RefCell<BTreeMap<String, Bytes>>>,
    /// Every object that a node has ever sent, as it was sent last.
    pub(super) sent: Rc<RefCell<BTreeMap<String, Rc<Object>>>>,
    /// The names of the objects that any cluster has deleted, in that order.
    pub(super) deleted: Rc<RefCell<Vec<String>>>,
    /// The operation and the names of each request so far.
    log: RefCell<Vec<(&'static str, String)>>,
    /// It refuses to delete the objects whose names begin with this.
    pub(super) locked: RefCell<Option<String>>,
    /// The PUTs of objects with batches fail.
    pub(super) refuses_batches: Cell<bool>,
    pub(super) events: RefCell<Vec<Event>>,
    requests: RefCell<Vec<Request>>,
    pub(super) latency_ms: Cell<u64>,
    /// So many of 100 requests fail.
    pub(super) failure_percent: Cell<u64>,
    /// Until when each node's requests all fail.
    down_until: Vec<Cell<i64>>,
    pub(super) bug: Cell<Bug>,
}

impl Bucket {
    pub(crate) fn new(plan: &Plan) -> Rc<Self> {
        let shared = plan.shared_bucket.as_ref();
        Rc::new(Self {
            cluster_id: plan.cluster_id,
            now: Cell::new(0),
            rng: RefCell::new(SimRng::new(plan.seed ^ 0x53)),
            tally: Rc::clone(&plan.tally),
            contents: shared.map(|other| Rc::clone(&other.contents)).unwrap_or_default(),
            sent: shared.map(|other| Rc::clone(&other.sent)).unwrap_or_default(),
            deleted: shared.map(|other| Rc::clone(&other.deleted)).unwrap_or_default(),
            log: RefCell::default(),
            locked: RefCell::default(),
            refuses_batches: Cell::default(),
            events: RefCell::default(),
            requests: RefCell::default(),
            latency_ms: Cell::new(LATENCY_MS),
            failure_percent: Cell::new(0),
            down_until: vec![Cell::new(0); plan.nodes],
            bug: Cell::default(),
        })
    }

    /// The access of a shard, whose machine is `host`.
    pub(crate) fn access(self: &Rc<Self>, node: usize, host: &SimHost) -> Rc<dyn ObjectStore> {
        Rc::new(Access {
            bucket: Rc::clone(self),
            node,
            host: host.clone(),
        })
    }

    pub(super) fn below(&self, n: u64) -> u64 {
        self.rng.borrow_mut().below(n)
    }

    /// Carries out the requests that are due.
    pub(super) fn advance(&self, now: i64) {
        self.now.set(now);
        let due = Vec::from_iter(self.requests.borrow_mut().extract_if(.., |request| request.due <= now));
        due.into_iter().for_each(|request| (request.effect)(self));
    }

    /// Fails all requests of a node for so long.
    pub(super) fn shut_out(&self, node: usize, ms: i64) {
        self.down_until[node].set(self.now.get() + ms);
    }

    /// Ends the faults, except for outages.
    pub(super) fn calm_down(&self) {
        self.latency_ms.set(LATENCY_MS);
        self.failure_percent.set(0);
    }

    /// Ends the faults. Failed requests may still take effect.
    pub(super) fn heal(&self) {
        self.calm_down();
        (0..self.down_until.len()).for_each(|node| self.shut_out(node, 0));
    }

    /// Makes the PUTs of an object that are on their way arrive much later, or never.
    pub(super) fn hold_up(&self, name: &str) {
        self.requests.borrow_mut().retain_mut(|request| {
            let is_held = request.writes.as_deref() == Some(name);
            if is_held {
                request.due += self.below(LATE_MS) as i64;
            }
            !is_held || self.below(2) == 0
        });
    }

    /// Whether a PUT below this prefix is on its way.
    pub(super) fn expects(&self, prefix: &str) -> bool {
        let requests = self.requests.borrow();
        let mut names = requests.iter().filter_map(|request| request.writes.as_ref());
        names.any(|name| name.starts_with(prefix))
    }

    /// The names of the objects below a prefix.
    pub(super) fn names(&self, prefix: &str) -> Vec<String> {
        let contents = self.contents.borrow();
        let names = contents.range(prefix.to_owned()..).map(|(name, _)| name);
        names.take_while(|name| name.starts_with(prefix)).cloned().collect()
    }

    /// The number of this cluster's requests to "write", "read", "list" or "delete" below a prefix.
    pub(super) fn requests(&self, operation: &str, prefix: &str) -> usize {
        let (log, is_below) = (self.log.borrow(), |name: &str| name.starts_with(prefix));
        let is_meant = |(done, names): &&(&str, String)| *done == operation && names.split(", ").any(is_below);
        log.iter().filter(is_meant).count()
    }

    /// Whether it holds an object as that was sent.
    pub(super) fn is_sound(&self, object: &Object) -> bool {
        self.contents.borrow().get(&object.name) == Some(&object.bytes)
    }

    fn has_bug(&self, bug: Bug, name: &str) -> bool {
        self.bug.get() == bug && name.contains("/topics/")
    }

    fn store(&self, name: String, bytes: Bytes) {
        if !self.has_bug(Bug::LiesAboutPuts, &name) {
            self.contents.borrow_mut().insert(name.clone(), bytes);
        }
        self.events.borrow_mut().push(Event::Stored(name));
    }

    fn read(&self, name: String, range: Range<u64>) -> Result<Bytes, StoreError> {
        let sent = self.sent.borrow().get(&name).cloned();
        sent.iter().for_each(|object| object.was_read.set(true));
        let found = match self.has_bug(Bug::LiesAboutPuts, &name) {
            true => sent.map(|object| object.bytes.clone()),
            false => self.contents.borrow().get(&name).cloned(),
        };
        match found {
            None => Err(StoreError::Missing { name }),
            Some(bytes) if range.end > bytes.len() as u64 => Err(StoreError::Short { name }),
            Some(bytes) => Ok(bytes.slice(range.start as usize..range.end as usize)),
        }
    }

    fn list(&self, folder: &str) -> Listing {
        let prefix = if folder.is_empty() {
            String::new()
        } else {
            format!("{folder}/")
        };
        let mut listing = Listing::default();
        for name in self.names(&prefix) {
            let rest = &name[prefix.len()..];
            match rest.split_once('/') {
                Some((inner, _)) => listing.folders.push(inner.into()),
                None if self.has_bug(Bug::HidesObjects, &name) => {}
                None => (listing.objects).push((rest.into(), self.contents.borrow()[&name].len() as u64)),
            }
        }
        listing.folders.dedup();
        // A listing has no order.
        let (folders, objects) = (listing.folders.len() as u64, listing.objects.len() as u64);
        listing.folders.rotate_left(self.below(folders + 1) as usize);
        listing.objects.rotate_left(self.below(objects + 1) as usize);
        listing
    }

    pub(super) fn remove(&self, name: String) {
        let names = match name.rsplit_once('/') {
            Some((folder, _)) if self.has_bug(Bug::DeletesTooMuch, &name) => self.names(folder),
            _ => vec![name],
        };
        for name in names {
            if self.contents.borrow_mut().remove(&name).is_some() {
                self.deleted.borrow_mut().push(name.clone());
                self.events.borrow_mut().push(Event::Deleted(name));
            }
        }
    }
}

#[derive(Clone)]
struct Access {
    bucket: Rc<Bucket>,
    node: usize,
    host: SimHost,
}

impl Access {
    /// Sends a request, whose `effect` gives the response.
    async fn request<T: 'static>(
        self,
        operation: &'static str,
        name: String,
        effect: impl FnOnce(&Bucket) -> Result<T, StoreError> + 'static,
    ) -> Result<T, StoreError> {
        let (bucket, (respond, response)) = (&self.bucket, flume::bounded(1));
        let (now, latency_ms) = (bucket.now.get(), bucket.latency_ms.get());
        let fails = now < bucket.down_until[self.node].get() || bucket.below(100) < bucket.failure_percent.get();
        let delay_ms = match bucket.below(4) {
            0 | 1 if fails => Some(bucket.below(LATE_MS)),
            2 if fails => None,
            _ => Some(bucket.below(latency_ms)),
        };
        bucket.log.borrow_mut().push((operation, name.clone()));
        let writes = (operation == "write").then(|| name.clone());
        bucket.requests.borrow_mut().extend(delay_ms.map(|ms| Request {
            due: now + 1 + ms as i64,
            writes,
            effect: Box::new(move |bucket: &Bucket| {
                if respond.send(effect(bucket)).is_err() && ["write", "delete"].contains(&operation) {
                    bucket.tally.borrow_mut().add("late changes of the store", 1);
                }
            }),
        }));
        let result = match fails {
            true => None,
            false => response.recv_async().await.ok(),
        };
        let ms = bucket.below(if fails { TIMEOUT_MS } else { latency_ms });
        self.host.sleep(Duration::from_millis(ms)).await;
        result.unwrap_or_else(|| {
            bucket.tally.borrow_mut().add("failed requests to the store", 1);
            Err(failure(operation, name))
        })
    }
}

fn failure(operation: &'static str, name: String) -> StoreError {
    StoreError::Failed {
        operation,
        name,
        reason: "a simulated fault".into(),
    }
}

impl ObjectStore for Access {
    fn put(&self, name: String, content: Vec<Bytes>) -> BoxedLocal<Result<(), StoreError>> {
        let (access, bytes) = (self.clone(), Bytes::from(content.concat()));
        Box::pin(async move {
            let (bucket, node, stored) = (Rc::clone(&access.bucket), access.node, name.clone());
            let object = Rc::new(Object::new(name.clone(), bytes.clone()));
            if bucket.refuses_batches.get() && object.has_batches() {
                return Err(failure("write", name));
            }
            bucket.sent.borrow_mut().insert(name.clone(), object);
            (bucket.events.borrow_mut()).push(Event::Begun {
                node,
                name: name.clone(),
            });
            let store = move |bucket: &Bucket| {
                bucket.store(stored, bytes);
                Ok(())
            };
            access.request("write", name.clone(), store).await?;
            bucket.events.borrow_mut().push(Event::Acknowledged(name));
            Ok(())
        })
    }

    fn get(&self, name: String, range: Range<u64>) -> BoxedLocal<Result<Bytes, StoreError>> {
        if name.contains("/topics/") {
            let mut tally = self.bucket.tally.borrow_mut();
            tally.add("reads of objects", 1);
            tally.add("bytes read of objects", (range.end - range.start) as usize);
        }
        Box::pin((self.clone()).request("read", name.clone(), move |bucket| bucket.read(name, range)))
    }

    fn list(&self, folder: String) -> BoxedLocal<Result<Listing, StoreError>> {
        Box::pin((self.clone()).request("list", folder.clone(), move |bucket| Ok(bucket.list(&folder))))
    }

    fn delete(&self, names: Vec<String>) -> BoxedLocal<Result<(), StoreError>> {
        let deleted = self.delete_each(names);
        Box::pin(async move { deleted.await.map_err(|(_, error)| error) })
    }

    fn delete_each(&self, names: Vec<String>) -> BoxedLocal<Result<(), (Vec<String>, StoreError)>> {
        let mut left = names.clone();
        let request = (self.clone()).request("delete", names.join(", "), move |bucket| {
            let locked = bucket.locked.borrow();
            let is_free = |name: &mut String| locked.as_ref().is_none_or(|prefix| !name.starts_with(prefix));
            left.extract_if(.., is_free).for_each(|name| bucket.remove(name));
            Ok(left)
        });
        Box::pin(async move {
            let left = request.await.map_err(|error| (names, error))?;
            let refusal = left.first().map(|name| StoreError::Failed {
                operation: "delete",
                name: name.clone(),
                reason: "the object is locked".into(),
            });
            refusal.map_or(Ok(()), |error| Err((left, error)))
        })
    }
}
