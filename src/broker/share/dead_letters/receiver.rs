//! Appends a batch of dead letters on the shard that leads the receiving partition.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_cluster::{
    access::letter_topics::is_own_topic,
    controller::leadership,
    metadata::{TopicImage, record::encode},
    share::dead_letters::{Appended, DeadLetterError},
};
use millrace_engine::{
    PartitionKey,
    kafka_batch::{self, BatchInfo},
};
use millrace_settings::TopicSettings;

use super::{DeadLetters, refused, unavailable};
use crate::shard::view::check_unguarded;
use crate::{
    error::BrokerError,
    partitions::{Append, AppendRequest, append::Origin},
    replication::services::Platform,
    shard::topics::is_internal,
};

/// Longest wait for room in the queue and for the followers. It is below the timeout of a call.
const APPEND_PATIENCE: Duration = Duration::from_secs(4);

/// The checks and changes that Produce applies to a client's batch.
pub trait Validator {
    /// Checks a batch and adapts it to a topic's settings. The error says why it is refused.
    fn validate(
        &self,
        batch: (BatchInfo, Bytes),
        topic: Rc<TopicSettings>,
    ) -> BoxedLocal<Result<(BatchInfo, Bytes), String>>;
}

/// Handles a call that carries a batch of dead letters.
pub(super) async fn serve<P: Platform>(this: Option<Rc<DeadLetters<P>>>, key: PartitionKey, batch: Bytes) -> Bytes {
    let appended = match this {
        Some(this) => this.append(key, batch).await,
        None => Err(unavailable(BrokerError::Stopping)),
    };
    encode(&appended).into()
}

impl<P: Platform> DeadLetters<P> {
    /// Sets what validates the batches. Without one, as in the simulation, only their format is checked.
    ///
    /// # Panics
    /// At the second time.
    pub(crate) fn validated_by(&self, validator: impl Validator + 'static) {
        let first = self.validator.set(Box::new(validator));
        assert!(first.is_ok(), "there is one validator");
    }

    /// The settings of a topic, if it takes dead letters.
    pub(super) fn accepting(&self, topic: &TopicImage) -> Result<Rc<TopicSettings>, DeadLetterError> {
        let settings = self.replication.context.topic_settings(topic);
        match is_own_topic(&topic.name) || settings.errors_deadletterqueue_group_enable && !is_internal(&topic.name) {
            true => Ok(settings),
            false => Err(DeadLetterError::NotAccepted {
                topic: topic.name.clone(),
            }),
        }
    }

    async fn append(&self, key: PartitionKey, batch: Bytes) -> Appended {
        let (context, view) = (&self.replication.context, self.replication.context.view());
        let found = view.image.find(&key.topic, key.partition);
        let (topic, partition) = found.ok_or_else(|| unavailable(BrokerError::UnknownPartition))?;
        // This node's metadata may lag. If the topic has really opted out, the sender finds that itself.
        let settings = self.accepting(topic).map_err(unavailable)?;
        check_unguarded(&view.image, topic).map_err(unavailable)?;
        let (epoch, min_insync) = (
            partition.leader_epoch,
            leadership::min_insync(&view.image, topic, partition),
        );
        drop(view);
        let (info, len) = kafka_batch::parse(&batch).map_err(refused)?;
        if len != batch.len() || info.producer_id >= 0 {
            return Err(refused("dead letters come in one batch, without a producer"));
        }
        let batch = match self.validator.get() {
            Some(validator) => match validator.validate((info, batch), settings).await {
                Err(_) if context.is_stopping() => return Err(unavailable(BrokerError::Stopping)),
                validated => validated.map_err(refused)?,
            },
            None => (info, batch),
        };
        let append = Append {
            key,
            epoch,
            batches: vec![batch],
            min_insync,
        };
        let committed = async {
            let request = AppendRequest::batches(append, Origin::Client);
            request.submit(&self.replication).await?.committed().await
        };
        let late = async {
            context.sleep(APPEND_PATIENCE).await;
            Err(BrokerError::AcknowledgementTimeout)
        };
        futures_lite::future::or(committed, late).await.map_err(unavailable)
    }
}
