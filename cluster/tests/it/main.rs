//! What several nodes decide: stories, models and random histories of the state machines.

mod golden;
mod group;
mod group_transactions;
mod images;
mod quorum;
mod replica;
mod share_state;
mod transaction;
