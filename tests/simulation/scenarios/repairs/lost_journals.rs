//! A journal file with the only copy of records is emptied or deleted after a crash.

use std::path::Path;

use millrace_engine::{disk::sim::SimHost, format::layout, host::Host};

use super::{
    Scene, plan, start,
    topic::{Topic, files_with},
};
use crate::plan::DATA;

const SOLE: Topic = Topic::new(0, "sole", &[0]);

fn empty(host: &SimHost, path: &Path) {
    host.lose_file(path);
    let created = host.run(host.write_unflushed(path, Vec::new()));
    created.expect("the write ends").expect("the disk works");
}

#[test]
fn a_broker_starts_without_the_records_of_a_journal_file_only_when_its_tally_is_deleted() {
    let zero = |host: &SimHost, path: &Path| host.zero_bytes(path, 0..usize::MAX);
    for harm in [empty, zero] {
        let scene = &mut Scene::new(plan(1, &[SOLE]).with_nodes(1));
        SOLE.write(scene, 0..2);
        scene.kill(0);
        let folder = layout::journal_dir(Path::new(DATA));
        let [file] = &files_with(scene.host(0), &folder, "journal", SOLE.label(1).as_bytes())[..] else {
            panic!("one journal file has the record");
        };
        harm(scene.host(0), file);
        scene.start(0);
        let refusal = scene.step_for(1_000).expect_err("the folder is refused");
        let (_, tally) = refusal
            .split_once("to start without those records, delete ")
            .expect(&refusal);
        let (tally, _) = tally.split_once(';').expect("the state follows");
        assert!(refusal.contains(&*file.to_string_lossy()), "{refusal}");

        scene.cluster.forget_violation();
        scene.host(0).lose_file(Path::new(tally));
        start(scene, &[0]);
    }
}
