//! The clients as state machines, for programs and simulations that do the I/O themselves.

pub use crate::{
    consumer::{
        machine::ConsumerMachine,
        share::{ledger::FlushId, machine::ShareMachine},
    },
    producer::machine::{FlushMark, ProducerMachine},
};
