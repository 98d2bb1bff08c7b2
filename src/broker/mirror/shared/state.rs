//! What a shard has of mirrors, and how their metadata changes.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::{Duration, Instant},
};

use futures_lite::future;
use millrace_cluster::{
    controller::topics::Defaults,
    metadata::{Image, MetadataRecord, mirror::WriteGuard, rows},
};
use millrace_engine::{
    PartitionKey,
    sync::{Budget, WaitList},
};
use uuid::Uuid;

use crate::{
    log_rate_limiter::LogRateLimiter,
    mirror::{
        client::source::Source,
        history::track::Track,
        model::{
            error::MirrorError,
            stored::{self, Link, Phase},
        },
    },
    node::{Node, controller, services::NodePlatform},
    router::Router,
    shard::context::Context,
};

/// Longest wait for metadata that another node has. It is below the timeout of a call between nodes.
const METADATA_PATIENCE: Duration = Duration::from_secs(2);
/// Time between two logins that the source rejects. Each reads the client file anew.
const LOGIN_PAUSE: Duration = Duration::from_secs(5);

/// How this broker uses ACLs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AccessControl {
    pub is_on: bool,
    pub allows_without_acl: bool,
}

/// How far a shard has read the source's topic of descriptions. Another shard or node starts from
/// the beginning, and compaction removes what it repeats.
#[derive(Default)]
pub(in crate::mirror) struct DescriptionsProgress {
    /// The topic's ids at the source and here.
    pub topic_ids: (Uuid, Uuid),
    pub offset: i64,
    /// Without this, two clusters that mirror each other would pass a description back and forth.
    pub written: BTreeSet<[u8; 8]>,
    pub denied_at: Option<Instant>,
}

/// One mirror on one shard.
#[derive(Default)]
pub(in crate::mirror) struct Mirror {
    pub name: String,
    /// The partitions that this shard leads.
    pub tracks: RefCell<BTreeMap<PartitionKey, Track>>,
    /// The source's brokers that a task fetches from.
    pub lanes: RefCell<BTreeSet<i32>>,
    pub fetched_bytes: Cell<u64>,
    pub descriptions: RefCell<DescriptionsProgress>,
    /// What the steward could not copy in its last round, on the first shard of the quorum's leader.
    pub problems: RefCell<Vec<String>>,
    /// The node's connections and the time of their start, on the first shard.
    source: RefCell<Option<(Source, Instant)>>,
}

impl Mirror {
    pub(in crate::mirror) fn new(name: &str) -> Rc<Self> {
        let name = name.to_owned();
        Rc::new(Self {
            name,
            ..Self::default()
        })
    }

    /// Ends the node's client of the source, which reconnects for as long as it exists. The next use starts another.
    pub(in crate::mirror) fn disconnect(&self) {
        self.source.take();
    }
}

/// The mirrors of a shard.
pub struct Mirrors<P: NodePlatform> {
    pub(in crate::mirror) node: Rc<Node<P>>,
    pub(in crate::mirror) context: Rc<Context<P::Host>>,
    pub(in crate::mirror) router: Router<Self>,
    pub(in crate::mirror) access: AccessControl,
    pub(in crate::mirror) running: RefCell<BTreeMap<String, Rc<Mirror>>>,
    /// Woken at each new view.
    pub(in crate::mirror) views: WaitList,
    /// Held while copied offsets are committed, so that older ones cannot overtake newer ones.
    pub(in crate::mirror) committing: Rc<Budget>,
    pub(in crate::mirror) warnings: LogRateLimiter,
    /// The parsed links, with their version of the metadata.
    links: RefCell<(u64, BTreeMap<String, Rc<Link>>)>,
}

impl<P: NodePlatform> Mirrors<P> {
    pub(crate) fn new(node: &Rc<Node<P>>, router: Router<Self>, access: AccessControl) -> Rc<Self> {
        Rc::new(Self {
            node: Rc::clone(node),
            context: Rc::clone(&node.context),
            router,
            access,
            running: RefCell::default(),
            views: WaitList::default(),
            committing: Budget::new(1),
            warnings: LogRateLimiter::default(),
            links: RefCell::default(),
        })
    }

    /// A mirror as this shard's metadata has it now.
    pub(in crate::mirror) fn link(&self, name: &str) -> Result<Rc<Link>, MirrorError> {
        let (view, mut links) = (self.context.view(), self.links.borrow_mut());
        if links.0 != view.image.version {
            let all = view.image.rows(&rows::LINK).into_iter();
            *links = (
                view.image.version,
                all.map(|(name, link)| (name, Rc::new(link))).collect(),
            );
        }
        (links.1.get(name).cloned()).ok_or_else(|| MirrorError::Unknown { name: name.into() })
    }

    /// The link of a mirror whose tasks should go on. A new mirror of the same name has its own tasks.
    pub(in crate::mirror) fn link_of(&self, mirror: &Mirror) -> Option<Rc<Link>> {
        let is_running = (self.running.borrow().get(&mirror.name)).is_some_and(|own| std::ptr::eq(&**own, mirror));
        self.link(&mirror.name)
            .ok()
            .filter(|_| is_running && !self.context.is_stopping())
    }

    pub(in crate::mirror) fn phase(&self, name: &str) -> Option<Phase> {
        self.link(name).ok().map(|link| link.phase)
    }

    /// Whether a partition is a read-only copy. One that has moved in a stage is none, though its mirror copies.
    pub(in crate::mirror) fn is_copy(&self, key: &PartitionKey) -> bool {
        self.context.write_guard(&key.topic) == Some(WriteGuard::Copy)
    }

    /// Waits until this shard has that version of the metadata.
    pub(super) async fn reach_version(&self, version: u64) -> Result<(), MirrorError> {
        let reached = (self.views).wait(|| (self.context.view().image.version >= version).then_some(Ok(())));
        let late = async {
            self.context.sleep(METADATA_PATIENCE).await;
            let node = self.context.shared.node_id;
            Err(MirrorError::not_yet(format!("node {node} lacks the latest metadata")))
        };
        future::or(reached, late).await
    }

    /// The node's connections to a mirror's source.
    pub(in crate::mirror) async fn source(self: &Rc<Self>, name: &str) -> Result<Source, MirrorError> {
        let name = name.to_owned();
        let on_first_shard = move |first: Rc<Self>| async move {
            // The other shards start their mirrors before the first one does.
            let found = first.link(&name).ok().zip(first.running.borrow().get(&name).cloned());
            let (link, mirror) = found.ok_or_else(|| MirrorError::not_yet("this node does not run the mirror yet"))?;
            let usable = || {
                let (source, started) = mirror.source.borrow().clone()?;
                let is_spent = source.is_rejected() && first.context.now() >= started + LOGIN_PAUSE;
                (source.serves(&link.spec) && !is_spent).then_some(source)
            };
            if let Some(source) = usable() {
                return Ok(source);
            }
            let started = Source::start::<P>(&first.node.peers, &link.spec, !link.phase.has_copies()).await?;
            // Another task may have started one meanwhile.
            Ok(usable().unwrap_or_else(|| {
                mirror.source.replace(Some((started.clone(), first.context.now())));
                started
            }))
        };
        self.router.call(self, 0, on_first_shard).await?
    }

    /// Commits the records that `decide` returns for each item, as long as the mirror is `link`.
    pub(in crate::mirror) async fn change_each<I: Send + 'static>(
        &self,
        name: &str,
        link: &Link,
        items: Vec<I>,
        decide: impl Fn(&Defaults, &Image, &I) -> Result<Vec<MetadataRecord>, MirrorError> + Send + 'static,
    ) -> Vec<MirrorError> {
        let is_unchanged = stored::check_for(name, link);
        let decide = move |defaults: &Defaults, image: &Image, item: &I| {
            is_unchanged(image)?;
            Ok((decide(defaults, image, item)?, ()))
        };
        let results = controller::propose_each(&self.node, items, false, decide).await;
        results.into_iter().filter_map(Result::err).collect()
    }

    /// Replaces the mirror `from` by `to`. `None` stands for no mirror.
    pub(in crate::mirror) async fn replace(
        &self,
        name: &str,
        from: Option<&Link>,
        to: Option<&Link>,
    ) -> Result<(), MirrorError> {
        let (name, from, to) = (name.to_owned(), from.cloned(), to.cloned());
        let decide = move |_: &Node<P>, image: &Image| match image.row(&rows::LINK.at(&name)) {
            found if found == to => Ok(Vec::new()),
            // A topic that has joined meanwhile would become part of the next mirror of this name.
            found if found != from || to.is_none() && image.mirrored().topics_of(&name).next().is_some() => {
                Err(MirrorError::Overtaken { name: name.clone() })
            }
            found => {
                if found.is_none() {
                    stored::check_room(image, &name)?;
                }
                Ok(stored::records(&name, to.as_ref()))
            }
        };
        controller::propose(&self.node, false, decide).await
    }

    /// Moves a mirror to another phase, and returns it.
    pub(in crate::mirror) async fn enter(&self, name: &str, link: &Link, phase: Phase) -> Result<Link, MirrorError> {
        let next = link.in_phase(phase);
        self.replace(name, Some(link), Some(&next)).await?;
        if phase != link.phase {
            tracing::info!(mirror = name, state = phase.name(), "a mirror has changed its state");
        }
        Ok(next)
    }
}
