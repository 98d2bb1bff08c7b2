//! Tests of the client through its public interface, against real brokers and scripted ones.

mod admin;
mod broker;
