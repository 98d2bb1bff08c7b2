//! Turns each order into an invoice, at least once, until SIGTERM.

use std::{error::Error, time::Duration};

use millrace_client::producer::Record;
use millrace_client::{Config, Consumer, ConsumerConfig, Handling};
use millrace_client::{Producer, ProducerConfig, Raw, Tokio};
use tokio::signal::unix::{SignalKind, signal};

#[derive(serde::Deserialize)]
struct Order {
    id: String,
    cents: u64,
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt::init();
    let mut terminate = signal(SignalKind::terminate())?;
    let config = Config::new(std::env::var("BOOTSTRAP").unwrap_or("127.0.0.1:9092".into()));
    let producer = Producer::<Raw, _>::with_runtime(&config, ProducerConfig::new(), Tokio)?;
    // A record is committed only after the next one is asked for, or at `close`.
    let settings = ConsumerConfig::new().group("billing").auto_commit(Duration::from_secs(1));
    let mut consumer = Consumer::<Raw, _>::with_runtime(&config, settings, Tokio)?;
    consumer.subscribe(["orders"])?;
    loop {
        // The signal cancels only the wait, never the work on a record.
        let received = tokio::select! {
            _ = terminate.recv() => break,
            received = consumer.recv() => received,
        };
        let record = match received {
            Ok(record) => record,
            Err(error) if error.handling() == Handling::Stop => return Err(error.into()),
            Err(error) => {
                tracing::warn!(%error);
                continue;
            }
        };
        let delivery = match serde_json::from_slice::<Order>(record.value().unwrap_or_default()) {
            Ok(Order { id, cents }) => {
                let invoice = serde_json::json!({ "order": id, "cents": cents }).to_string();
                producer.send(Record::new("invoices", &invoice).key(&id)).await?
            }
            Err(error) => {
                tracing::warn!(%error, offset = record.offset(), "not an order");
                let copy = Record::nullable("orders.invalid", record.value());
                producer.send(copy.key(&record.key())).await?
            }
        };
        // A failure ends the service without `close`, so the record is read again.
        delivery.await?;
    }
    consumer.close(Duration::from_secs(10)).await?;
    Ok(producer.close(Duration::from_secs(10)).await?)
}
