//! The protocol over real sockets, and its messages beside those that Kafka writes.

mod authority;
mod envelope;
mod kafka_messages;
mod pieces;
mod quic;
mod tls;
