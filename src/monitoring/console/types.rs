//! What the console has for looking up the types of records: the cache, the registry, and the
//! lookups that are in progress.

use std::{
    cell::{OnceCell, RefCell},
    collections::HashSet,
    rc::Rc,
    sync::Arc,
};

use millrace_broker::{
    config::StaticSettings,
    schema_registry::{Login, Registry},
};
use millrace_engine::sync::Budget;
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
    /// Waits for the registry, so that records which need no schema are not held up.
    thread: OnceCell<Worker>,
}

impl Lookups {
    pub(super) fn new(settings: &StaticSettings) -> Self {
        let added = settings.added(|_| None);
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
            thread: OnceCell::new(),
        }
    }

    pub(super) fn has_registry(&self) -> bool {
        self.registry.is_some()
    }

    /// Gets and parses a schema on a thread of low priority, which the first lookup starts.
    pub(super) async fn schema(&self, subject: Option<Subject>, id: SchemaId) -> Result<Decoder, String> {
        let registry = self.registry.clone().ok_or("schema.registry.url is not set")??;
        let thread = match self.thread.get() {
            Some(thread) => thread,
            None => {
                let started = Worker::start("console-schemas");
                let started = started.map_err(|error| format!("no thread can be started: {error}"))?;
                self.thread.get_or_init(|| started)
            }
        };
        thread.run(move || registry.load(subject.as_ref(), id)).await
    }
}
