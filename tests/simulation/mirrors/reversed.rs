//! A reversal while a replica of the old source is down, with records that no other replica has.

use std::rc::Rc;

use millrace_cluster::metadata::ConfigResource;
use millrace_engine::Offset;
use millrace_net::kafka::messages::Body;

use super::{
    TABLE, clients,
    contents::settled_end,
    scenarios::{offsets_topic, pass},
    sites::{self, Sites},
};
use crate::{cluster::NODES, node, plan::Plan, real_clients::sockets::Proxy};

/// The switch offset, and the end of the records that one replica of the old source has beyond it.
const SWITCH: Offset = Offset(10);
const TAIL_END: Offset = Offset(12);

/// Commands reach the source, and no record comes from it.
const STARVING: Proxy = Proxy {
    requests: Some(|request| {
        if let Body::Fetch(fetch) = request {
            fetch.topics.clear();
        }
    }),
    responses: None,
};

/// The source crashes with a tail on the table's leader, and returns without that node. One follower has left the ISR
/// before, so the election of the other one is unproven, and yields to a longer log.
fn crash_with_tail(sites: &mut Sites) -> Result<(), String> {
    let wire = Rc::clone(&sites.source.wire);
    let leader = wire.cluster.leader_of(node::TABLE).ok_or("the table has a leader")?;
    let followers = [(leader + 1) % NODES, (leader + 2) % NODES];
    sites.source.world.kill(followers[0]);
    sites.step_for(5_000)?;
    sites.source.world.kill(followers[1]);
    for _ in SWITCH.0..TAIL_END.0 {
        let writer = Rc::clone(&wire);
        wire.spawn(async move { _ = clients::write(&writer, node::TABLE).await });
    }
    sites.step_for(200)?;
    let ends = sites.source.world.log_ends(leader, node::TABLE);
    assert_eq!(ends, Some((TAIL_END, SWITCH)));
    sites.source.world.kill(leader);
    followers.into_iter().for_each(|node| sites.source.world.start(node));
    Ok(())
}

/// Writes one key to the source's table until compaction has removed the record at the tail's last offset.
fn compact_tail_end(sites: &mut Sites) -> Result<(), String> {
    sites.overwrite(TABLE, 10)?;
    for replica in sites.read(|sites| &sites.source, TABLE)? {
        assert!(replica.records.contains_key(&SWITCH) && !replica.records.contains_key(&(TAIL_END - 1)));
    }
    Ok(())
}

#[test]
fn a_tail_that_returns_after_a_reversal_is_not_taken_for_copied_records() {
    let script = || {
        let tombstones = node::setting(ConfigResource::Topic(TABLE.0.into()), "delete.retention.ms", 600_000);
        let source = Plan::new(1).with([node::table(), vec![tombstones], offsets_topic()].concat());
        let copy = sites::standby(Plan::new(1_001), &source).with(offsets_topic());
        let mut sites = Sites::new(source, copy)?;
        sites.run(sites::create(&[TABLE.0]))?;
        sites.write(|sites| &sites.source, TABLE, SWITCH.0 as usize)?;
        sites.check_copied(TABLE)?;
        crash_with_tail(&mut sites)?;
        sites.run(sites::failover())?;
        sites.swap();
        let copy_ends_at = |end| move |sites: &Sites| settled_end(&sites.copy.world, TABLE) == Some(end);
        sites.write(|sites| &sites.source, TABLE, 1)?;
        compact_tail_end(&mut sites)?;

        sites.link.proxy.set(STARVING);
        sites.run(sites::reverse())?;
        sites.copy.world.heal();
        sites.step_until("the tail returns", copy_ends_at(TAIL_END))?;
        sites.link.proxy.set(Proxy::default());
        sites.cut_for(100);
        sites.step_for(5_000)?;
        assert_eq!(settled_end(&sites.copy.world, TABLE), Some(TAIL_END));
        sites.await_problem("only this cluster has its offsets from 10 to 11")?;

        sites.run(sites::resync(TABLE.0))?;
        sites.check_table(TABLE)
    };
    pass(script());
}
