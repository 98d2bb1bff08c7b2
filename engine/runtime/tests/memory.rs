//! Pools with their mappers, on the host's real memory.

use std::{
    collections::VecDeque,
    fs, thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use millrace_runtime::{
    AlignedBuffer,
    memory::{self, NodeMemory, PageKind, PoolThread},
};

const MIB: usize = 1 << 20;

fn start(node: &NodeMemory) -> PoolThread {
    PoolThread::start(node, "pages".into(), Vec::new()).expect("a thread")
}

fn mapped_bytes() -> usize {
    memory::usage().mapped_bytes().map(|(_, bytes)| bytes).sum()
}

fn wait_until(mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "{:?}", memory::usage());
        thread::sleep(Duration::from_millis(1));
    }
}

/// Takes buffers of 1 MiB until `count` of them have come from the pool.
fn hold(count: usize) -> Vec<AlignedBuffer> {
    let mut held = Vec::new();
    wait_until(|| {
        let missed = memory::usage().missed_bytes;
        let buffer = AlignedBuffer::new(MIB);
        held.extend((memory::usage().missed_bytes == missed).then_some(buffer));
        held.len() == count
    });
    held
}

fn page_faults() -> usize {
    let stat = fs::read_to_string("/proc/thread-self/stat").expect("Linux has the file");
    let (_, fields) = stat.rsplit_once(") ").expect("a name");
    fields.split(' ').nth(7).expect("minflt").parse().expect("a number")
}

#[test]
fn the_first_touch_of_a_buffer_is_no_page_fault_with_any_kind_of_page() {
    for kind in [PageKind::Reserved, PageKind::Transparent, PageKind::Small] {
        let _pool = start(&NodeMemory::new(128 * MIB, 1, kind));
        let mut held = hold(80);
        let before = page_faults();
        held.iter_mut().for_each(|buffer| buffer.fill(1));
        let faults = page_faults() - before;
        assert!(faults < 10, "{faults} faults with {kind:?}");
        assert!((memory::usage().mapped_bytes()).all(|(used, bytes)| used >= kind || bytes == 0));
    }
}

#[test]
fn pools_share_the_limit_and_an_idle_one_leaves_it_to_the_others() {
    let node = NodeMemory::new(16 * MIB, 2, PageKind::Transparent);
    let _pool = start(&node);
    let held = hold(16);
    let other = thread::spawn(move || {
        let _pool = start(&node);
        for _ in 0..20 {
            assert_eq!(AlignedBuffer::new(MIB).as_ptr().align_offset(4096), 0);
            thread::sleep(Duration::from_millis(5));
        }
        assert_eq!(memory::usage().missed_bytes, 20 * MIB as u64);
        drop(held);
        hold(16);
    });
    other.join().expect("the other pool gets all memory");
    assert_eq!(mapped_bytes(), 0);
}

#[test]
fn payloads_keep_their_bytes_while_memory_is_reused_and_after_the_pool_has_closed() {
    let pool = start(&NodeMemory::new(192 * MIB, 1, PageKind::Transparent));
    wait_until(|| mapped_bytes() >= 8 * MIB);
    let payload = |number: usize| vec![number as u8; number * 7_919 % 40_000];
    let kept = memory::copy_to_pool(&payload(1));
    let mut recent: VecDeque<Bytes> = (0..50).map(|number| memory::copy_to_pool(&payload(number))).collect();
    for number in 50..10_000 {
        recent.push_back(memory::copy_to_pool(&payload(number)));
        assert!(recent.pop_front().expect("not empty") == payload(number - 50));
    }
    assert_eq!(memory::usage().missed_bytes, 0);
    assert!(memory::usage().used_bytes < 3 * MIB, "{:?}", memory::usage());
    drop(pool);
    drop(recent);
    assert!(kept == payload(1));
}

#[test]
fn tiny_payloads_lie_side_by_side_outside_the_pool() {
    let _pool = start(&NodeMemory::new(192 * MIB, 1, PageKind::Transparent));
    wait_until(|| mapped_bytes() >= 8 * MIB);
    let copies = Vec::from_iter((0..10_000).map(|number| memory::copy_to_pool(&[number as u8; 100])));
    assert!(
        copies
            .iter()
            .enumerate()
            .all(|(number, copy)| *copy == [number as u8; 100][..])
    );
    let gaps = copies
        .windows(2)
        .filter(|pair| pair[0].as_ptr_range().end != pair[1].as_ptr());
    assert!(gaps.count() <= 3, "they fill four chunks");
    assert_eq!(memory::usage().used_bytes, 0);
}
