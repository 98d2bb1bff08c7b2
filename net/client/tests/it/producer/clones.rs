//! What the flushes of a producer's clones report.

use millrace_client::{Error, ProduceError, Producer, ProducerConfig, producer::Record};

use crate::broker::{Cluster, PATIENCE};

fn failed_records(result: Result<(), Error>) -> u64 {
    match result {
        Ok(()) => 0,
        Err(Error::Produce(ProduceError::Incomplete { records, .. })) => records,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn each_clone_learns_of_its_own_failures() {
    let cluster = Cluster::shared();
    let topic = cluster.topic_with(2, &[("max.message.bytes", "1000")]);
    let main: Producer = Producer::new(&cluster.config(), ProducerConfig::new()).expect("it starts");
    let send = |producer: &Producer, partition, bytes| {
        let value = vec![0; bytes];
        let sent = producer.send(Record::new(&topic, &value).partition(partition));
        drop(sent.expect("taken"));
    };
    let (refused, written) = (main.clone(), main.clone());
    let flushes = |order: [&Producer; 3]| order.map(|producer| failed_records(producer.flush()));

    send(&refused, 0, 2000);
    send(&written, 1, 10);
    assert_eq!(flushes([&written, &refused, &refused]), [1, 1, 0]);

    send(&refused, 0, 2000);
    send(&written, 1, 10);
    assert_eq!(flushes([&refused, &written, &main]), [1, 0, 0]);

    // The first flush also speaks for clones that are gone.
    send(&main.clone(), 0, 2000);
    assert_eq!(flushes([&main, &main, &refused]), [1, 0, 0]);

    send(&refused, 0, 2000);
    assert_eq!(failed_records(main.flush()), 1);
    assert_eq!(failed_records(refused.close(PATIENCE)), 1);
}
