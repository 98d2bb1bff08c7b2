//! Nodes that are paused, cut off or deposed.

use millrace_engine::Offset;
use millrace_net::kafka::errors::ResponseError;

use super::Scene;
use crate::{
    node::{SESSION_MS, key},
    plan::Plan,
};

#[test]
fn a_paused_leader_is_fenced_and_refuses_records_when_it_resumes() {
    let mut scene = Scene::new(Plan::new(1));
    assert_eq!(scene.produce(0, key(0), "before"), Ok(Offset(0)));
    scene.pause(0, 4 * SESSION_MS);
    assert_eq!(
        scene.produce(0, key(0), "late"),
        Err(ResponseError::NotLeaderOrFollower)
    );
    assert!((1..3).any(|node| !scene.logged(node, "fencing a broker").is_empty()));
    let values: Vec<_> = scene
        .read(key(0))
        .records
        .into_iter()
        .map(|(_, record)| record.value)
        .collect();
    assert_eq!(values, [Some("before".into())]);
}
