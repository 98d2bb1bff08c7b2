//! Planted bugs of the store and of brokers, which the checks must find.

use std::rc::Rc;

use millrace_cluster::{controller::topics, metadata::tier::Catalog};
use millrace_engine::{Offset, host::Host};

use super::{
    bucket::Bug,
    faults::Damage,
    history::KEPT,
    objects,
    scenarios::{Outcome, SETTLE_MS, Script},
};
use crate::{
    cluster::NODES,
    node::{TOPIC, TOPIC_NAME},
    requests,
    wire::To,
};

/// Uploads records, plants a bug, and deletes the first records and then the topic.
fn find(plant: impl FnOnce(&mut Script) -> Outcome) -> String {
    let run = || {
        let mut script = Script::new(KEPT)?;
        script.write(10)?;
        script.wait_for_upload()?;
        let first = script.clients.end();
        plant(&mut script)?;
        script.write(10)?;
        script.wait_for_upload()?;
        let wire = Rc::clone(&script.stage.wire);
        let trim = async move { requests::delete_records(&wire, To::Node(0), (TOPIC_NAME, 0), first).await };
        assert_eq!(script.stage.finish("records are deleted", trim)?, Some(first));
        script.stage.world.settle_store(SETTLE_MS)?;
        script.read(0..NODES)?;
        script.stage.apply(0, topics::delete(TOPIC))?;
        script.stage.world.settle_store(SETTLE_MS)
    };
    run().err().unwrap_or_default()
}

#[test]
fn bugs_of_the_store_are_found() {
    assert_eq!(find(|_| Ok(())), "");
    for (bug, finding) in [
        (Bug::LiesAboutPuts, "which the store does not have"),
        (Bug::DeletesTooMuch, "is deleted, and a catalog names it"),
        (Bug::HidesObjects, "leaks"),
    ] {
        let found = find(|script| {
            script.cluster.bucket.bug.set(bug);
            Ok(())
        });
        assert!(found.contains(finding), "{bug:?}: {found}");
    }
}

#[test]
fn bugs_of_a_leader_are_found() {
    let cuts: fn(&mut Catalog) = |catalog| *catalog = catalog.emptied(catalog.role);
    let trims: fn(&mut Catalog) = |catalog| catalog.delete_below(Offset(1));
    let releases_damage: fn(&mut Catalog) = |catalog| catalog.released = catalog.end;
    for (change, finding) in [
        (cuts, "are cut or changed"),
        (trims, "deleted for no reason"),
        (releases_damage, "is lost or altered"),
    ] {
        let found = find(|script| {
            script.configure("local.retention.ms", "3600000")?;
            script.configure("local.retention.bytes", "-2")?;
            script.write(10)?;
            script.wait_for_upload()?;
            assert_eq!(script.stage.world.damage_object(KEPT, Damage::Lost), Some(()));
            let mut catalog = script.catalog();
            change(&mut catalog);
            catalog.generation += 1;
            script.stage.apply(0, vec![catalog.record(&KEPT)])
        });
        assert!(found.contains(finding), "{finding}: {found}");
    }
}

#[test]
fn a_local_deletion_before_the_upload_is_found() {
    let found = find(|script| {
        script.configure("remote.log.copy.disable", "true")?;
        script.write(5)?;
        let (leader, end) = (script.cluster.leader(KEPT).expect("a leader"), script.clients.end());
        let slot = leader.replication.slot(&KEPT).expect("a replica");
        let host = leader.context.host.clone();
        host.spawn(async move { _ = leader.context.engine.delete_records(&slot.partition, end).await });
        script.stage.step_for(100)
    });
    assert!(found.contains("and is uploaded only up to"), "{found}");
}

#[test]
fn a_sweep_that_forgets_the_backup_is_found() {
    let found = find(|script| {
        let (version, name) = (
            script.cluster.version(),
            objects::named(&script.cluster, KEPT)[0].name.clone(),
        );
        script.until("the metadata is backed up", |script| {
            objects::newest_backup(&script.cluster.bucket) >= Some(version)
        })?;
        script.stage.apply(0, topics::delete(TOPIC))?;
        script.stage.step()?;
        script.cluster.bucket.remove(name);
        script.stage.step()
    });
    assert!(found.contains("and the backup of version"), "{found}");
}
