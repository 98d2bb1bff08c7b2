//! Creates the topics that the image's variables name.

use std::{rc::Rc, time::Duration};

use millrace_net::kafka::errors::ResponseError;

use crate::{
    kafka::{common::create, service::Service},
    node::services::NodePlatform,
};

const PAUSE: Duration = Duration::from_secs(1);
/// Attempts for a topic that lacks brokers or a quorum: ten minutes' worth.
const ATTEMPTS: usize = 600;
/// Attempts between two warnings.
const WARN_EVERY: usize = 30;

pub(in crate::server) async fn create(service: Rc<Service<impl NodePlatform>>) {
    let mut missing = service.context.shared.static_settings.container_tasks.topics.clone();
    for attempt in 1..=ATTEMPTS {
        if missing.is_empty() || service.context.is_stopping() {
            return;
        }
        let results = create::topics(&service, missing.clone(), false).await;
        for (topic, result) in std::mem::take(&mut missing).into_iter().zip(results) {
            let Some(failure) = result
                .err()
                .filter(|failure| failure.error != ResponseError::TopicAlreadyExists)
            else {
                continue;
            };
            let may_pass = matches!(
                failure.error,
                ResponseError::InvalidReplicationFactor | ResponseError::NotController | ResponseError::RequestTimedOut
            );
            let tries_again = may_pass && attempt < ATTEMPTS;
            if !tries_again || attempt % WARN_EVERY == 0 {
                tracing::warn!(
                    topic = ?topic.name,
                    reason = ?failure.message,
                    tries_again,
                    "cannot create a topic of KAFKA_CREATE_TOPICS"
                );
            }
            missing.extend(tries_again.then_some(topic));
        }
        service.context.sleep(PAUSE).await;
    }
}
