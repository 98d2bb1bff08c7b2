//! Copies that bypass the CPU's caches.
//!
//! This core does not read again what it copies into a buffer for the disk. Ordinary stores would
//! first fetch the buffer's old cache lines, and displace data that is needed next.

/// Shorter copies are faster with ordinary stores.
#[cfg(any(target_arch = "x86_64", test))]
const STREAMED_MIN: usize = 2 << 10;

/// Copies `from` to `to`, which have the same length.
pub fn copy(to: &mut [u8], from: &[u8]) {
    #[cfg(target_arch = "x86_64")]
    if to.len() >= STREAMED_MIN {
        return streamed(to, from);
    }
    to.copy_from_slice(from);
}

#[cfg(target_arch = "x86_64")]
fn streamed(to: &mut [u8], from: &[u8]) {
    use std::arch::x86_64::{__m128i, _mm_loadu_si128, _mm_sfence, _mm_stream_si128};
    assert_eq!(to.len(), from.len());
    // SAFETY: any bytes are a valid `__m128i`.
    let (head, lines, tail) = unsafe { to.align_to_mut::<__m128i>() };
    let (first, rest) = from.split_at(head.len());
    let (middle, last) = rest.split_at(size_of_val(lines));
    head.copy_from_slice(first);
    tail.copy_from_slice(last);
    for (line, bytes) in lines.iter_mut().zip(middle.as_chunks::<{ size_of::<__m128i>() }>().0) {
        // SAFETY: the load takes 16 bytes at any address, and that many are there; the place of the
        // store is aligned. SSE2 is part of every x86-64.
        unsafe { _mm_stream_si128(line, _mm_loadu_si128(bytes.as_ptr().cast())) };
    }
    // SAFETY: SSE2, as above. The fence orders these stores before those that hand the buffer on.
    unsafe { _mm_sfence() };
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_byte_is_copied_and_no_other_is_touched(
            len in prop_oneof![0_usize..100, STREAMED_MIN - 40..STREAMED_MIN + 40, 0_usize..40_000],
            to_at in 0_usize..40,
            from_at in 0_usize..40,
        ) {
            let from: Vec<u8> = (0..from_at + len).map(|i| (i * 7) as u8).collect();
            let mut to = vec![0xee; to_at + len + 40];
            copy(&mut to[to_at..to_at + len], &from[from_at..]);
            prop_assert_eq!(&to[to_at..to_at + len], &from[from_at..]);
            prop_assert!(to[..to_at].iter().chain(&to[to_at + len..]).all(|b| *b == 0xee));
        }
    }
}
