//! How far a group is behind in a partition. `group describe`, the console, the metrics and the responses about share
//! groups all ask here.
//!
//! A group stands at its [`position`], and a share group at its start offset. Without a position in a partition of an
//! [assigned topic](super::classic::Group::assigned_topics), it stands at the log start offset. A new group that is
//! stuck would otherwise seem to have no lag.

use millrace_engine::Offset;

use super::offsets::Committed;
use crate::metadata::TopicImage;

/// Where a commit puts its group in `topic`, which is `None` if no topic of that name is known. Clients commit -1 for
/// no offset, and the offsets of a deleted topic stay for a moment, although a new one may have its name.
#[must_use]
pub fn position(committed: &Committed, topic: Option<&TopicImage>) -> Option<Offset> {
    let is_of_another = committed.topic_id.zip(topic).is_some_and(|(id, topic)| id != topic.id);
    (committed.offset >= Offset(0) && !is_of_another).then_some(committed.offset)
}

/// The records from `position` to the high watermark, without those that a share group has `finished`. Clients may
/// commit any offset, and the high watermark may have been read before the commit.
#[must_use]
pub fn records(position: i64, finished: i64, high_watermark: i64) -> i64 {
    high_watermark.saturating_sub(position).saturating_sub(finished).max(0)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::{Image, MetadataRecord};

    #[test]
    fn a_negative_offset_or_one_of_an_earlier_topic_is_no_position() {
        let image = Image::default().apply(&[MetadataRecord::Topic {
            id: [1; 16],
            name: "orders".into(),
        }]);
        let topic = image.topic("orders").expect("it was created");
        for (offset, topic_id, expected) in [
            (0, Some(topic.id), Some(Offset(0))),
            (7, None, Some(Offset(7))),
            (-1, Some(topic.id), None),
            (7, Some(Uuid::max()), None),
        ] {
            let committed = Committed {
                offset: Offset(offset),
                topic_id,
                ..Committed::at_start(topic.id, 0)
            };
            assert_eq!(position(&committed, Some(topic)), expected, "{committed:?}");
        }
    }

    #[test]
    fn lag_leaves_out_finished_records_and_is_never_negative() {
        assert_eq!(records(3, 2, 10), 5);
        assert_eq!(records(i64::MAX, 2, 10), 0);
    }
}
