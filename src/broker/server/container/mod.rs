//! What a start in the container image does for the variables of Kafka's images. `src/settings/container/` reads them.

pub(super) mod discovery;
pub(super) mod first_topics;
pub(super) mod shared_ca;
