//! The check of a batch for a topic that requires schema ids.

use std::rc::Rc;

use bytes::Bytes;
use millrace_cluster::metadata::TopicImage;
use millrace_engine::kafka_batch::BatchInfo;
use millrace_net::kafka::errors::ResponseError;
use millrace_settings::TopicSettings;

use crate::{
    kafka::{
        common::check::{self, Refused},
        errors::Failure,
        schemas::{batch_ids::BatchIds, mailbox::MailboxError, validation::Rejection},
        service::Service,
    },
    node::services::NodePlatform,
    shard::view::Resolved,
};

/// As [`check::batch`], and has the registry confirm the ids.
pub(super) async fn check<P: NodePlatform>(
    service: &Rc<Service<P>>,
    topic: &TopicImage,
    partition: &Resolved,
    info: BatchInfo,
    batch: Bytes,
    settings: &TopicSettings,
    now: i64,
) -> Result<(BatchInfo, Bytes), Refused> {
    let mut ids = BatchIds::new(settings.validates_keys, settings.validates_values);
    let checked = check::batch(service, info, batch, settings, now, Some(&mut ids)).await?;
    let confirmed = match service.schemas.mailbox(&service.context.settings()) {
        Ok(mailbox) => service.schemas.check(mailbox, topic, ids, check::NAMED_MAX).await,
        Err(error) => Err(Rejection::Unchecked(error)),
    };
    let cause = match confirmed {
        Ok(()) => return Ok(checked),
        Err(Rejection::Unchecked(cause)) => cause,
        Err(Rejection::Invalid { reason, records }) => {
            let failure = Failure::new(ResponseError::InvalidRecord, reason);
            return Err(Refused { failure, records });
        }
    };
    // The registry may be back for the producer's next batch, which must not overtake this one.
    let key = partition.key;
    let note_refusal = move |service: Rc<Service<P>>| async move {
        if let Some(slot) = service.replication.slot(&key) {
            slot.refused(service.context.turn_ms());
        }
    };
    // The call fails only if the broker stops.
    _ = service.router.call(service, partition.shard, note_refusal).await;
    let code = match cause {
        MailboxError::Off => ResponseError::PolicyViolation,
        // Every producer retries it.
        MailboxError::Busy | MailboxError::Unavailable { .. } => ResponseError::NotEnoughReplicas,
    };
    Err(Failure::new(
        code,
        format!("the topic requires schema ids, which cannot be checked: {cause}"),
    )
    .into())
}
