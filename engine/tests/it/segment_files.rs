//! Segment files on a real disk: appended to, rolled, written back, read and transferred between
//! shards while retention and deletion remove them. None of that counts as a failure of the disk,
//! and no file is left over.

use std::{
    cell::{Cell, RefCell},
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant},
};

use crate::common::LOG;
use millrace_engine::{
    AppendError, LeaderEpoch, Offset, PartitionKey, ReadError, ShardId, StorageError,
    device::Device,
    disk::linux::LinuxHost,
    host::{Host, HostFile, OpenMode},
    kafka_batch::{self, NewRecord},
    log::LogState,
    segment::partition_dir,
    shard::{Sender, Shard, ShardConfig},
};
use uuid::Uuid;

const PARTITIONS: u32 = 4;
/// Bytes of a record; three fill a segment.
const VALUE: usize = 12_000;
const RUN: Duration = Duration::from_secs(3);

type Engine = Shard<LinuxHost>;

fn kept() -> PartitionKey {
    crate::common::key(0)
}

fn key(partition: u32) -> PartitionKey {
    PartitionKey { partition, ..kept() }
}

/// A folder on the disk that the build is on: direct I/O is what is tested.
fn folder(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("made");
    dir
}

/// Runs `work` on each driver, with a new folder.
fn run<F: Future<Output = ()> + 'static>(name: &str, work: fn(LinuxHost, PathBuf) -> F) {
    for driver in crate::io_drivers::allowed() {
        let dir = folder(name);
        let inside = dir.clone();
        let main = async move { work(LinuxHost::new(&inside).expect("the folder is there"), inside).await };
        millrace_runtime::Builder::default()
            .run_on(driver, main)
            .expect("an executor");
        std::fs::remove_dir_all(dir).expect("removed");
    }
}

async fn open(host: &LinuxHost, dir: &Path, shard: u32) -> Engine {
    let config = ShardConfig {
        dir: dir.to_owned(),
        shard: ShardId(shard),
        journal_slot_bytes: 1 << 20,
        queue_bytes: 1 << 20,
        recent_bytes: 512 << 10,
        open_files: 8,
        sync_all_min: 3,
        ..crate::common::config(shard, 1)
    };
    let engine = Shard::open(host.clone(), config, Device::default())
        .await
        .expect("opens");
    let commits = engine.clone();
    host.spawn(async move { commits.run_commits().await });
    engine
}

/// Appends a record; `None` if the partition is not on this shard.
async fn append(engine: &Engine, key: PartitionKey, n: i64) -> Option<Offset> {
    let mut value = vec![key.partition as u8; VALUE];
    value[..8].copy_from_slice(&n.to_be_bytes());
    let record = NewRecord {
        value: Some(value.into()),
        ..NewRecord::default()
    };
    let bytes = kafka_batch::build(&[record], (-1, -1, -1));
    let permit = engine.admit(bytes.len()).await;
    let partition = engine.partition(&key)?;
    let batches = kafka_batch::split(bytes).expect("built");
    let appended = match engine.append(Sender::default(), key, LeaderEpoch(1), batches, permit) {
        Ok(appended) => appended,
        Err(AppendError::UnknownPartition(_))
        | Err(AppendError::Storage(StorageError::InTransfer | StorageError::Removed)) => return None,
        Err(error) => panic!("{key}: {error}"),
    };
    match partition.wait_high_watermark(appended.end_offset).await {
        Ok(()) => Some(appended.base_offset),
        Err(StorageError::Removed) => None,
        Err(error) => panic!("{key}: {error}"),
    }
}

async fn transfer(from: &Engine, to: &Engine, key: PartitionKey) {
    let partition = from.partition(&key).expect("it is there");
    from.hold(&partition).expect("sound");
    let state = from.persist(&partition).await.expect("settled");
    to.adopt(state, partition.config()).await.expect("adopted");
    from.release(&key).await.expect("let go");
    to.resume(&to.partition(&key).expect("adopted"));
}

/// Paths of all files and empty folders below a folder.
fn leaves(dir: &Path) -> Vec<PathBuf> {
    let entries: Vec<_> = match std::fs::read_dir(dir) {
        Ok(entries) => entries.map(|e| e.expect("an entry").path()).collect(),
        // The file reaper has removed the folder since its parent was listed.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => panic!("{}: {error}", dir.display()),
    };
    let mut out = Vec::new();
    for path in entries {
        let below = if path.is_dir() { leaves(&path) } else { Vec::new() };
        if below.is_empty() {
            out.push(path);
        } else {
            out.extend(below);
        }
    }
    out
}

/// Waits until a folder has no [`leaves`] but the wanted ones.
async fn wait_for_leaves(dir: &Path, wanted: &[PathBuf]) {
    // The file reaper deletes one file at a time, and may have thousands left on a busy disk.
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let stray: Vec<PathBuf> = leaves(dir).into_iter().filter(|p| !wanted.contains(p)).collect();
        if stray.is_empty() {
            return;
        }
        assert!(Instant::now() < deadline, "left-over files: {stray:?}");
        millrace_runtime::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn segments_are_removed_while_they_are_written_read_and_transferred() {
    run("lives", |host, dir| async move {
        let shards = Rc::new([open(&host, &dir, 0).await, open(&host, &dir, 1).await]);
        let homes: Rc<RefCell<Vec<usize>>> = Rc::new(RefCell::new((0..PARTITIONS as usize).map(|p| p % 2).collect()));
        for p in 0..PARTITIONS {
            shards[p as usize % 2].add_partition(LogState::new(key(p)), LOG);
        }
        let (appended, refused, moved) = (Rc::new(Cell::new(0)), Rc::new(Cell::new(0)), Rc::new(Cell::new(0)));
        let began = Instant::now();
        let (a, m) = (Rc::clone(&appended), Rc::clone(&moved));
        // On a busy disk it takes longer until enough has happened.
        let goes_on = Rc::new(move || {
            let is_enough = a.get() > 100 && m.get() > 5;
            began.elapsed() < if is_enough { RUN } else { 20 * RUN }
        });
        let mut tasks = Vec::new();
        for p in 0..PARTITIONS {
            let home = {
                let (shards, homes) = (Rc::clone(&shards), Rc::clone(&homes));
                move || shards[homes.borrow()[p as usize]].clone()
            };
            let (at, count) = (home.clone(), Rc::clone(&appended));
            let more = Rc::clone(&goes_on);
            tasks.push(millrace_runtime::spawn(async move {
                let mut next = 0;
                while more() {
                    match append(&at(), key(p), next).await {
                        Some(offset) => {
                            assert_eq!(offset, Offset(next), "partition {p}");
                            next += 1;
                            count.set(count.get() + 1);
                        }
                        None => millrace_runtime::sleep(Duration::from_millis(1)).await,
                    }
                }
            }));
            let at = home.clone();
            let more = Rc::clone(&goes_on);
            tasks.push(millrace_runtime::spawn(async move {
                while more() {
                    if let Some(partition) = at().partition(&key(p)) {
                        let to = partition.status().high_watermark;
                        match at().delete_records(&partition, to).await {
                            Ok(_) | Err(StorageError::InTransfer | StorageError::Removed) => {}
                            Err(error) => panic!("partition {p}: {error}"),
                        }
                    }
                    millrace_runtime::sleep(Duration::from_millis(2)).await;
                }
            }));
            let (at, count) = (home.clone(), Rc::clone(&refused));
            let more = Rc::clone(&goes_on);
            tasks.push(millrace_runtime::spawn(async move {
                let mut next = Offset(0);
                while more() {
                    match at().read(key(p), next, VALUE, true).await {
                        Ok(records) if records.next_offset > next => {
                            assert!(records.bytes.windows(8).any(|w| w == next.0.to_be_bytes()));
                            next = records.next_offset;
                        }
                        Ok(_) => millrace_runtime::sleep(Duration::from_millis(1)).await,
                        Err(ReadError::OffsetOutOfRange { log_start, .. }) => {
                            count.set(count.get() + 1);
                            next = log_start;
                        }
                        Err(ReadError::UnknownPartition(_)) => millrace_runtime::sleep(Duration::from_millis(1)).await,
                        Err(error) => panic!("partition {p}: {error}"),
                    }
                }
            }));
        }
        for n in 0..shards.len() {
            let shard = shards[n].clone();
            let more = Rc::clone(&goes_on);
            tasks.push(millrace_runtime::spawn(async move {
                while more() {
                    shard.flush_all().await.expect("the disk is sound");
                    millrace_runtime::yield_now().await;
                }
            }));
        }
        let (s, h, count) = (Rc::clone(&shards), Rc::clone(&homes), Rc::clone(&moved));
        let more = Rc::clone(&goes_on);
        tasks.push(millrace_runtime::spawn(async move {
            while more() {
                let from = h.borrow()[0];
                transfer(&s[from], &s[1 - from], key(0)).await;
                h.borrow_mut()[0] = 1 - from;
                count.set(count.get() + 1);
                millrace_runtime::sleep(Duration::from_millis(20)).await;
            }
        }));
        // Topics that are created, written to and deleted.
        for topic in 0..3 {
            let (shard, host) = (shards[topic % 2].clone(), host.clone());
            let more = Rc::clone(&goes_on);
            tasks.push(millrace_runtime::spawn(async move {
                let mut n = 0;
                while more() {
                    let key = PartitionKey {
                        topic: Uuid::from_u128(1_000 + 1_000_000 * topic as u128 + n),
                        partition: 0,
                    };
                    n += 1;
                    shard.add_partition(LogState::new(key), LOG);
                    for record in 0..4 {
                        append(&shard, key, record).await.expect("it is there");
                    }
                    if n % 3 == 0 {
                        host.sleep(Duration::from_micros(n as u64 % 1_000)).await;
                    }
                    shard.remove_partition(&key, n % 4 == 0);
                }
            }));
        }
        for task in tasks {
            task.await;
        }
        assert!(
            appended.get() > 100 && moved.get() > 5,
            "{} appended, {} moved",
            appended.get(),
            moved.get()
        );
        for (p, home) in homes.borrow().iter().enumerate() {
            let partition = shards[*home].partition(&key(p as u32)).expect("there");
            partition.check_healthy().expect("nothing took it offline");
        }
        // A partition without records keeps its folder, which may be empty.
        let emptied = shards[1].partition(&key(1)).expect("there");
        shards[1].flush_all().await.expect("sound");
        let deleted = shards[1]
            .delete_records(&emptied, emptied.status().high_watermark)
            .await;
        deleted.expect("deleted");
        for shard in shards.iter() {
            assert_eq!(shard.offline_cause(), None);
            shard.flush_all().await.expect("sound");
        }
        let logs = dir.join("logs");
        let mut wanted = Vec::new();
        for (p, home) in homes.borrow().iter().enumerate() {
            let key = key(p as u32);
            let partition = shards[*home].partition(&key).expect("there");
            let dir = partition_dir(&logs, &key);
            let bases: Vec<Offset> = partition.with_state(|s| s.segments().iter().map(|s| s.base).collect());
            for base in bases {
                wanted.extend(["segment", "index"].map(|kind| dir.join(format!("{base:020}.{kind}"))));
            }
            if partition.with_state(|s| s.log_start() == s.log_end()) {
                wanted.push(dir);
            }
        }
        // Folders are renamed in the background, and a topic's folder goes after its last partition.
        wait_for_leaves(&logs, &wanted).await;
        wait_for_leaves(&dir.join("removed"), &[]).await;
        for shard in shards.iter() {
            shard.close().await.expect("closes");
        }
    });
}

#[test]
fn a_removal_that_fails_blocks_no_other() {
    run("blocked", |host, dir| async move {
        let shard = open(&host, &dir, 0).await;
        let [blocked, other] = [1, 2].map(|topic| PartitionKey {
            topic: Uuid::from_u128(topic),
            partition: 0,
        });
        let (logs, removed) = (dir.join("logs"), dir.join("removed"));
        // The rename of the first folder fails, because its topic's folder is a file. The second
        // folder begins with an entry that the file reaper cannot delete.
        let topic_file = partition_dir(&logs, &blocked).parent().expect("a topic").to_owned();
        std::fs::create_dir_all(partition_dir(&logs, &other).join("a")).expect("made");
        std::fs::write(partition_dir(&logs, &other).join("b"), b"x").expect("written");
        std::fs::write(&topic_file, b"x").expect("written");
        shard.purge(blocked);
        shard.purge(other);
        wait_for_leaves(
            &logs,
            &[topic_file.clone(), logs.join(other.topic.simple().to_string())],
        )
        .await;
        shard.wait_purged(&other).await.expect("purged");
        let name = host.list(&removed).expect("listed").remove(0);
        wait_for_leaves(&removed, &[removed.join(name).join("a")]).await;
        assert!(shard.is_purging(&blocked) && shard.stalled_removals() > 0);

        std::fs::remove_file(topic_file).expect("removed");
        shard.wait_purged(&blocked).await.expect("purged");
        shard.close().await.expect("closes");
    });
}

#[test]
fn a_file_that_is_renamed_while_it_is_opened_is_open() {
    run("names", |host, dir| async move {
        let (path, other) = (dir.join("here"), dir.join("there"));
        for _ in 0..300 {
            std::fs::write(&path, b"x").expect("written");
            let stop = Rc::new(Cell::new(false));
            let (h, p, s) = (host.clone(), path.clone(), Rc::clone(&stop));
            let opening = millrace_runtime::spawn(async move {
                let file = h.open(&p, OpenMode::Existing).await;
                s.set(true);
                file
            });
            // At any time during the opening.
            let (from, to) = (path.clone(), other.clone());
            host.spawn_blocking(move || {
                std::thread::sleep(Duration::from_micros(30));
                std::fs::rename(&from, &to).and_then(|()| std::fs::remove_file(&to))
            })
            .await
            .expect("removed");
            match opening.await {
                Ok(file) => assert_eq!(file.size().await.expect("known"), 1),
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::NotFound),
            }
        }
    });
}
