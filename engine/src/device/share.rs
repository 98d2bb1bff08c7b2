//! The way to the disk for code that runs both in a shard and before any shard has started.

use super::{DeviceUser, Flow, Lane, PIECE_MAX, Turn};
use crate::host::Host;

/// The part of the segments' disk that a series of requests may use.
#[derive(Clone, Copy)]
pub(crate) enum Share<'a> {
    /// Recovery and tools have the disk to themselves.
    Whole,
    Of(&'a DeviceUser, Flow),
}

impl<'a> Share<'a> {
    /// Waits until the first piece of so many bytes may be read or written.
    pub(crate) async fn piece<H: Host>(self, host: &'a H, lane: Lane, bytes: u64) -> Piece<'a, H> {
        let turn = match self {
            Self::Whole => None,
            Self::Of(disk, flow) => Some(disk.turn(host, lane, flow, bytes).await),
        };
        let bytes = bytes.min(turn.as_ref().map_or(PIECE_MAX, Turn::piece));
        Piece { bytes, turn }
    }
}

/// A request that may begin.
pub(crate) struct Piece<'a, H: Host> {
    /// Whole blocks, except in the last piece.
    pub(crate) bytes: u64,
    turn: Option<Turn<'a, H>>,
}

impl<H: Host> Piece<'_, H> {
    pub(crate) async fn run<T>(self, operation: impl Future<Output = T>) -> T {
        match self.turn {
            Some(turn) => turn.run(self.bytes, operation).await,
            None => operation.await,
        }
    }
}
