//! A node whose metadata log is damaged asks its cluster to take it back as a new member of the
//! quorum.
//!
//! The node no longer knows how it voted or which entries it acknowledged, so it must not continue
//! as the same member. It sends the introduction of a new data folder, but names its cluster.

use std::{rc::Rc, time::Duration};

use millrace_cluster::{metadata::NodeId, peer::Introduction};
use millrace_engine::host::Host;
use millrace_net::quic::LinkError;

use super::{Peers, introduce};

/// Pause after all nodes were asked.
const AGAIN: Duration = Duration::from_millis(200);
/// Time before the first log line about the wait, and between two of them.
const TELL: Duration = Duration::from_secs(10);

/// Asks `others` until the cluster has replaced this node's member of generation `old`. Returns the
/// new generation, or `None` if the broker is told to stop. `remedy` is logged if that takes long.
///
/// # Errors
/// [`LinkError::Excluded`]: the cluster refuses this data folder for good.
pub(crate) async fn new_generation(
    peers: &Rc<Peers>,
    others: &[NodeId],
    old: u32,
    remedy: &str,
) -> Result<Option<u32>, LinkError> {
    let context = &peers.context;
    let asking = async {
        let mut told = context.host.uptime();
        loop {
            let mut failures = Vec::new();
            // One at a time, because each request that succeeds replaces the member.
            for peer in others {
                let failure = match introduce::ask(peers, *peer).await {
                    Ok(Introduction::Member {
                        generation, members, ..
                    }) if generation > old => {
                        peers.contacts.borrow_mut().tell(members);
                        return Ok(Some(generation));
                    }
                    Ok(Introduction::Member { .. }) => "it runs an older version".to_owned(),
                    Ok(Introduction::New { .. }) => "its data folder is new".to_owned(),
                    Ok(Introduction::NotNow { reason }) => reason,
                    Err(error @ LinkError::Excluded(_)) => return Err(error),
                    Err(error) => error.to_string(),
                };
                failures.push(format!("node {peer}: {failure}"));
            }
            if context.host.uptime() - told >= TELL {
                told = context.host.uptime();
                tracing::warn!(
                    failures = failures.join("; "),
                    "waiting for the other voters to replace the damaged metadata log: a majority of the quorum must \
                     run without this node. If that is impossible, {remedy}"
                );
            }
            context.sleep(AGAIN).await;
        }
    };
    let stopped = async {
        context.stop.wait(|| context.is_stop_wanted().then_some(())).await;
        Ok(None)
    };
    futures_lite::future::or(asking, stopped).await
}
