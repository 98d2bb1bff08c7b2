//! What several nodes decide: stories, models and random histories of the state machines.

mod assignors;
mod catalog;
mod comparison;
mod cores;
mod cuts;
mod delegation;
mod elections;
mod fixtures;
mod golden;
mod group;
mod group_modern;
mod group_transactions;
mod held_names;
mod images;
mod majority;
mod patterns;
mod planner;
mod quorum;
mod removed_leader;
mod replica;
mod rows;
mod rules;
mod share_partition;
mod share_state;
mod single_clock;
mod transaction;
