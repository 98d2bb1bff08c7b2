//! Validates dead letters as [`check`] does a client's batches.

use std::{
    rc::{Rc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures_lite::future::BoxedLocal;
use millrace_engine::kafka_batch::BatchInfo;
use millrace_settings::TopicSettings;

use super::check;
use crate::{
    error::BrokerError, kafka::service::Service, node::services::NodePlatform, share::dead_letters::Validator,
};

/// Makes a shard's service the validator of the dead letters for its partitions.
pub(crate) fn validate_with(service: &Rc<Service<impl NodePlatform>>) {
    service.node.dead_letters.validated_by(Rc::downgrade(service));
}

impl<P: NodePlatform> Validator for Weak<Service<P>> {
    fn validate(
        &self,
        (info, batch): (BatchInfo, Bytes),
        topic: Rc<TopicSettings>,
    ) -> BoxedLocal<Result<(BatchInfo, Bytes), String>> {
        let service = self.upgrade();
        Box::pin(async move {
            let service = service.ok_or_else(|| BrokerError::Stopping.to_string())?;
            // A broker has set the timestamps. If its clock or this one is wrong, a refusal would lose the letters.
            let topic = TopicSettings {
                message_timestamp_before_max: Duration::MAX,
                message_timestamp_after_max: Duration::MAX,
                ..TopicSettings::clone(&topic)
            };
            let checked = check::batch(&service, info, batch, &topic, service.context.wall_ms(), None).await;
            checked.map_err(|refused| refused.failure.message.to_string())
        })
    }
}
