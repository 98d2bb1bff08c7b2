//! The consumer: its machine against a scripted cluster, and its handle against real brokers.

mod brokers;
mod groups;
mod reading;
mod script;
mod seeded;
mod typed;
