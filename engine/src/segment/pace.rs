//! When the pieces of a run are written.

use std::{cell::Cell, rc::Rc};

use crate::{
    device::{Device, DeviceUser, DiskTurn, Flow, Lane, PIECE_MAX, Share},
    host::Host,
    sync::WaitList,
};

/// Write-back's use of the disk's budget: it pauses while it has time, and has a larger share while it is slower than
/// appends.
pub struct Pace {
    is_behind: Cell<bool>,
    /// Bytes that may be written before the next [`Self::allow`]; `None` for any number. The last piece overdraws them.
    allowed: Cell<Option<i64>>,
    allowed_changed: WaitList,
    disk: Rc<DeviceUser>,
}

impl Default for Pace {
    fn default() -> Self {
        Self::on(DeviceUser::new(Device::default()))
    }
}

impl Pace {
    pub(crate) fn on(disk: Rc<DeviceUser>) -> Self {
        Self {
            is_behind: Cell::new(false),
            allowed: Cell::new(None),
            allowed_changed: WaitList::default(),
            disk,
        }
    }

    /// Says whether write-back is slower than appends.
    pub(crate) fn set_behind(&self, is_behind: bool) {
        self.is_behind.set(is_behind);
    }

    /// Allows write-back so many bytes until the next call, or any number. Unused bytes are not saved up.
    pub(crate) fn allow(&self, bytes: Option<i64>) {
        let overdrawn = self.allowed.get().map_or(0, |left| left.min(0));
        self.allowed.set(bytes.map(|bytes| bytes + overdrawn));
        self.allowed_changed.wake_all();
    }

    async fn turn<'a, H: Host>(&'a self, host: &'a H, bytes: u64) -> DiskTurn<'a, H> {
        let may_write = || (bytes == 0 || self.allowed.get().is_none_or(|left| left > 0)).then_some(());
        self.allowed_changed.wait(may_write).await;
        self.disk.turn(host, Lane::Bulk, self.flow(), bytes).await
    }

    /// The share for the checkpoint and the indexes of a pass.
    pub(crate) fn share(&self) -> Share<'_> {
        Share::Segments(&self.disk, self.flow())
    }

    fn flow(&self) -> Flow {
        if self.is_behind.get() {
            Flow::LateWriteBack
        } else {
            Flow::WriteBack
        }
    }
}

#[derive(Clone, Copy)]
enum Purpose<'a> {
    /// Recovery has the disk to itself.
    Recovery,
    WriteBack(&'a Pace),
    Appends(&'a DeviceUser, Flow),
}

/// Takes turns on the disk for a series of requests. Call [`wait_turn`](Self::wait_turn) before each
/// [`run`](Self::run).
pub(crate) struct Writer<'a, H: Host> {
    purpose: Purpose<'a>,
    turn: Option<DiskTurn<'a, H>>,
}

impl<'a, H: Host> Writer<'a, H> {
    pub(crate) fn unlimited() -> Self {
        let purpose = Purpose::Recovery;
        Self { purpose, turn: None }
    }

    pub(crate) fn of_write_back(pace: &'a Pace) -> Self {
        let purpose = Purpose::WriteBack(pace);
        Self { purpose, turn: None }
    }

    pub(crate) fn of_appends(disk: &'a DeviceUser, flow: Flow) -> Self {
        let purpose = Purpose::Appends(disk, flow);
        Self { purpose, turn: None }
    }

    pub(crate) fn is_for_appends(&self) -> bool {
        matches!(self.purpose, Purpose::Appends(..))
    }

    /// Waits until the first piece of so many bytes may be written, unless the writer has its turn already.
    pub(crate) async fn wait_turn(&mut self, host: &'a H, bytes: u64) {
        if self.turn.is_none() {
            self.turn = match self.purpose {
                Purpose::Recovery => None,
                Purpose::WriteBack(pace) => Some(pace.turn(host, bytes).await),
                Purpose::Appends(disk, flow) => Some(disk.turn(host, Lane::Bulk, flow, bytes).await),
            };
        }
    }

    /// The most bytes for this turn.
    pub(crate) fn piece(&self) -> u64 {
        self.turn.as_ref().map_or(PIECE_MAX, DiskTurn::piece)
    }

    pub(crate) async fn run<T>(&mut self, bytes: u64, operation: impl Future<Output = T>) -> T {
        if let Purpose::WriteBack(pace) = self.purpose {
            pace.allowed.update(|left| left.map(|left| left - bytes.cast_signed()));
        }
        match self.turn.take() {
            Some(turn) => turn.run(bytes, operation).await,
            None => operation.await,
        }
    }

    /// Runs a flush. That of appends follows their last write at once, or they would wait for another round.
    pub(crate) async fn flush<T>(&mut self, host: &'a H, flush: impl Future<Output = T>) -> T {
        if let Purpose::Appends(disk, flow) = self.purpose {
            return Share::Segments(disk, flow).flush(host, flush).await;
        }
        self.wait_turn(host, 0).await;
        self.run(0, flush).await
    }
}
