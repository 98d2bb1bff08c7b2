//! What the console has for looking up the types of records: the cache, the registry, and the
//! lookups that are in progress.

use std::{
    cell::{OnceCell, RefCell},
    collections::HashSet,
    rc::Rc,
    sync::Arc,
};

use futures_lite::future;
use millrace_broker::{
    kafka::schemas::mailbox::{Caller, Mailbox},
    schema_registry::{self, Login, Registry},
};
use millrace_engine::sync::Budget;
use millrace_settings::StaticSettings;
use millrace_values::{Decoder, SchemaId, Subject};

use super::readers::Worker;
use crate::console::browse::decoding::{Missing, Types};

pub(super) struct Lookups {
    pub(super) types: Arc<Types>,
    pub(super) pending: RefCell<HashSet<Missing>>,
    /// One schema and one layout are looked up at a time, which bounds the memory of parsing.
    pub(super) schema_turn: Rc<Budget>,
    pub(super) layout_turn: Rc<Budget>,
    /// `None` without `schema.registry.url`. An address that cannot be used fails each lookup.
    registry: Option<Result<Arc<Registry>, String>>,
    has_built_in: bool,
    /// Waits for the registry, so that records which need no schema are not held up.
    thread: OnceCell<Worker>,
}

impl Lookups {
    pub(super) fn new(settings: &StaticSettings) -> Self {
        let added = settings.broker(|_| None);
        let login = Login {
            user_info: added
                .schema_registry_basic_auth_user_info
                .as_ref()
                .map(|it| it.expose()),
            token: added.schema_registry_bearer_auth_token.as_ref().map(|it| it.expose()),
            token_file: added.schema_registry_bearer_auth_token_file.as_deref(),
            logical_cluster: added.schema_registry_bearer_auth_logical_cluster.as_deref(),
            identity_pool: added.schema_registry_bearer_auth_identity_pool_id.as_deref(),
        };
        let registry = added.schema_registry_url.as_deref().map(|urls| {
            Registry::new(urls, login).map(Arc::new).map_err(|error| {
                tracing::warn!("the console cannot use schema.registry.url: {error}");
                error.to_string()
            })
        });
        Self {
            types: Arc::default(),
            pending: RefCell::default(),
            schema_turn: Budget::new(1),
            layout_turn: Budget::new(1),
            registry,
            has_built_in: added.registry_listen.is_some(),
            thread: OnceCell::new(),
        }
    }

    pub(super) fn has_registry(&self) -> bool {
        self.registry.is_some() || self.has_built_in
    }

    pub(super) fn has_built_in(&self) -> bool {
        self.has_built_in
    }

    /// Gets and parses a schema on a thread of low priority, which the first lookup starts. The built-in registry is
    /// asked only without `schema.registry.url`.
    pub(super) async fn schema(
        &self,
        built_in: Result<Mailbox, String>,
        subject: Option<Subject>,
        id: SchemaId,
    ) -> Result<Decoder, String> {
        let thread = match self.thread.get() {
            Some(thread) => thread,
            None => {
                let started = Worker::start("console-schemas");
                let started = started.map_err(|error| format!("no thread can be started: {error}"))?;
                self.thread.get_or_init(|| started)
            }
        };
        if let Some(registry) = self.registry.clone().transpose()? {
            return thread.run(move || registry.load(subject.as_ref(), id)).await;
        }
        let mailbox = built_in?;
        // All viewers share the result. A writer chooses the id, so that must not open the schemas of other topics.
        let topic = subject.as_ref().map_or("", Subject::topic).to_owned();
        let call = move |request| {
            let response = future::block_on(mailbox.call(request, Caller::ReaderOf(topic.clone())));
            response.map_err(|error| error.to_string())
        };
        thread
            .run(move || schema_registry::load_built_in(subject.as_ref(), id, call))
            .await
    }
}
