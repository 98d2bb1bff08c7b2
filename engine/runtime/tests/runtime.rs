//! Tasks, timers, files and sockets of an executor, on each driver.

#[path = "support/drivers.rs"]
mod drivers;

use std::{
    cell::{Cell, RefCell},
    io::{self, Read, Write},
    net::{Ipv4Addr, TcpListener, TcpStream as StdStream},
    os::{fd::AsFd, unix::net::UnixStream},
    path::PathBuf,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use futures_lite::{AsyncReadExt, AsyncWriteExt, future};
use millrace_runtime::{
    AlignedBuffer, Builder, IoDriver, SpinWait, fs::File, net, sleep, spawn, spawn_background, yield_now,
};
use proptest::prelude::*;

const BLOCK: usize = 4096;

/// Runs a future on an executor of each kind.
fn on_each<T: 'static, F: Future<Output = T> + 'static>(main: impl Fn() -> F) -> Vec<T> {
    let run = |driver| Builder::default().run_on(driver, main()).expect("an executor");
    drivers::allowed().into_iter().map(run).collect()
}

/// A new folder on the disk of the build.
fn folder(name: &str) -> PathBuf {
    let dir = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).expect("made");
    dir
}

/// Files below `dir` that this process has open.
fn open_files(dir: &PathBuf) -> usize {
    let open = std::fs::read_dir("/proc/self/fd").expect("Linux");
    open.filter(|fd| {
        fd.as_ref()
            .is_ok_and(|fd| std::fs::read_link(fd.path()).is_ok_and(|to| to.starts_with(dir)))
    })
    .count()
}

#[test]
fn a_watch_wakes_its_task_for_its_condition_and_before_the_executor_sleeps() {
    /// Whether the executor took the watch, and the looks at its condition until the task was woken.
    fn watch(driver: IoDriver, spin: Duration, holds_at_look: usize, is_busy: bool) -> (bool, usize) {
        let settings = Builder {
            spin,
            ..Builder::default()
        };
        let main = async move {
            let _busy = is_busy.then(|| {
                spawn(async {
                    loop {
                        yield_now().await;
                    }
                })
            });
            let looks = Rc::new(Cell::new(0));
            let counted = Rc::clone(&looks);
            let mut watch = SpinWait::new(move || counted.replace(counted.get() + 1) + 1 >= holds_at_look);
            let is_taken = future::poll_fn(|cx| Poll::Ready(watch.register(cx))).await;
            let mut waits = is_taken;
            future::poll_fn(|_| {
                if std::mem::take(&mut waits) {
                    Poll::Pending
                } else {
                    Poll::Ready(())
                }
            })
            .await;
            (is_taken, looks.get())
        };
        settings.run_on(driver, main).expect("an executor")
    }
    let (long, short) = (Duration::from_secs(600), Duration::from_micros(100));
    for driver in drivers::allowed() {
        if driver == IoDriver::Glommio {
            assert_eq!(watch(driver, long, 1, false), (false, 0));
            continue;
        }
        for is_busy in [false, true] {
            assert_eq!(watch(driver, long, 2, is_busy), (true, 2));
            // The condition never holds: the task is woken to find another way.
            assert!(watch(driver, short, usize::MAX, is_busy).0);
        }
        assert_eq!(watch(driver, Duration::ZERO, 1, false), (false, 0));
    }
}

#[test]
fn a_busy_task_that_yields_holds_up_neither_timers_nor_sockets() {
    on_each(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("bound");
        let client = std::thread::spawn(move || {
            let mut stream = StdStream::connect(address).expect("it listens");
            let began = Instant::now();
            for _ in 0..20 {
                stream.write_all(b"?").expect("sent");
                stream.read_exact(&mut [0]).expect("answered");
            }
            began.elapsed()
        });
        spawn(async {
            loop {
                let until = Instant::now() + Duration::from_millis(1);
                while Instant::now() < until {}
                yield_now().await;
            }
        })
        .detach();
        let mut stream = net::TcpListener::from(listener).accept().await.expect("a client");
        while let Ok(1) = stream.read(&mut [0]).await {
            sleep(Duration::from_micros(100)).await;
            stream.write_all(b"!").await.expect("sent");
        }
        let took = client.join().expect("it ends");
        assert!(took < Duration::from_secs(2), "20 answers took {took:?}");
    });
}

#[test]
fn an_urgent_task_passes_a_long_queue_and_starves_nobody() {
    const QUEUED: usize = 1_000;
    on_each(|| async move {
        let finished = Rc::new(Cell::new(0));
        for _ in 0..QUEUED {
            let finished = Rc::clone(&finished);
            let work = async move {
                std::thread::sleep(Duration::from_micros(50));
                finished.update(|count| count + 1);
            };
            spawn(work).detach();
        }
        let urgent = async move {
            assert!(finished.get() <= 16, "it has waited for {} tasks", finished.get());
            let seen = Rc::clone(&finished);
            let child = spawn(async move { seen.get() });
            for _ in 0..QUEUED {
                yield_now().await;
            }
            assert_eq!(finished.get(), QUEUED);
            assert_eq!(child.await, QUEUED, "urgency is not inherited");
        };
        millrace_runtime::spawn_urgent(urgent).await;
    });
}

#[test]
fn background_tasks_get_a_small_part_of_a_busy_thread() {
    // A task can time only turns that are much longer than a switch. The executor's unit test has shorter ones.
    let turn = Duration::from_micros(50);
    let shares = on_each(|| async move {
        let used: [Rc<Cell<Duration>>; 2] = Default::default();
        let work = |used: &Rc<Cell<Duration>>| {
            let used = Rc::clone(used);
            async move {
                loop {
                    let began = Instant::now();
                    while began.elapsed() < turn {}
                    used.set(used.get() + began.elapsed());
                    yield_now().await;
                }
            }
        };
        spawn(work(&used[0])).detach();
        spawn_background(work(&used[1])).detach();
        let mut shares = Vec::new();
        for _ in 0..7 {
            sleep(Duration::from_millis(100)).await;
            let [normal, background] = used.each_ref().map(|time| time.take().as_secs_f64());
            shares.push(background / (normal + background));
        }
        // Other programs take their time from some of these parts.
        shares.sort_by(f64::total_cmp);
        shares[3]
    });
    for share in shares {
        assert!((0.1..0.25).contains(&share), "{share}");
    }
}

#[test]
fn a_wake_from_another_thread_is_never_lost() {
    const ROUNDS: usize = 20_000;
    for driver in drivers::allowed() {
        let (to_a, at_a) = flume::bounded::<usize>(1);
        let (to_b, at_b) = flume::bounded::<usize>(1);
        let start = |name: &str, mine: flume::Receiver<usize>, other: flume::Sender<usize>| {
            let settings = Builder {
                name: name.into(),
                ..Builder::default()
            };
            let main = move || async move {
                while let Ok(n) = mine.recv_async().await {
                    if n >= ROUNDS || other.send_async(n + 1).await.is_err() {
                        break;
                    }
                }
            };
            settings.spawn_on(driver, main).expect("a thread")
        };
        let threads = [start("a", at_a, to_b), start("b", at_b, to_a.clone())];
        let began = Instant::now();
        to_a.send(0).expect("it listens");
        drop(to_a);
        for thread in threads {
            thread.join().expect("no panic").expect("an executor");
        }
        // On a ring a lost wake lasts for ever, on glommio 100 ms.
        assert!(began.elapsed() < Duration::from_secs(20), "{:?}", began.elapsed());
    }
}

#[test]
fn a_dropped_connection_is_closed_while_something_waits_to_read_it() {
    on_each(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let mut client = StdStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        let mut stream = net::TcpListener::from(listener).accept().await.expect("a client");
        let reading = spawn(async move { stream.read(&mut [0]).await });
        sleep(Duration::from_millis(10)).await;
        drop(reading);
        let closed = millrace_runtime::spawn_blocking(move || {
            client.set_read_timeout(Some(Duration::from_secs(5))).expect("a socket");
            client.read(&mut [0])
        });
        assert_eq!(closed.await.expect("not too late"), 0);
    });
}

#[test]
fn bytes_come_whole_through_sockets_that_are_full() {
    on_each(|| async {
        let sent: Vec<u8> = (0..3_000_000_u32).map(|n| (n.wrapping_mul(n) >> 7) as u8).collect();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("bound");
        let listener = net::TcpListener::from(listener);
        let expected = sent.clone();
        let receiving = spawn(async move {
            let mut stream = listener.accept().await.expect("a client");
            let (mut got, mut buffer) = (Vec::new(), vec![0; 70_000]);
            loop {
                // Of all lengths, some of them slowly.
                let len = 1 + got.len() % buffer.len();
                match stream.read(&mut buffer[..len]).await.expect("no error") {
                    0 => break,
                    read => got.extend_from_slice(&buffer[..read]),
                }
                if got.len() % 5 == 0 {
                    yield_now().await;
                }
            }
            assert!(got == expected, "{} bytes of {}", got.len(), expected.len());
        });
        let mut stream = net::TcpStream::connect(address).await.expect("it listens");
        stream.write_all(&sent).await.expect("sent");
        drop(stream);
        receiving.await;
    });
}

#[test]
fn a_write_to_a_half_closed_connection_sleeps_until_there_is_room() {
    const SENT: usize = 1 << 20;
    on_each(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let mut client = StdStream::connect(listener.local_addr().expect("bound")).expect("it listens");
        client.shutdown(std::net::Shutdown::Write).expect("open");
        let mut stream = net::TcpListener::from(listener).accept().await.expect("a client");
        rustix::net::sockopt::set_socket_send_buffer_size(&stream, 64 << 10).expect("open");
        assert_eq!(stream.read(&mut [0]).await.expect("the end"), 0);
        let polls = Rc::new(Cell::new(0));
        let counted = Rc::clone(&polls);
        let writing = spawn(async move {
            let bytes = vec![7; SENT];
            let mut write = stream.write_all(&bytes);
            let counting = future::poll_fn(|cx| {
                counted.set(counted.get() + 1);
                std::pin::Pin::new(&mut write).poll(cx)
            });
            counting.await.expect("sent");
        });
        sleep(Duration::from_millis(500)).await;
        assert!((1..100).contains(&polls.get()), "woken {} times", polls.get());
        let reading = std::thread::spawn(move || client.read_to_end(&mut Vec::new()).expect("received"));
        writing.await;
        assert_eq!(reading.join().expect("it ends"), SENT);
    });
}

async fn readable(socket: &UnixStream) {
    let mut readiness = net::Readiness::default();
    future::poll_fn(|cx| readiness.poll_readable(socket.as_fd(), cx))
        .await
        .expect("no error");
}

#[test]
fn the_waits_for_one_socket_end_apart() {
    on_each(|| async {
        let (socket, mut peer) = UnixStream::pair().expect("sockets");
        let mut readers = [(); 3].map(|()| Box::pin(readable(&socket)));
        for reader in &mut readers {
            assert!(future::poll_once(reader).await.is_none());
        }
        let mut writer = net::Readiness::default();
        future::poll_fn(|cx| writer.poll_writable(socket.as_fd(), cx))
            .await
            .expect("it has room");
        let [mut first, cancelled, last] = readers;
        drop(cancelled);
        assert!(future::poll_once(&mut first).await.is_none());
        peer.write_all(b"!").expect("sent");
        future::zip(first, last).await;
    });
}

#[test]
fn an_event_of_a_closed_descriptor_does_not_reach_its_successor() {
    on_each(|| async {
        let (old, mut old_peer) = UnixStream::pair().expect("sockets");
        let (new, mut new_peer) = UnixStream::pair().expect("sockets");
        // The kernel keeps a registration for as long as any duplicate is open.
        let duplicate = old.try_clone().expect("a descriptor");
        assert!(future::poll_once(readable(&duplicate)).await.is_none());
        let mut reused = duplicate.into();
        rustix::io::dup2(&new, &mut reused).expect("both are open");
        let reading = spawn(async move { readable(&reused.into()).await });
        yield_now().await;
        old_peer.write_all(b"!").expect("sent");
        sleep(Duration::from_millis(20)).await;
        assert!(!reading.is_finished());
        new_peer.write_all(b"!").expect("sent");
        reading.await;
    });
}

#[test]
fn an_urgent_file_is_written_while_calls_on_other_files_hang() {
    let dir = folder("urgent");
    let fifo = dir.join("fifo");
    let journal = dir.join("journal");
    rustix::fs::mkfifoat(rustix::fs::CWD, &fifo, 0o600.into()).expect("made");
    let main = async move {
        let mut file = File::open(&journal, libc::O_RDWR | libc::O_CREAT, 0o600)
            .await
            .expect("opened");
        file.set_urgent();
        // Opening a FIFO blocks until it has a writer.
        let mut hanging = Vec::from_iter((0..50).map(|_| Box::pin(File::open(&fifo, libc::O_RDONLY, 0))));
        for open in &mut hanging {
            assert!(future::poll_once(open).await.is_none());
        }
        let late = async {
            sleep(Duration::from_secs(60)).await;
            Err(io::ErrorKind::TimedOut.into())
        };
        let written = future::or(file.write_at(AlignedBuffer::new(BLOCK), 0, true), late).await;
        assert_eq!(written.expect("written"), BLOCK);
        let _writer = std::fs::File::create(&fifo).expect("it has readers");
        for open in hanging {
            open.await.expect("opened");
        }
    };
    Builder::default().run_on(IoDriver::Epoll, main).expect("an executor");
    std::fs::remove_dir_all(dir).expect("removed");
}

#[test]
fn a_connection_that_is_refused_is_an_error() {
    on_each(|| async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let address = listener.local_addr().expect("bound");
        drop(listener);
        let refused = net::TcpStream::connect(address).await.map(drop);
        assert_eq!(refused.map_err(|e| e.kind()), Err(io::ErrorKind::ConnectionRefused));
    });
}

#[test]
fn tasks_are_dropped_with_their_executor() {
    struct Counted(Arc<AtomicUsize>);
    impl Drop for Counted {
        fn drop(&mut self) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    let dropped = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&dropped);
    let runs = on_each(move || {
        let counted = Arc::clone(&counted);
        async move {
            let guard = || Counted(Arc::clone(&counted));
            let [sleeps, waits, ready] = [guard(), guard(), guard()];
            spawn(async move {
                sleep(Duration::from_secs(1_000)).await;
                drop(sleeps);
            })
            .detach();
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
            spawn(async move {
                let _ = net::TcpListener::from(listener).accept().await;
                drop(waits);
            })
            .detach();
            yield_now().await;
            spawn(async move { drop(ready) }).detach();
        }
    });
    assert_eq!(dropped.load(Ordering::Relaxed), 3 * runs.len());
}

/// What a task does with a file of many blocks.
#[derive(Clone, Debug)]
enum FileAction {
    Write {
        block: usize,
        blocks: usize,
        byte: u8,
        is_durable: bool,
    },
    Read {
        block: usize,
        blocks: usize,
    },
    /// Reads, and gives up after so many µs.
    GiveUp {
        block: usize,
        blocks: usize,
        after: u64,
    },
    Flush,
}

const BLOCKS: usize = 64;

fn step() -> impl Strategy<Value = FileAction> {
    let place = || (0..BLOCKS, 1..8_usize);
    prop_oneof![
        (place(), any::<u8>(), any::<bool>()).prop_map(|((block, blocks), byte, is_durable)| FileAction::Write {
            block,
            blocks,
            byte,
            is_durable
        }),
        place().prop_map(|(block, blocks)| FileAction::Read { block, blocks }),
        (place(), 0..200_u64).prop_map(|((block, blocks), after)| FileAction::GiveUp { block, blocks, after }),
        Just(FileAction::Flush),
    ]
}

async fn read(file: &File, block: usize, blocks: usize) -> BytesMut {
    let memory = BytesMut::with_capacity((blocks + 1) * BLOCK);
    let position = (block * BLOCK) as u64;
    file.read_at(memory, position, blocks * BLOCK).await.expect("read")
}

async fn take(file: &File, model: &RefCell<Vec<u8>>, step: FileAction) {
    match step {
        FileAction::Write {
            block,
            blocks,
            byte,
            is_durable,
        } => {
            let mut buffer = AlignedBuffer::new(blocks * BLOCK);
            buffer.fill(byte);
            let position = block * BLOCK;
            let written = file.write_at(buffer, position as u64, is_durable).await;
            assert_eq!(written.expect("written"), blocks * BLOCK);
            let mut model = model.borrow_mut();
            let end = model.len().max(position + blocks * BLOCK);
            model.resize(end, 0);
            model[position..position + blocks * BLOCK].fill(byte);
        }
        FileAction::Read { block, blocks } => {
            let got = read(file, block, blocks).await;
            let model = model.borrow();
            let from = (block * BLOCK).min(model.len());
            let until = ((block + blocks) * BLOCK).min(model.len());
            assert!(got == model[from..until], "blocks {block} to {}", block + blocks);
        }
        FileAction::GiveUp { block, blocks, after } => {
            let reading = async { drop(read(file, block, blocks).await) };
            future::or(reading, async {
                sleep(Duration::from_micros(after)).await;
            })
            .await;
        }
        FileAction::Flush => file.sync_data().await.expect("flushed"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Each file has a task of its own; their operations are in flight together.
    #[test]
    fn files_hold_what_was_written(files in prop::collection::vec(prop::collection::vec(step(), 1..40), 1..12)) {
        let dir = folder("files");
        let inside = dir.clone();
        on_each(move || {
            let (files, dir) = (files.clone(), inside.clone());
            async move {
                let tasks: Vec<_> = (files.into_iter().enumerate())
                    .map(|(number, steps)| {
                        let path = dir.join(number.to_string());
                        spawn(async move {
                            let flags = libc::O_RDWR | libc::O_CREAT | libc::O_TRUNC;
                            let file = File::open(&path, flags, 0o600).await.expect("opened");
                            let model = RefCell::default();
                            for step in steps {
                                take(&file, &model, step).await;
                            }
                        })
                    })
                    .collect();
                for task in tasks {
                    task.await;
                }
            }
        });
        prop_assert_eq!(open_files(&dir), 0);
        std::fs::remove_dir_all(dir).expect("removed");
    }
}

#[test]
fn more_operations_than_the_ring_has_entries_all_end() {
    let dir = folder("many");
    let path = dir.join("file");
    std::fs::write(&path, vec![7; BLOCK]).expect("written");
    on_each(|| {
        let path = path.clone();
        async move {
            let file = Rc::new(File::open(&path, libc::O_RDONLY, 0).await.expect("opened"));
            let reads: Vec<_> = (0..3_000)
                .map(|_| {
                    let file = Rc::clone(&file);
                    spawn(async move { read(&file, 0, 1).await.len() })
                })
                .collect();
            for task in reads {
                assert_eq!(task.await, BLOCK);
            }
            // Files that nobody wants any more are closed.
            for _ in 0..300 {
                future::or(async { drop(File::open(&path, libc::O_RDONLY, 0).await) }, async {}).await;
            }
        }
    });
    assert_eq!(open_files(&dir), 0);
    std::fs::remove_dir_all(dir).expect("removed");
}

/// Opens a file for writing when it is dropped, and keeps it open.
struct OpenOnDrop(PathBuf, Rc<RefCell<Vec<std::fs::File>>>);

impl Drop for OpenOnDrop {
    fn drop(&mut self) {
        let file = std::fs::OpenOptions::new().write(true).open(&self.0);
        self.1.borrow_mut().push(file.expect("opened"));
    }
}

async fn write(opens: OpenOnDrop, file: File) -> io::Result<usize> {
    // The file is dropped first: the other one may get its descriptor.
    let (_opens, file) = (opens, file);
    file.write_at(AlignedBuffer::new(BLOCK), 0, true).await
}

#[test]
fn a_write_that_is_given_up_reaches_no_file_that_is_opened_later() {
    let dir = folder("reused");
    let (mine, other) = (dir.join("mine"), dir.join("other"));
    std::fs::write(&other, [b'o'; BLOCK]).expect("written");
    on_each(|| {
        let (mine, other) = (mine.clone(), other.clone());
        async move {
            let opened = Rc::default();
            let open = async || {
                File::open(&mine, libc::O_RDWR | libc::O_CREAT, 0o600)
                    .await
                    .expect("opened")
            };
            let opens = || OpenOnDrop(other.clone(), Rc::clone(&opened));
            for _ in 0..20 {
                let mut writing = Box::pin(write(opens(), open().await));
                assert!(future::poll_once(&mut writing).await.is_none());
                drop(writing);
                yield_now().await;
            }
            // The executor ends before this one is submitted.
            spawn(write(opens(), open().await)).detach();
            yield_now().await;
        }
    });
    assert!(std::fs::read(&other).expect("read") == [b'o'; BLOCK]);
    std::fs::remove_dir_all(dir).expect("removed");
}
