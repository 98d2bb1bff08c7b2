//! Loads the types that records name: schemas from the registry, and rkyv descriptions from the
//! leader of their topic. A lookup continues after the question that started it has its response.

use std::{
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use millrace_broker::shard::view::View;
use millrace_client::consumer::Isolation;
use millrace_layout::{Description, LayoutId, TOPIC};
use millrace_values::{Decoder, TypeId};

use super::selection::{Asked, Selection};
use crate::console::{
    browse::{decoding::Missing, messages::ReadingUser},
    context::Console,
    viewer::{Viewer, Visitor},
};

/// Lookups that may be in progress or wait for their turn. Further types are left to later
/// questions.
const PENDING_MAX: usize = 64;
/// Interval at which a question polls its pending lookups.
const POLL: Duration = Duration::from_millis(5);

/// Starts the lookups of `missing`, and waits for them until `deadline`. Returns whether any has ended.
pub(super) async fn load(console: &Rc<Console>, reader: &ReadingUser, missing: &[Missing], deadline: Instant) -> bool {
    let pending = &console.lookups.pending;
    let mut awaited = Vec::new();
    for wanted in missing {
        if pending.borrow().len() < PENDING_MAX && pending.borrow_mut().insert(wanted.clone()) {
            tokio::task::spawn_local(look_up(Rc::clone(console), reader.clone(), wanted.clone()));
        }
        awaited.extend(pending.borrow().get(wanted).cloned());
    }
    let left = || {
        awaited
            .iter()
            .filter(|wanted| pending.borrow().contains(wanted))
            .count()
    };
    while left() > 0 && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
    left() < awaited.len()
}

async fn look_up(console: Rc<Console>, reader: ReadingUser, wanted: Missing) {
    let (lookups, subject, id) = (&console.lookups, wanted.0.as_ref(), wanted.1);
    let _turn = match id {
        TypeId::Schema(_) => lookups.schema_turn.acquire(1).await,
        TypeId::Layout(_) => lookups.layout_turn.acquire(1).await,
    };
    // Lookups may have been paused while this one waited.
    let is_wanted = lookups.types.cache(id).get(subject, id, Instant::now).is_none();
    if is_wanted {
        let began = Instant::now();
        let loaded = match id {
            TypeId::Schema(schema) => {
                let built_in = console.registry().await.cloned().map_err(|failure| failure.message);
                lookups.schema(built_in, subject.cloned(), schema).await
            }
            TypeId::Layout(layout) => description(&console, reader, layout).await,
        };
        _ = lookups
            .types
            .cache(id)
            .insert(subject, id, loaded, began, Instant::now());
    }
    lookups.pending.borrow_mut().remove(&wanted);
}

/// A reader whom this node has admitted, for its ACLs.
pub(super) fn viewer(console: &Console, reader: &ReadingUser, view: Arc<View>) -> Viewer {
    let visitor = Visitor {
        user: reader.user.clone(),
        host: reader.host,
        is_locked_out: false,
    };
    Viewer::new(console, visitor, view)
}

/// Reads a description with the rights of the reader who first needs it.
async fn description(console: &Rc<Console>, reader: ReadingUser, id: LayoutId) -> Result<Decoder, String> {
    let viewer = viewer(
        console,
        &reader,
        console.view().await.map_err(|failure| failure.message)?,
    );
    let asked = Asked {
        topic: TOPIC.to_owned(),
        partitions: Some(0..1),
        isolation: Isolation::ReadUncommitted,
        limit: 1,
        decodes: false,
    };
    let selection = Selection::new(console, &viewer, &asked).await;
    let text = selection.map_err(|failure| failure.message)?.description(id).await?;
    let worker = console.readers.worker().map_err(|error| error.to_string())?;
    let parse = move || Description::parse(id, text.as_bytes()).map(Decoder::of_layout);
    worker.run(parse).await.map_err(|error| error.to_string())
}
