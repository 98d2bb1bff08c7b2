use std::{cell::Cell, fs, process::Command, sync::atomic::Ordering};

use super::*;

const SIZES: JournalSizes = JournalSizes {
    shards: 2,
    bytes_per_shard: 4,
};
const JOURNALS: [&str; 2] = ["0000-0000.journal", "0001-0000.journal"];
const PLACES: [Option<&str>; 3] = [None, Some("a"), Some("b")];

/// A host with the data folder `data`, and the empty folders `a` and `b`.
struct Host(tempfile::TempDir);

impl Host {
    /// A broker has served with its journal in `place`.
    fn new(place: Option<&str>) -> Self {
        // The tests flush thousands of times.
        let host = Self(tempfile::tempdir_in("/dev/shm").expect("temporary folder"));
        for name in ["a", "b"] {
            fs::create_dir(host.at(name)).expect("made");
        }
        host.start("data", place).expect("new");
        fs::create_dir_all(host.at("data/journal")).expect("made");
        host.write("first");
        let (mut identity, _) = identity::open(&host.at("data"), None).expect("opens");
        identity.join("cluster", 0).expect("written");
        host
    }

    fn at(&self, path: &str) -> PathBuf {
        self.0.path().canonicalize().expect("there").join(path)
    }

    /// A start that is killed before its step number `steps`.
    fn start_for(&self, data: &str, place: Option<&str>, steps: usize) -> Result<Option<JournalDir>, JournalDirError> {
        let (identity, undo) = &mut identity::open(&self.at(data), None).expect("opens");
        identity.undo_is_due.store(false, Ordering::Release);
        let left = Cell::new(steps);
        let step = &|| {
            left.set(left.get().checked_sub(1).ok_or(JournalDirError::Moving)?);
            Ok(())
        };
        let compare = &|_: &Path, dir: &Path| match self.at("differs").exists() {
            true => Err(JournalDirError::OlderJournal { dir: dir.to_owned() }),
            false => Ok(()),
        };
        Start {
            identity,
            undo,
            step,
            compare,
        }
        .open(place.map(|place| self.at(place)).as_deref(), SIZES)
    }

    fn start(&self, data: &str, place: Option<&str>) -> Result<Option<JournalDir>, JournalDirError> {
        self.start_for(data, place, usize::MAX)
    }

    /// The error of a start, which `doctor` must foresee, and which must change no file.
    fn refusal(&self, data: &str, place: Option<&str>) -> JournalDirError {
        let list = || self.run("find . -name LOCK -o -type f -exec cksum {} + -o -print | sort");
        let before = list();
        let error = self.start(data, place).expect_err("refused");
        assert_eq!(list(), before, "{error}");
        let examined = examine(&self.at(data), place.map(|place| self.at(place)).as_deref(), SIZES);
        assert_eq!(examined.expect_err("foreseen").to_string(), error.to_string());
        error
    }

    fn run(&self, script: &str) -> String {
        let ran = Command::new("sh").args(["-ec", script]).current_dir(&self.0).output();
        let ran = ran.expect("there is a shell");
        assert!(ran.status.success(), "{ran:?}");
        String::from_utf8_lossy(&ran.stdout).into_owned()
    }

    fn write(&self, records: &str) {
        for name in JOURNALS {
            fs::write(self.at("data/journal").join(name), records).expect("written");
        }
    }

    /// The journal is in `place` alone, whole.
    fn assert_in(&self, place: Option<&str>, records: &str) {
        let journals = self.at("data/journal").canonicalize().expect("there");
        assert_eq!(journals, self.at(place.unwrap_or("data")).join("journal"));
        for name in JOURNALS {
            assert_eq!(fs::read_to_string(journals.join(name)).expect("there"), records);
        }
        let identity = fs::read_to_string(self.at("data/millrace.identity")).expect("there");
        assert_eq!(identity.contains("\nlayout = 3\n"), place.is_some(), "{identity}");
        assert!(!identity.contains("moved") && !self.at("data").join(COPY).exists());
        lock_for_reading(&self.at("data")).expect("can be read");
    }
}

#[test]
fn a_move_can_be_interrupted_at_any_step_and_then_repeated_or_given_up() {
    let mut interruptions = 0;
    for (from, to) in [(None, Some("a")), (Some("a"), None), (Some("a"), Some("b"))] {
        for (steps, then) in (0..).flat_map(|steps| [(steps, to), (steps, from)]) {
            let host = Host::new(from);
            if host.start_for("data", to, steps).is_ok() {
                host.assert_in(to, "first");
                let old = from.map(|from| fs::read_dir(host.at(from)).expect("there").count());
                assert_eq!(old.unwrap_or(0), 0, "the old folder is empty");
                break;
            }
            interruptions += 1;
            // The next start is killed too, at another step.
            drop(host.start_for("data", then, steps * 7 % 11));
            host.start("data", then).expect("starts");
            host.assert_in(then, "first");
            // No remains of the first attempt pass for the journal later.
            host.write("second");
            let last = if then == to { from } else { to };
            host.start("data", last).expect("starts");
            host.assert_in(last, "second");
        }
    }
    assert!(interruptions > 80, "{interruptions}");
}

#[test]
fn a_missing_journal_is_refused_whatever_the_setting_says() {
    let host = Host::new(Some("a"));
    for unmount in ["mv a disk; mkdir a", "rmdir a"] {
        host.run(unmount);
        for place in PLACES {
            let error = host.refusal("data", place);
            assert!(
                matches!(&error, JournalDirError::Missing { dir } if *dir == host.at("a")),
                "{error}"
            );
        }
        let read = lock_for_reading(&host.at("data"));
        assert!(matches!(read, Err(JournalDirError::Missing { .. })));
    }
    host.start("data", Some("disk")).expect("it is mounted elsewhere");
    host.assert_in(Some("disk"), "first");

    let host = Host::new(None);
    host.run("rm data/journal/*");
    assert!(matches!(
        host.refusal("data", Some("a")),
        JournalDirError::Missing { .. }
    ));
}

#[test]
fn consent_to_a_loss_counts_once_and_only_for_a_missing_journal() {
    let host = Host::new(Some("a"));
    host.run("touch data/journal-is-lost");
    host.start("data", Some("a")).expect("starts");
    host.assert_in(Some("a"), "first");
    host.run("rm -r a/*; mkdir data/checkpoint; touch data/checkpoint/0000000001-0001.checkpoint");
    assert!(matches!(
        host.refusal("data", Some("a")),
        JournalDirError::Missing { .. }
    ));
    host.run("touch data/journal-is-lost");
    host.start("data", Some("a")).expect("starts");
    host.assert_in(Some("a"), "");
    assert!(power_loss::has_dropped_write(&host.at("data"), false));
}

#[test]
fn a_new_disk_that_is_lost_during_a_move_can_be_given_up() {
    for from in [None, Some("a")] {
        let mut kept = Vec::new();
        for steps in 0.. {
            let host = Host::new(from);
            if host.start_for("data", Some("b"), steps).is_ok() {
                break;
            }
            if identity::stored(&host.at("data"))
                .expect("there")
                .journal
                .moved_from
                .is_none()
            {
                continue;
            }
            host.run("rm -r b; mkdir data/checkpoint; touch data/checkpoint/0000000001-0001.checkpoint");
            assert!(matches!(host.start("data", from), Err(JournalDirError::Missing { .. })));
            let has_old = files::is_real_folder(&host.at(from.unwrap_or("data")).join("journal"));
            host.run("touch data/journal-is-lost");
            host.start("data", from).expect("starts");
            host.assert_in(from, if has_old { "first" } else { "" });
            kept.push(has_old);
        }
        assert!(kept.contains(&true) && kept.contains(&false), "{kept:?}");
    }
}

#[test]
fn the_folders_of_others_are_refused() {
    let host = Host::new(Some("a"));
    host.start("other", Some("b")).expect("new");
    assert!(matches!(
        host.refusal("data", Some("b")),
        JournalDirError::Foreign { .. }
    ));
    host.start("third", None).expect("new");
    assert!(matches!(
        host.refusal("third", Some("a")),
        JournalDirError::Foreign { .. }
    ));
    host.run("mkdir c data/d; touch c/notes.txt");
    for place in ["c", "c/notes.txt", "data", "data/d"] {
        assert!(matches!(
            host.refusal("data", Some(place)),
            JournalDirError::Unfit { .. }
        ));
    }
    assert!(matches!(
        host.refusal("data", Some("e")),
        JournalDirError::NoFolder { .. }
    ));
    let _running = host.start("data", Some("a")).expect("its own");
    assert!(matches!(
        host.start("third", Some("a")),
        Err(JournalDirError::Locked { .. })
    ));
}

#[test]
fn a_copy_of_the_data_folder_needs_a_copy_of_the_journal() {
    let host = Host::new(Some("a"));
    host.run("cp -a data copy; cp -a a a2; cp -rL data resolved");
    for place in PLACES {
        assert!(matches!(host.refusal("copy", place), JournalDirError::Shared { .. }));
    }
    assert!(matches!(
        host.refusal("resolved", Some("a2")),
        JournalDirError::NoLink { .. }
    ));
    host.start("copy", Some("a2")).expect("a whole copy");
    host.start("copy", None).expect("moved back");
    host.run("mv data moved");
    host.start("moved", Some("a")).expect("the data folder has only moved");
    host.run("mv moved data");
    host.assert_in(Some("a"), "first");
}

#[test]
fn an_old_copy_of_either_folder_is_refused() {
    let host = Host::new(Some("a"));
    let running = host.start("data", Some("a")).expect("starts").expect("apart");
    host.run("cp -a a old-a; cp -a data old-data");
    // The copies are from the run that ends here.
    drop(running.watch().expect("a thread"));
    host.run("mv a new-a; mv old-a a");
    for place in PLACES {
        assert!(matches!(
            host.refusal("data", place),
            JournalDirError::OlderJournal { .. }
        ));
    }
    let read = lock_for_reading(&host.at("data"));
    assert!(matches!(read, Err(JournalDirError::OlderJournal { .. })));
    host.run("mv a old-a; mv new-a a; rm -r data; mv old-data data");
    for place in PLACES {
        assert!(matches!(host.refusal("data", place), JournalDirError::OlderData { .. }));
    }
    host.run("rm -r a; mv old-a a");
    host.start("data", Some("a")).expect("both are from one backup");
}

#[test]
fn contents_from_different_times_are_refused_before_a_stamp_or_a_move() {
    let host = Host::new(Some("a"));
    host.run("touch differs");
    let stamps = || host.run("cat a/millrace.stamp data/millrace.stamp");
    let before = stamps();
    for place in PLACES {
        let started = host.start("data", place);
        assert!(matches!(started, Err(JournalDirError::OlderJournal { .. })));
    }
    assert_eq!(stamps(), before);
    host.run("touch data/journal-is-lost");
    host.start("data", Some("a")).expect("the loss is accepted");
    host.assert_in(Some("a"), "first");
    assert!(power_loss::has_dropped_write(&host.at("data"), false));
}

#[test]
fn a_data_folder_from_before_the_move_does_not_overwrite_the_journal() {
    let host = Host::new(None);
    host.run("cp -a data old");
    host.start("data", Some("a")).expect("moved");
    assert!(matches!(host.refusal("old", Some("a")), JournalDirError::Unfit { .. }));
}

#[test]
fn a_first_start_that_fails_leaves_the_journal_folder_empty() {
    let host = Host::new(None);
    let (mut identity, mut undo) = identity::open(&host.at("new"), None).expect("new");
    drop(open(&mut identity, &mut undo, Some(&host.at("a")), SIZES, &|_, _| Ok(())).expect("opens"));
    drop((identity, undo));
    assert_eq!(host.run("ls . a"), ".:\na\nb\ndata\n\na:\n");
}

#[test]
fn a_move_does_not_go_into_the_folder_that_it_will_remove() {
    let host = Host::new(Some("a"));
    host.run("mkdir a/journal/inner");
    let error = host.refusal("data", Some("a/journal/inner"));
    assert!(matches!(error, JournalDirError::Unfit { .. }), "{error}");
}

#[test]
fn a_copy_with_the_same_stamp_does_not_replace_the_journal() {
    let host = Host::new(Some("a"));
    host.run("cp -a a copy");
    host.write("second");
    let error = host.refusal("data", Some("copy"));
    assert!(matches!(error, JournalDirError::Unfit { .. }), "{error}");
    host.start("data", Some("a")).expect("starts");
    host.assert_in(Some("a"), "second");
}

#[test]
fn consent_to_a_loss_ends_with_a_start_that_fails() {
    let host = Host::new(Some("a"));
    host.run("rm -r a; touch data/journal-is-lost");
    let started = host.start("data", Some("a"));
    assert!(matches!(started, Err(JournalDirError::NoFolder { .. })));
    host.run("mkdir a");
    assert!(matches!(
        host.refusal("data", Some("a")),
        JournalDirError::Missing { .. }
    ));
}

#[test]
fn old_files_that_cannot_be_removed_do_not_stop_a_move() {
    let host = Host::new(Some("a"));
    host.run("mkdir a/journal/notes; touch a/journal/notes/kept");
    host.start("data", Some("b")).expect("moved");
    host.assert_in(Some("b"), "first");
    host.run("test -e a/journal/notes/kept; cp -rL data backup");
    assert!(matches!(lock_for_reading(&host.at("backup")), Ok(None)));
}
