//! The errors in responses to calls that `enlisted-3` and `dead-letters-appended-7` have no sample of.

use millrace_cluster::{
    metadata::record::{decode, encode},
    share::dead_letters::{Appended, DeadLetterError},
    transaction::{TransactionError, calls::Enlisted},
};

use super::check;

#[test]
fn transaction_errors_3() {
    let max_ms = 900_000;
    let responses: [(&str, Enlisted); 3] = [
        ("invalid timeout", Err(TransactionError::InvalidTimeout { max_ms })),
        ("invalid state", Err(TransactionError::InvalidState)),
        ("overtaken", Err(TransactionError::Overtaken)),
    ];
    check("transaction-errors-3", &responses, encode, decode);
}

#[test]
fn dead_letter_errors_7() {
    let topic = || String::from("letters-of-jobs");
    let name = DeadLetterError::Name {
        topic: topic(),
        prefix: "dlq.".into(),
    };
    let responses: [(&str, Appended); 5] = [
        ("no topic", Err(DeadLetterError::NoTopic)),
        ("name", Err(name)),
        ("source", Err(DeadLetterError::Source { topic: topic() })),
        ("missing", Err(DeadLetterError::Missing { topic: topic() })),
        ("not leader", Err(DeadLetterError::NotLeader)),
    ];
    check("dead-letter-errors-7", &responses, encode, decode);
}
