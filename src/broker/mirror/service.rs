//! Starts a shard's tasks for each mirror, and serves the calls of other nodes.

use std::rc::Rc;

use bytes::Bytes;
use futures_lite::future;
use millrace_cluster::metadata::Image;
use millrace_engine::{host::Host, sync::concurrently};

use super::{
    admin::create,
    metadata::{descriptions, groups, stale_offsets, steward},
    model::stored,
    records::{fetcher, verify},
    shared::{
        calls::{self, MirrorCallKind, Subject},
        reports,
        state::{Mirror, Mirrors},
    },
};
use crate::{node::services::NodePlatform, replication::calls::Channel};

/// Runs a shard's mirrors until the broker stops. Call it once, after the first view.
pub(crate) fn start<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>) {
    let weak = Rc::downgrade(mirrors);
    if mirrors.context.shard == 0 {
        let weak = weak.clone();
        (mirrors.node.replication.calls).serve_node(Channel::Mirrors, move |call: Bytes| {
            let mirrors = weak.upgrade();
            async move {
                match mirrors {
                    Some(mirrors) => serve(&mirrors, &call).await,
                    None => Bytes::new(),
                }
            }
        });
    }
    start_new(mirrors, &mirrors.context.view().image);
    mirrors.context.on_new_view(move |_, view| {
        if let Some(mirrors) = weak.upgrade() {
            start_new(&mirrors, &view.image);
            mirrors.views.wake_all();
        }
    });
}

fn start_new<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, image: &Image) {
    let names = stored::names(image);
    mirrors.running.borrow_mut().retain(|name, _| names.contains(name));
    for name in names {
        if mirrors.running.borrow().contains_key(&name) {
            continue;
        }
        let (own, mirror) = (Rc::clone(mirrors), Mirror::new(&name));
        mirrors.running.borrow_mut().insert(name, Rc::clone(&mirror));
        let version = image.version;
        mirrors.context.host.spawn_background(async move {
            own.views
                .wait(|| (own.context.view().image.version >= version).then_some(()))
                .await;
            let steward = async {
                if own.context.shard == 0 {
                    steward::run(&own, &mirror).await;
                }
            };
            future::zip(fetcher::run(&own, &mirror), steward).await;
        });
    }
}

async fn serve<P: NodePlatform>(mirrors: &Rc<Mirrors<P>>, call: &[u8]) -> Bytes {
    match MirrorCallKind::of(call) {
        Some(MirrorCallKind::Report) => calls::respond_on_shards(mirrors, call, reports::report).await,
        Some(MirrorCallKind::Abort) => calls::respond_on_shards(mirrors, call, reports::abort).await,
        Some(MirrorCallKind::Compare) => calls::respond_on_shards(mirrors, call, verify::compare).await,
        Some(MirrorCallKind::Describe) => calls::respond_on_shards(mirrors, call, descriptions::append).await,
        Some(MirrorCallKind::Commit) => {
            let commit = async |subject, offsets| groups::commit(mirrors, subject, offsets).await;
            calls::respond(mirrors, call, commit).await
        }
        Some(MirrorCallKind::Held) => {
            let list = async |subject, partitions| stale_offsets::held(mirrors, subject, partitions).await;
            calls::respond(mirrors, call, list).await
        }
        Some(MirrorCallKind::Forget) => {
            let forget = async |subject, groups| stale_offsets::forget(mirrors, subject, groups).await;
            calls::respond(mirrors, call, forget).await
        }
        Some(MirrorCallKind::Problems) => {
            let problems = async |subject: Subject, _: Vec<()>| {
                let mirror = mirrors.running.borrow().get(&subject.name).cloned();
                vec![Ok(mirror
                    .map(|mirror| mirror.problems.borrow().clone())
                    .unwrap_or_default())]
            };
            calls::respond(mirrors, call, problems).await
        }
        Some(MirrorCallKind::Reach) => {
            let reach = async |_, items: Vec<_>| {
                concurrently(1, items.into_iter().map(|item| create::reach(mirrors, item))).await
            };
            calls::respond(mirrors, call, reach).await
        }
        None => Bytes::new(),
    }
}
