//! Records of `__transaction_state`. The first byte of an input is the length of the key.

use millrace_cluster::transaction::{Partitions, Producer, Transaction, TransactionState, records};
use millrace_engine::kafka_batch::Outcome;

pub(crate) fn run(data: &[u8]) {
    let Some((key, value)) = data
        .split_first()
        .and_then(|(len, rest)| rest.split_at_checked(usize::from(*len)))
    else {
        return;
    };
    let _ = records::decode(key, None);
    if let Some((id, Some(transaction))) = records::decode(key, Some(value)) {
        let (key, value) = (records::key(id), records::value(&transaction));
        assert_eq!(records::decode(&key, Some(&value)), Some((id, Some(transaction))));
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut partitions = Partitions::default();
    partitions.insert("topic", super::KEY);
    let transaction = Transaction {
        producer: Producer { id: 9, epoch: i16::MAX },
        previous: Some(Producer { id: 8, epoch: 3 }),
        next_producer_id: Some(10),
        timeout_ms: 60_000,
        state: TransactionState::Prepare(Outcome::Commit),
        partitions,
        started_ms: 5,
        updated_ms: 6,
        bumps_epoch: true,
    };
    let key = records::key("id");
    vec![[&[key.len() as u8][..], &key, &records::value(&transaction)].concat()]
}
