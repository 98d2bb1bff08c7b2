//! How a thread beside the shards reaches the first one, and sees its users and ACLs.

use std::{
    rc::Rc,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};

use millrace_broker::{
    kafka::service::{Clients, Service},
    router::Router,
    shard::{context::Shared, view::View},
};

/// Longest wait for the shard. Its own work has shorter timeouts.
const PATIENCE: Duration = Duration::from_secs(15);

/// The first shard, for other threads. Clones share its metadata.
#[derive(Clone)]
pub struct FirstShard {
    services: Router<Service>,
    shared: Arc<Shared>,
    /// The broker's connections and its authorizer.
    pub clients: Arc<Clients>,
    view: Arc<Mutex<Option<Arc<View>>>>,
}

impl FirstShard {
    /// It has metadata once a [`Port`](crate::Port) is served with it.
    #[must_use]
    pub fn new(services: Router<Service>, shared: Arc<Shared>, clients: Arc<Clients>) -> Self {
        Self {
            services,
            shared,
            clients,
            view: Arc::default(),
        }
    }

    /// Has the shard publish its metadata from now on.
    pub(crate) async fn follow(self) {
        let published = self.view;
        let publish = move |view: Arc<View>| *published.lock().expect("a panic ends the process") = Some(view);
        let follow = move |service: Rc<Service>| async move {
            publish(service.context.view());
            service
                .context
                .on_new_view(move |_, view| publish(Arc::new(view.clone())));
        };
        // The call fails only if the broker stops.
        _ = self.services.call_elsewhere(0, follow).await;
    }

    /// Whether the broker serves clients.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.is_ready.load(Ordering::Acquire)
    }

    /// `None` until the broker serves clients: its users and ACLs may be missing or old.
    #[must_use]
    pub fn view(&self) -> Option<Arc<View>> {
        let is_ready = self.is_ready();
        let view = self.view.lock().expect("a panic ends the process");
        view.clone().filter(|_| is_ready)
    }

    /// Runs work on the shard. `None` if that has no result in time.
    pub async fn ask<T, F, W>(&self, work: W) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        W: FnOnce(Rc<Service>) -> F + Send + 'static,
    {
        let asked = tokio::time::timeout(PATIENCE, self.services.call_elsewhere(0, work));
        asked.await.ok()?.ok()
    }
}
