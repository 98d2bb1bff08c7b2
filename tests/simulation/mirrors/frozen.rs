//! Markers for a frozen partition, whose log must not grow by one that has nothing to end.

use std::rc::Rc;

use millrace_engine::kafka_batch::Outcome;
use millrace_net::kafka::messages::write_txn_markers::*;

use super::{
    clients::FOLLOWED,
    contents::settled_end,
    scenarios::{mirrored, pass},
    sites::{self, Sites, key_in},
    switch_offset,
};
use crate::wire::To;

/// Whether the source confirms the marker of a transaction without records in [`FOLLOWED`], within a few seconds.
fn is_confirmed(sites: &mut Sites, outcome: Outcome) -> Result<bool, String> {
    let wire = Rc::clone(&sites.source.wire);
    let key = key_in(&wire.cluster, FOLLOWED).ok_or("the topic exists")?;
    let topics = vec![WritableTxnMarkerTopic {
        name: FOLLOWED.0.into(),
        partition_indexes: vec![FOLLOWED.1 as i32],
    }];
    let markers = vec![WritableTxnMarker {
        producer_id: 7,
        transaction_result: outcome == Outcome::Commit,
        topics,
        ..Default::default()
    }];
    let request = WriteTxnMarkersRequest { markers };
    sites.finish("the marker is sent", &wire, async move |wire| {
        for _ in 0..30 {
            let response = wire.request(To::Leader(key), 1, &request).await;
            if response.is_some_and(|response| response.markers[0].topics[0].partitions[0].error_code == 0) {
                return true;
            }
            wire.sleep(100).await;
        }
        false
    })
}

#[test]
fn a_marker_is_left_out_only_if_no_former_leader_can_bring_the_transaction_back() {
    let script = |has_own_record| {
        let mut sites = mirrored(1)?;
        let promote = |sites: &mut Sites| switch_offset(&sites.run(sites::promote())?, FOLLOWED);
        let end = if has_own_record {
            Sites::kill_leader(&mut sites.source, FOLLOWED);
            sites.write(|sites| &sites.source, FOLLOWED, 1)?;
            promote(&mut sites)?
        } else {
            let end = promote(&mut sites)?;
            Sites::kill_leader(&mut sites.source, FOLLOWED);
            end
        };
        assert!(is_confirmed(&mut sites, Outcome::Commit)?);
        assert_eq!(is_confirmed(&mut sites, Outcome::Abort)?, has_own_record);
        sites.source.world.heal();
        sites.step_until("all replicas are in sync", Sites::is_restored)?;
        assert!(is_confirmed(&mut sites, Outcome::Abort)?);
        assert_eq!(settled_end(&sites.source.world, FOLLOWED), Some(end));
        Ok(())
    };
    pass(script(false).and_then(|()| script(true)));
}
