//! A work queue with retries and dead letters. It queues four mails, works until it is killed, and
//! prints each attempt and each dead letter. Several copies share the work.

use std::time::Duration;

use millrace_client::{
    Admin, Consumer, ConsumerConfig, Error, Producer, ProducerConfig, ResponseError, ShareConfig, ShareConsumer, Value,
    admin::NewTopic, producer::Record,
};
use millrace_examples::config;

#[derive(rkyv::Archive, rkyv::Serialize, Value)]
#[value(name = "examples.Mail")]
struct Mail {
    to: String,
}

enum Failure {
    Busy,
    NoSuchAddress,
}

/// Stands in for a mail server.
fn send(mail: &ArchivedMail, attempt: u16) -> Result<(), Failure> {
    match mail.to.as_str() {
        "nobody" => Err(Failure::NoSuchAddress),
        "always-busy" => Err(Failure::Busy),
        "busy" if attempt == 1 => Err(Failure::Busy),
        _ => Ok(()),
    }
}

fn set_up(admin: &Admin) -> Result<(), Error> {
    let dead_letters = NewTopic::new("dlq.mails", 1).setting("errors.deadletterqueue.group.enable", "true");
    for topic in [NewTopic::new("mails", 1), dead_letters] {
        match admin.create_topic(&topic) {
            Err(error) if error.code() == Some(ResponseError::TopicAlreadyExists) => {}
            created => created?,
        }
    }
    admin.set_group_settings(
        "mailers",
        &[
            ("share.auto.offset.reset", Some("earliest")),
            ("share.delivery.count.limit", Some("3")),
            ("errors.deadletterqueue.topic.name", Some("dlq.mails")),
            ("errors.deadletterqueue.copy.record.enable", Some("true")),
        ],
    )
}

fn work(mut worker: ShareConsumer<Mail>) -> Result<(), Error> {
    worker.subscribe(["mails"])?;
    loop {
        let (record, lease) = match worker.recv() {
            Ok(next) => next,
            Err(error @ Error::Consume(_)) => {
                // The records that it concerns come again. After a mail of another version, this
                // worker only repeats the error. It stays up: a restart would use another delivery.
                eprintln!("{error}");
                continue;
            }
            Err(error) => return Err(error),
        };
        let Some(mail) = record.value() else {
            lease.reject();
            continue;
        };
        println!("{}: attempt {}", mail.to, lease.delivery_count());
        match send(mail, lease.delivery_count()) {
            Ok(()) => lease.accept(),
            Err(Failure::Busy) => lease.release(), // a dead letter after the third attempt
            Err(Failure::NoSuchAddress) => lease.reject(), // a dead letter at once
        }
    }
}

fn watch_dead_letters() -> Result<(), Error> {
    let mut letters = Consumer::<Mail>::new(&config(), ConsumerConfig::new())?;
    letters.subscribe(["dlq.mails"])?;
    loop {
        if let Some(mail) = letters.recv()?.value() {
            println!("{}: dead letter", mail.to);
        }
    }
}

fn main() -> Result<(), Error> {
    set_up(&Admin::new(&config())?)?;
    let producer = Producer::<Mail>::new(&config(), ProducerConfig::new())?;
    for to in ["ada", "busy", "always-busy", "nobody"] {
        producer.send(Record::new("mails", &Mail { to: to.into() }))?;
    }
    producer.close(Duration::from_secs(30))?;
    std::thread::spawn(|| watch_dead_letters().inspect_err(|error| eprintln!("{error}")));
    work(ShareConsumer::new(&config(), ShareConfig::new("mailers"))?)
}
