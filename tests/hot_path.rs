//! Counts the allocations and clock reads of Produce and Fetch requests, in a broker that runs in this process.
//!
//! Timers and time slices add to both counts, and the slower the machine, the more of them fall into a request. So
//! the shard gets a virtual clock, which is so slow that almost none does.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    fs,
    io::Write,
    mem,
    net::TcpStream,
    path::Path,
    sync::{
        OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use millrace_client::requests::wire;
use millrace_net::kafka::messages::{FetchRequest, ProduceRequest};
use millrace_records::writer::{BatchWriter, NO_PRODUCER};
use millrace_settings::Sources;

/// Real time for each unit of the shard's. Its clock does not stop, because a write to a busy disk waits for a timer.
const SLOWDOWN: u32 = 100;

static ALLOCATIONS: AtomicUsize = AtomicUsize::new(0);
static CLOCK_READS: AtomicUsize = AtomicUsize::new(0);
static ADDRESS: OnceLock<String> = OnceLock::new();
/// The reading of the monotonic clock from which on the shard's is slow.
static SLOW_SINCE: OnceLock<Duration> = OnceLock::new();

thread_local! {
    static IS_CLIENT: Cell<bool> = const { Cell::new(false) };
    /// How often this thread had slept at its last clock read.
    static SLEEPS: Cell<libc::c_long> = const { Cell::new(0) };
    /// Whether that read was the first after a sleep.
    static HAD_SLEPT: Cell<bool> = const { Cell::new(false) };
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

/// Other threads keep the real clock, because they give the kernel deadlines and not durations.
fn is_shard() -> bool {
    let mut name = [0_u8; 16];
    // SAFETY: the kernel writes at most 16 bytes.
    unsafe { libc::prctl(libc::PR_GET_NAME, name.as_mut_ptr()) };
    name.starts_with(b"shard-0\0")
}

/// Whether this thread has slept before its last clock read, and again after it.
///
/// The kernel wakes the shard by the real clock, and so before its timer is due. The shard then reads the clock, runs
/// no task and sleeps again. It would have read the clock after a task, too.
fn has_woken_in_vain() -> bool {
    // SAFETY: the structure has only numbers.
    let mut usage: libc::rusage = unsafe { mem::zeroed() };
    // SAFETY: the pointer is to that structure.
    unsafe { libc::getrusage(libc::RUSAGE_THREAD, &mut usage) };
    let has_slept = SLEEPS.replace(usage.ru_nvcsw) != usage.ru_nvcsw;
    let had_slept = HAD_SLEPT.replace(has_slept);
    had_slept && has_slept
}

fn read_real(clock: libc::clockid_t) -> Option<Duration> {
    // SAFETY: the structure has only numbers.
    let mut time: libc::timespec = unsafe { mem::zeroed() };
    // SAFETY: the system call has the arguments of the C library's function.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, &mut time) };
    (result == 0).then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Replaces the C library's function, which `Instant` and `SystemTime` call. The clock of a cluster's
/// lease is read without it.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let is_shard = is_shard();
    if !(is_shard && has_woken_in_vain()) {
        count(&CLOCK_READS);
    }
    let slow_since = SLOW_SINCE.get().filter(|_| is_shard && clock == libc::CLOCK_MONOTONIC);
    let Some(real) = read_real(clock) else { return -1 };
    let now = slow_since.map_or(real, |since| *since + (real - *since) / SLOWDOWN);
    // SAFETY: the caller passes a structure to fill.
    unsafe {
        (*time).tv_sec = now.as_secs() as _;
        (*time).tv_nsec = now.subsec_nanos().into();
    }
    0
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
    let broker = thread::spawn(move || millrace::serve(settings, announce).expect("it starts"));
    while ADDRESS.get().is_none() {
        assert!(!broker.is_finished());
        thread::sleep(Duration::from_millis(10));
    }
    ADDRESS.wait()
}

/// Of 200 rounds. Timers, and work such as a new segment, add to some of them.
fn lower_quartile(mut counts: Vec<usize>) -> usize {
    *counts.select_nth_unstable(50).1
}

/// The allocations of a Fetch that finds one batch in memory, at `offset` of the topic `t`.
fn fetch_allocations(stream: &mut TcpStream, offset: i64) -> usize {
    let request = wire::fetch(&"t".into(), &[(0, offset)], 100).expect("a request");
    let round = |_| {
        let mut frame = Vec::new();
        stream.write_all(&request).expect("it is open");
        wire::answer(stream, &mut frame).expect("a response");
        let response = wire::response::<FetchRequest>(frame.into(), wire::FETCH).expect("it decodes");
        let records = response.responses[0].partitions[0].records.as_ref();
        assert!(records.is_some_and(|records| records.len() > 1_000));
        thread::sleep(Duration::from_micros(500));
        ALLOCATIONS.swap(0, Relaxed)
    };
    lower_quartile((0..200).map(round).collect())
}

#[test]
fn requests_allocate_and_read_the_clock_seldom() {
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
    SLOW_SINCE.get_or_init(|| read_real(libc::CLOCK_MONOTONIC).expect("Linux has that clock"));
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
            // The shard goes back to sleep.
            thread::sleep(Duration::from_micros(500));
            allocations.push(ALLOCATIONS.swap(0, Relaxed));
            clock_reads.push(CLOCK_READS.swap(0, Relaxed));
        }
        (lower_quartile(allocations), lower_quartile(clock_reads))
    };
    let lone = count(1);
    let (_, clock_reads) = count(8);
    let (allocations, _) = count(32);
    println!("allocations and clock reads: {lone:?} of one request, {allocations} of 32, {clock_reads} of 8");
    assert!((1..=21).contains(&lone.0) && (1..=6).contains(&lone.1), "{lone:?}");
    assert!(allocations <= 32 * 14, "{allocations} allocations");
    assert!(clock_reads <= 6, "{clock_reads} clock reads");
    let of_fetch = fetch_allocations(&mut stream, offsets.start - 1);
    println!("allocations of a Fetch: {of_fetch}");
    assert!((1..=34).contains(&of_fetch), "{of_fetch} allocations");
}
