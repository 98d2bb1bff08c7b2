//! Faults of calls between nodes: replies that are slow, and calls that come again much later.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use bytes::Bytes;
use millrace_cluster::{
    metadata::record::decode,
    replica::call::{Call, CallKind, Reply},
    transaction::calls::Mark,
};
use millrace_engine::{ShardId, disk::sim::SimRng, kafka_batch::Marker};

use super::network::Ends;

/// A message that may still take effect. It counts until this is dropped.
pub(crate) type Stray = Rc<()>;

/// Messages that may still take effect, by producer id and epoch.
#[derive(Default)]
pub(crate) struct Strays(RefCell<BTreeMap<(i64, i16), Stray>>);

impl Strays {
    pub(crate) fn add(&self, id: i64, epoch: i16) -> Stray {
        Rc::clone(self.0.borrow_mut().entry((id, epoch)).or_default())
    }

    pub(crate) fn exist(&self, id: i64, epoch: i16) -> bool {
        (self.0.borrow().get(&(id, epoch))).is_some_and(|stray| Rc::strong_count(stray) > 1)
    }
}

/// The frame of a call, to be delivered again.
pub(crate) struct Repeated {
    pub(crate) to: (usize, ShardId),
    pub(crate) frame: Bytes,
    pub(crate) stray: Option<Stray>,
}

pub(crate) struct CallFaults {
    pub(crate) is_on: Cell<bool>,
    rng: RefCell<SimRng>,
    /// Markers that have no reply yet, or come again.
    pub(crate) markers: Strays,
    /// By stream and id of the call. Those of a lost stream stay for ever.
    unanswered: RefCell<BTreeMap<(u64, u64), Stray>>,
    streams: Cell<u64>,
    pub(crate) repeated: RefCell<Vec<Repeated>>,
    /// A node that has just received a marker.
    pub(crate) marked: Cell<Option<usize>>,
}

impl CallFaults {
    pub(crate) fn new(seed: u64) -> Rc<Self> {
        Rc::new(Self {
            is_on: Cell::new(false),
            rng: RefCell::new(SimRng::new(seed)),
            markers: Strays::default(),
            unanswered: RefCell::default(),
            streams: Cell::new(0),
            repeated: RefCell::default(),
            marked: Cell::new(None),
        })
    }

    fn strikes(&self, one_in: u64) -> bool {
        self.is_on.get() && self.rng.borrow_mut().below(one_in) == 0
    }

    /// Watches the caller's ends of a stream to a shard of a node.
    pub(crate) fn watch_caller(self: &Rc<Self>, to: (usize, ShardId), (tx, rx): Ends) -> Ends {
        let stream = self.streams.replace(self.streams.get() + 1);
        let faults = Rc::clone(self);
        let tx = tx.tapped(move |frame| {
            let (call, request) = Call::decode(frame).expect("a call");
            let stray = (call.kind == CallKind::Marker).then(|| {
                let marker = Marker::from(decode::<Mark>(&request).expect("a marker"));
                faults.markers.add(marker.producer_id, marker.producer_epoch)
            });
            (faults.unanswered.borrow_mut()).extend(stray.clone().map(|stray| ((stream, call.id), stray)));
            if faults.strikes(20) {
                let frame = frame.clone();
                faults.repeated.borrow_mut().push(Repeated { to, frame, stray });
            }
            0
        });
        let faults = Rc::clone(self);
        let rx = rx.tapped(move |frame| {
            let (reply, _) = Reply::decode(frame).expect("a reply");
            faults.unanswered.borrow_mut().remove(&(stream, reply.id));
        });
        (tx, rx)
    }

    /// Watches the ends of a stream at the node that is called.
    pub(crate) fn watch_callee(self: &Rc<Self>, node: usize, (tx, rx): Ends) -> Ends {
        let faults = Rc::clone(self);
        // Long enough for an abort and its markers to overtake the reply.
        let tx = tx.tapped(move |_| match faults.strikes(25) {
            true => faults.rng.borrow_mut().below(200) as i64,
            false => 0,
        });
        let faults = Rc::clone(self);
        let rx = rx.tapped(move |frame| {
            if Call::decode(frame).is_ok_and(|(call, _)| call.kind == CallKind::Marker) {
                faults.marked.set(Some(node));
            }
        });
        (tx, rx)
    }
}
