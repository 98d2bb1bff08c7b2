//! Checks that the keys and values of a batch name schemas of their topic's subjects. A shard remembers the ids that
//! the registry has confirmed, so most batches need no other thread.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::HashSet,
};

use millrace_cluster::metadata::TopicImage;
use millrace_settings::BrokerSettings;
use millrace_values::SchemaId;
use uuid::Uuid;

use super::{
    batch_ids::{BatchIds, IDS_MAX, PARTS},
    mailbox::{Mailbox, MailboxError},
};

/// Ids that a shard remembers. With more it forgets all of them.
const CONFIRMED_MAX: usize = 20_000;

/// Why a batch is not appended.
#[derive(Debug)]
pub(crate) enum Rejection {
    Invalid {
        reason: String,
        /// Indexes of invalid records in rising order, with what is wrong.
        records: Vec<(i32, String)>,
    },
    Unchecked(MailboxError),
}

#[derive(PartialEq, Eq, Hash)]
struct Confirmed {
    topic: Uuid,
    /// An index of [`PARTS`].
    part: usize,
    id: SchemaId,
}

/// A shard's way to the registry, and the ids that the registry has confirmed.
#[derive(Default)]
pub struct Schemas {
    mailbox: OnceCell<Mailbox>,
    confirmed: RefCell<HashSet<Confirmed>>,
    /// The registry's generation for which `confirmed` holds.
    generation: Cell<u64>,
}

impl Schemas {
    /// The registry calls this once on each shard.
    pub fn connect(&self, mailbox: Mailbox) {
        assert!(self.mailbox.set(mailbox).is_ok(), "a node has one registry");
    }

    pub fn mailbox(&self, settings: &BrokerSettings) -> Result<&Mailbox, MailboxError> {
        self.mailbox.get().ok_or(match settings.registry_listen {
            Some(_) => MailboxError::Busy,
            None => MailboxError::Off,
        })
    }

    /// Checks the ids of a batch whose records were all walked. At most `named_max` records are named.
    pub(crate) async fn check(
        &self,
        mailbox: &Mailbox,
        topic: &TopicImage,
        batch: BatchIds,
        named_max: usize,
    ) -> Result<(), Rejection> {
        let mut first_reason = None;
        let mut records = Vec::new();
        for (part, found) in batch.finish().iter().enumerate() {
            let name = PARTS[part].name;
            if found.ids.len() > IDS_MAX {
                let reason = format!("the {name}s of a batch name more than {IDS_MAX} schemas: send smaller batches");
                return Err(Rejection::Invalid { reason, records });
            }
            let unknown = self.unknown(mailbox, topic, part, &found.ids).await;
            let unknown = unknown.map_err(Rejection::Unchecked)?;
            let topic = &topic.name;
            let flaw = |id: Option<SchemaId>| match id {
                None => Some(format!(
                    "the {name} names no schema: topic {topic} needs a serializer that uses the schema registry"
                )),
                Some(id) if unknown.contains(&id) => {
                    Some(format!("schema {id} is not a version of the subject {topic}-{name}"))
                }
                Some(_) => None,
            };
            if let Some(reason) = found.ids.iter().find_map(|id| flaw(*id)) {
                first_reason.get_or_insert(reason);
                let flawed = found.runs.iter().filter_map(|run| Some((run, flaw(run.id)?)));
                let each =
                    flawed.flat_map(|(run, flaw)| (run.first..=run.last).map(move |index| (index, flaw.clone())));
                records.extend(each.take(named_max));
            }
        }
        let Some(reason) = first_reason else { return Ok(()) };
        records.sort_by_key(|(index, _)| *index);
        records.dedup_by_key(|(index, _)| *index);
        records.truncate(named_max);
        Err(Rejection::Invalid { reason, records })
    }

    /// Those of `ids` that the subject of the topic's `part` lacks.
    async fn unknown(
        &self,
        mailbox: &Mailbox,
        topic: &TopicImage,
        part: usize,
        ids: &[Option<SchemaId>],
    ) -> Result<Vec<SchemaId>, MailboxError> {
        let generation = mailbox.generation();
        if self.generation.replace(generation) != generation || self.confirmed.borrow().len() >= CONFIRMED_MAX {
            self.confirmed.take();
        }
        let entry = |id: &SchemaId| Confirmed {
            topic: topic.id,
            part,
            id: *id,
        };
        let is_new = |id: &SchemaId| !self.confirmed.borrow().contains(&entry(id));
        let new: Vec<SchemaId> = ids.iter().flatten().copied().filter(is_new).collect();
        if new.is_empty() {
            return Ok(new);
        }
        let subject = format!("{}-{}", topic.name, PARTS[part].name);
        let unknown = mailbox.unknown(subject, new.clone()).await?;
        // Otherwise a version may have been deleted since the registry has looked.
        if self.generation.get() == generation {
            let known = new.iter().filter(|id| !unknown.contains(id));
            self.confirmed.borrow_mut().extend(known.map(entry));
        }
        Ok(unknown)
    }
}
