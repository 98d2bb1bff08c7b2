//! Varints and tagged fields of the records that Kafka's coordinators write (KIP-482).

use bytes::BufMut;

/// Kafka's unsigned varints are those of Protocol Buffers.
pub(crate) fn put_varint(out: &mut Vec<u8>, n: usize) {
    prost::encode_length_delimiter(n, out).expect("a vector has room");
}

pub(crate) fn varint(from: &mut &[u8]) -> Option<usize> {
    prost::decode_length_delimiter(from).ok()
}

/// Writes the fields that have a value. Their tags must rise.
pub(crate) fn put_tagged(out: &mut Vec<u8>, fields: &[(usize, Option<Vec<u8>>)]) {
    let present = fields.iter().filter_map(|(tag, field)| Some((*tag, field.as_ref()?)));
    put_varint(out, present.clone().count());
    for (tag, field) in present {
        put_varint(out, tag);
        put_varint(out, field.len());
        out.put_slice(field);
    }
}

pub(crate) fn for_each_tagged(from: &mut &[u8], mut visit: impl FnMut(usize, &[u8]) -> Option<()>) -> Option<()> {
    for _ in 0..varint(from)? {
        let (tag, len) = (varint(from)?, varint(from)?);
        visit(tag, from.split_off(..len)?)?;
    }
    Some(())
}
