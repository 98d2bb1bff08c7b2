//! The way to the disk for code that runs both in a shard and before any shard has started.

use std::{io, path::Path};

use super::{DeviceUser, DiskRequest, DiskTurn, Flow, Lane, PIECE_MAX};
use crate::host::Host;

/// The part of a disk that a series of requests may use.
#[derive(Clone, Copy)]
pub enum Share<'a> {
    /// Recovery and tools have the disk to themselves.
    Whole,
    Segments(&'a DeviceUser, Flow),
    Journals(&'a DeviceUser, Flow),
}

impl<'a> Share<'a> {
    /// Waits until the first piece of so many bytes may be read or written.
    pub(crate) async fn piece<H: Host>(self, host: &'a H, lane: Lane, bytes: u64) -> Piece<'a, H> {
        let turn = self.ask(host, lane, bytes);
        if let Some(turn) = &turn {
            turn.wait().await;
        }
        let bytes = bytes.min(turn.as_ref().map_or(PIECE_MAX, DiskTurn::piece));
        Piece { bytes, turn }
    }

    /// Flushes a file or a folder at once: its writes have had their turns. The flush counts against later requests.
    pub(crate) async fn flush<T>(self, host: &'a impl Host, flush: impl Future<Output = T>) -> T {
        let turn = self.ask(host, Lane::Bulk, 0);
        Piece { bytes: 0, turn }.run(flush).await
    }

    /// As [`Host::sync_dir`], as a [flush](Self::flush).
    pub(crate) async fn sync_dir(self, host: &'a impl Host, dir: &Path) -> io::Result<()> {
        self.flush(host, host.sync_dir(dir)).await
    }

    fn ask<H: Host>(self, host: &'a H, lane: Lane, bytes: u64) -> Option<DiskTurn<'a, H>> {
        match self {
            Self::Whole => None,
            Self::Segments(disk, flow) => {
                let request = DiskRequest { lane, flow, bytes };
                Some(disk.device.0.segments.ask(host, &disk.segment_timer, request))
            }
            Self::Journals(disk, flow) => Some(disk.ask_for_journal(host, lane, flow, bytes)),
        }
    }
}

/// A request that may begin.
pub(crate) struct Piece<'a, H: Host> {
    /// Whole blocks, except in the last piece.
    pub(crate) bytes: u64,
    turn: Option<DiskTurn<'a, H>>,
}

impl<H: Host> Piece<'_, H> {
    pub(crate) async fn run<T>(self, operation: impl Future<Output = T>) -> T {
        match self.turn {
            Some(turn) => turn.run(self.bytes, operation).await,
            None => operation.await,
        }
    }
}
