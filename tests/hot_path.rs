//! Counts the allocations and clock reads of Produce requests, in a broker that runs in this process.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    fs,
    io::Write,
    path::Path,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use millrace::config::Sources;
use millrace_client::requests::wire;
use millrace_net::kafka::messages::ProduceRequest;
use millrace_records::writer::{BatchWriter, NO_PRODUCER};

static ALLOCATIONS: AtomicUsize = AtomicUsize::new(0);
static CLOCK_READS: AtomicUsize = AtomicUsize::new(0);
static ADDRESS: OnceLock<String> = OnceLock::new();

thread_local! {
    static IS_CLIENT: Cell<bool> = const { Cell::new(false) };
}

fn count(counter: &AtomicUsize) {
    counter.fetch_add(usize::from(!IS_CLIENT.get()), Relaxed);
}

struct Counting;

// SAFETY: everything is the system allocator's.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(&ALLOCATIONS);
        // SAFETY: as the caller's.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: as the caller's.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Replaces the C library's function, which `Instant` and `SystemTime` call. The clock of a cluster's
/// lease is read without it.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    count(&CLOCK_READS);
    // SAFETY: the system call has the arguments of the function.
    unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as libc::c_int }
}

fn start_broker(dir: &Path) -> &'static str {
    let mut sources = Sources::default();
    for (name, value) in [
        ("data.dir", dir.to_str().expect("the path is text")),
        ("kafka.listen", "127.0.0.1:0"),
        ("admin.listen", "127.0.0.1:0"),
        ("cores", "1"),
        ("memory", "64MiB"),
    ] {
        sources.set("--set", name, value).expect("a setting");
    }
    let settings = sources.finish().expect("valid settings");
    let announce = |addresses: &[String]| ADDRESS.get_or_init(|| addresses[0].clone()).clone();
    let broker = thread::spawn(move || millrace::server::serve_announcing(settings, announce).expect("it starts"));
    while ADDRESS.get().is_none() {
        assert!(!broker.is_finished());
        thread::sleep(Duration::from_millis(10));
    }
    ADDRESS.wait()
}

#[test]
fn produce_requests_allocate_and_read_the_clock_seldom() {
    IS_CLIENT.set(true);
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("hot-path");
    let _ = fs::remove_dir_all(&dir);
    let address = start_broker(&dir);
    wire::create_topic(address, "t", 1, 1, &[]).expect("a topic");
    let now_ms = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64;
    let mut batch = BatchWriter::new(now_ms, 1_100);
    batch.push(now_ms, None, Some([&[7; 1_000][..]]), &[]);
    let request = wire::produce(&"t".into(), -1, vec![(0, batch.finish(NO_PRODUCER))]).expect("a request");
    let (mut stream, mut frame) = (wire::connect(address).expect("it listens"), Vec::new());
    let mut offsets = 0..;
    let mut count = |burst: usize| {
        let (mut allocations, mut clock_reads) = (Vec::new(), Vec::new());
        for _ in 0..200 {
            stream.write_all(&request.repeat(burst)).expect("it is open");
            for offset in offsets.by_ref().take(burst) {
                wire::answer(&mut stream, &mut frame).expect("a response");
                let response =
                    wire::response::<ProduceRequest>(frame.clone().into(), wire::PRODUCE).expect("it decodes");
                assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
            }
            // The shard goes back to sleep. With a longer pause, too few rounds would fit between the broker's timers.
            thread::sleep(Duration::from_micros(500));
            allocations.push(ALLOCATIONS.swap(0, Relaxed));
            clock_reads.push(CLOCK_READS.swap(0, Relaxed));
        }
        // The broker's timers add to some requests.
        let lower_quartile = |mut counts: Vec<usize>| *counts.select_nth_unstable(50).1;
        (lower_quartile(allocations), lower_quartile(clock_reads))
    };
    let lone = count(1);
    // An unoptimised burst of 32 can outlast the 12 ms between two timers, which then read the clock in every round.
    let (_, clock_reads) = count(8);
    let (allocations, _) = count(32);
    println!("allocations and clock reads: {lone:?} of one request, {allocations} of 32, {clock_reads} of 8");
    assert!((1..=21).contains(&lone.0) && (1..=6).contains(&lone.1), "{lone:?}");
    assert!(allocations <= 32 * 14 && clock_reads <= 6);
}
