//! Finds the schema ids in the keys, values and headers of a batch, while its records are walked in pieces.

use millrace_records::record_walk::{FieldKind, Fields};
use millrace_values::SchemaId;

/// Different ids in the keys of one batch, or in its values.
pub(super) const IDS_MAX: usize = 1_000;
/// Runs of records with the same id that are kept, to name the invalid records.
const RUNS_MAX: usize = 10_000;
/// A magic byte and a GUID. The name of a header that has one is no longer.
const HEAD_BYTES: usize = 17;
/// What differs between the key and the value.
pub(super) const PARTS: [RecordPart; 2] = [
    RecordPart {
        name: "key",
        header: b"__key_schema_id",
    },
    RecordPart {
        name: "value",
        header: b"__value_schema_id",
    },
];

pub(super) struct RecordPart {
    pub(super) name: &'static str,
    header: &'static [u8],
}

/// The start of a field.
#[derive(Clone, Copy, Default)]
struct Head {
    bytes: [u8; HEAD_BYTES],
    filled: usize,
    /// `None` for a null field.
    length: Option<usize>,
}

impl Head {
    fn start(&self) -> &[u8] {
        &self.bytes[..self.filled]
    }
}

/// Consecutive records that name the same schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Run {
    pub(super) first: i32,
    pub(super) last: i32,
    /// `None` if the records name no schema.
    pub(super) id: Option<SchemaId>,
}

/// The ids in the keys of a batch, or in its values.
#[derive(Default)]
pub(super) struct PartIds {
    is_checked: bool,
    field: Head,
    /// The value of the record's last header that may have the id.
    header: Option<Head>,
    pub(super) runs: Vec<Run>,
    /// All different ids, and one more if there are too many. `None` stands for records without one.
    pub(super) ids: Vec<Option<SchemaId>>,
}

impl PartIds {
    fn end_record(&mut self, index: i32) {
        let header = self.header.take();
        if !self.is_checked || self.field.length.is_none() {
            return;
        }
        let id = SchemaId::at_start_of(header.as_ref().unwrap_or(&self.field).start());
        if let Some(run) = self.runs.last_mut().filter(|run| run.id == id && run.last + 1 == index) {
            run.last = index;
            return;
        }
        if self.ids.len() <= IDS_MAX && !self.ids.contains(&id) {
            self.ids.push(id);
        }
        if self.runs.len() < RUNS_MAX {
            self.runs.push(Run {
                first: index,
                last: index,
                id,
            });
        }
    }
}

/// Where the bytes of the current field go.
#[derive(Clone, Copy)]
enum Target {
    Nowhere,
    Field(usize),
    HeaderName,
    Header(usize),
}

/// Collects the schema ids of a batch while its records are walked.
pub(crate) struct BatchIds {
    parts: [PartIds; 2],
    header_name: Head,
    target: Target,
    /// Index of the current record; -1 before the first.
    index: i32,
}

impl BatchIds {
    pub(crate) fn new(checks_keys: bool, checks_values: bool) -> Self {
        let part = |is_checked| PartIds {
            is_checked,
            ..PartIds::default()
        };
        Self {
            parts: [part(checks_keys), part(checks_values)],
            header_name: Head::default(),
            target: Target::Nowhere,
            index: -1,
        }
    }

    /// The ids of the keys and of the values, once all records were walked.
    pub(super) fn finish(mut self) -> [PartIds; 2] {
        self.end_record();
        self.parts
    }

    fn end_record(&mut self) {
        for part in &mut self.parts {
            part.end_record(self.index);
        }
        self.index += 1;
    }

    #[inline]
    fn head(&mut self) -> Option<&mut Head> {
        match self.target {
            Target::Nowhere => None,
            Target::Field(part) => Some(&mut self.parts[part].field),
            Target::HeaderName => Some(&mut self.header_name),
            Target::Header(part) => Some(self.parts[part].header.get_or_insert_default()),
        }
    }
}

impl Fields for BatchIds {
    #[inline]
    fn begin(&mut self, kind: FieldKind, length: Option<usize>) {
        if kind == FieldKind::Key {
            self.end_record();
        }
        self.target = match kind {
            FieldKind::Key if self.parts[0].is_checked => Target::Field(0),
            FieldKind::Value if self.parts[1].is_checked => Target::Field(1),
            FieldKind::HeaderName => Target::HeaderName,
            FieldKind::HeaderValue => {
                let name = &self.header_name;
                let is_named =
                    |part: &RecordPart| name.length == Some(part.header.len()) && name.start() == part.header;
                PARTS.iter().position(is_named).map_or(Target::Nowhere, Target::Header)
            }
            _ => Target::Nowhere,
        };
        if let Some(head) = self.head() {
            head.filled = 0;
            head.length = length;
        }
    }

    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        let Some(head) = self.head() else { return };
        match bytes.first_chunk() {
            Some(all) if head.filled == 0 => {
                head.bytes = *all;
                head.filled = HEAD_BYTES;
            }
            _ => {
                let count = bytes.len().min(HEAD_BYTES - head.filled);
                head.bytes[head.filled..][..count].copy_from_slice(&bytes[..count]);
                head.filled += count;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_records::{
        Record,
        kafka_batch::{self, BATCH_HEADER_LEN},
        record_walk::RecordWalk,
        writer,
    };
    use uuid::Uuid;

    use super::*;

    fn record(value: Option<&[u8]>, headers: &[(&'static str, &[u8])]) -> Record {
        let header = |(name, value): &(&'static str, &[u8])| (Bytes::from(*name), Some(Bytes::copy_from_slice(value)));
        Record {
            key: Some(Bytes::from_static(b"plain key")),
            value: value.map(Bytes::copy_from_slice),
            headers: headers.iter().map(header).collect(),
            ..Record::default()
        }
    }

    #[test]
    fn ids_do_not_depend_on_how_the_records_are_cut_into_pieces() {
        let seven = b"\0\0\0\0\x07 and a payload that is longer than a GUID";
        let guid = [1; 17];
        let batch = writer::encode(
            &[
                record(Some(seven), &[]),
                record(Some(&seven[..5]), &[("trace", &guid), ("__value_schema_id_", &guid)]),
                record(None, &[]),
                record(Some(seven), &[("__value_schema_id", &guid), ("other", b"")]),
                record(Some(&seven[..4]), &[("__key_schema_id", &guid)]),
                record(Some(b""), &[]),
                record(
                    Some(b"{}"),
                    &[("__value_schema_id", &guid), ("__value_schema_id", seven)],
                ),
            ],
            (-1, -1),
            -1,
        );
        let info = kafka_batch::header(&batch).expect("a batch");
        let run = |first, last, id| Run { first, last, id };
        let expected = [
            run(0, 1, Some(SchemaId::Number(7))),
            run(3, 3, Some(SchemaId::Guid(Uuid::from_bytes([1; 16])))),
            run(4, 5, None),
            run(6, 6, Some(SchemaId::Number(7))),
        ];
        for piece_bytes in 1..batch.len() {
            let mut ids = BatchIds::new(false, true);
            let mut walk = RecordWalk::new(&info);
            for piece in batch[BATCH_HEADER_LEN..].chunks(piece_bytes) {
                walk.push(piece, &mut |_, _, _| {}, &mut ids).expect("valid");
            }
            let [keys, values] = ids.finish();
            assert_eq!(values.runs, expected, "pieces of {piece_bytes} bytes");
            assert_eq!(values.ids.len(), 3);
            assert_eq!(keys.runs, []);
        }
    }
}
