//! Joins quinn's transmits, so that one send has as many datagrams as the kernel takes. This module does no I/O.
//!
//! quinn puts at most ten datagrams into a transmit. At an MTU of 1,500 a send has room for 44, and the kernel's cost
//! is for each send (kernel-notes.md#quic).
//!
//! Invariant: the datagrams in the outbox fit one send.

use quinn::udp::Transmit;

/// Bytes of one send with segmentation offload; more fails.
const SEND_BYTES_MAX: usize = 65_000;

/// The datagrams of this size whose bytes fit one send.
pub(super) fn datagrams_per_send(datagram_bytes: usize) -> usize {
    (SEND_BYTES_MAX / datagram_bytes).max(1)
}

/// Datagrams that wait for further ones.
#[derive(Default)]
pub(super) struct Outbox {
    /// The first transmit, without its contents.
    first: Option<Transmit<'static>>,
    contents: Vec<u8>,
}

impl Outbox {
    /// The datagrams as one transmit.
    pub(super) fn joined(&self) -> Option<Transmit<'_>> {
        let contents = &self.contents;
        self.first.as_ref().map(|first| Transmit { contents, ..*first })
    }

    pub(super) fn len(&self) -> usize {
        self.contents.len()
    }

    pub(super) fn clear(&mut self) {
        self.first = None;
        self.contents.clear();
    }

    /// Copies a transmit, if it continues the datagrams here. An empty outbox takes only one that is likely to be
    /// continued, so that a lone record is neither copied nor delayed.
    pub(super) fn add(&mut self, transmit: &Transmit<'_>, offloaded: usize) -> bool {
        let len = transmit.contents.len();
        let fits = match self.joined() {
            None => room_after(transmit, offloaded) >= len,
            Some(held) => {
                let has_same_size = match transmit.segment_size {
                    Some(_) => transmit.segment_size == held.segment_size,
                    None => Some(len) <= held.segment_size,
                };
                let path = |of: &Transmit<'_>| (of.destination, of.src_ip, of.ecn);
                has_same_size && path(transmit) == path(&held) && room_after(&held, offloaded) >= len
            }
        };
        if fits {
            self.first.get_or_insert(Transmit {
                contents: &[],
                ..*transmit
            });
            self.contents.extend_from_slice(transmit.contents);
            assert!(self.contents.len() <= SEND_BYTES_MAX, "the datagrams fit one send");
        }
        fits
    }

    /// Whether so many further bytes could go with the datagrams here.
    pub(super) fn has_room(&self, bytes: usize, offloaded: usize) -> bool {
        self.joined().is_some_and(|held| room_after(&held, offloaded) >= bytes)
    }
}

/// The bytes that could follow a transmit in a send of at most `offloaded` datagrams. A short datagram ends a send.
fn room_after(transmit: &Transmit<'_>, offloaded: usize) -> usize {
    let len = transmit.contents.len();
    match transmit.segment_size {
        Some(size) if len.is_multiple_of(size) => (datagrams_per_send(size).min(offloaded) * size).saturating_sub(len),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn datagrams(transmit: &Transmit<'_>) -> Vec<(SocketAddr, Vec<u8>)> {
        let size = transmit.segment_size.unwrap_or(transmit.contents.len());
        let datagrams = transmit.contents.chunks(size);
        datagrams.map(|bytes| (transmit.destination, bytes.to_vec())).collect()
    }

    proptest! {
        #[test]
        fn each_datagram_leaves_as_it_came_and_in_its_order(
            transmits in vec((
                prop_oneof![9 => Just(1_u16), 1 => Just(2)],
                prop_oneof![9 => Just(1_452_usize), 1 => Just(1_200), 1 => Just(4_000)],
                prop_oneof![3 => Just(10_usize), 1 => 1..10_usize],
                prop_oneof![3 => Just(0_usize), 1 => 1..1_200_usize],
            ), 1..20),
            offloaded in prop_oneof![Just(64_usize), 10..64_usize],
        ) {
            let (mut outbox, mut given, mut sent) = (Outbox::default(), Vec::new(), Vec::new());
            for (n, (port, size, count, lacking)) in transmits.into_iter().enumerate() {
                let transmit = Transmit {
                    destination: ([127, 0, 0, 1], port).into(),
                    ecn: None,
                    contents: &vec![n as u8; size * count - lacking],
                    segment_size: (count > 1).then_some(size),
                    src_ip: None,
                };
                given.extend(datagrams(&transmit));
                if !outbox.add(&transmit, offloaded) {
                    sent.extend(outbox.joined().iter().flat_map(datagrams));
                    outbox.clear();
                    if !outbox.add(&transmit, offloaded) {
                        sent.extend(datagrams(&transmit));
                    }
                }
                prop_assert!(outbox.joined().iter().flat_map(datagrams).count() <= offloaded);
            }
            sent.extend(outbox.joined().iter().flat_map(datagrams));
            prop_assert!(sent == given);
        }
    }
}
