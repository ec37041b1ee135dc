//! Decodes a message with a limit on the number of fields.
//!
//! prost builds the whole message at once. An empty nested message takes two bytes on the wire and
//! up to several hundred in memory, so a bound on the bytes is not enough.

use bytes::{Buf, Bytes};
use prost::Message;

/// The most reads from the buffer while one message is decoded. prost reads two or three times for
/// each field, so this allows more than 65,536 fields, on all nesting levels together.
const READS_MAX: usize = 1 << 18;

/// The bytes are not a valid message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a protobuf message is malformed, or has too many fields")]
pub struct Malformed;

/// Decodes a message that the other side has sent.
pub fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, Malformed> {
    let mut input = Metered { bytes, reads_left: READS_MAX };
    M::decode(&mut input).ok().filter(|_| input.reads_left > 0).ok_or(Malformed)
}

/// A buffer that counts reads. Once the limit is reached, it returns only bytes that can't start a
/// field, so decoding fails.
struct Metered {
    bytes: Bytes,
    reads_left: usize,
}

impl Buf for Metered {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        const INVALID: &[u8] = &[0xff; 16];
        if self.reads_left > 0 {
            &self.bytes
        } else {
            &INVALID[..self.bytes.len().min(INVALID.len())]
        }
    }

    fn advance(&mut self, count: usize) {
        self.reads_left = self.reads_left.saturating_sub(1);
        self.bytes.advance(count);
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        self.bytes.split_to(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::control::{BytesMessage, Exporter, SolveRequest};

    fn with_exporters(count: usize) -> Bytes {
        let one = SolveRequest { exporters: vec![Exporter::default()], ..SolveRequest::default() };
        one.encode_to_vec().repeat(count).into()
    }

    #[test]
    fn decoding_stops_early_in_a_flood_of_empty_messages() {
        assert_eq!(
            decode::<SolveRequest>(with_exporters(1 << 16)).unwrap().exporters.len(),
            1 << 16
        );
        assert_eq!(decode::<SolveRequest>(with_exporters(1 << 20)).err(), Some(Malformed));
        let mut request = SolveRequest::default();
        request.merge(Metered { bytes: with_exporters(1000), reads_left: 20 }).unwrap_err();
        assert_eq!(request.exporters.len(), 10);
    }

    #[test]
    fn data_that_looks_like_fields_is_not_counted() {
        let message = BytesMessage { data: with_exporters(1 << 20).into() };
        assert!(decode(message.encode_to_vec().into()) == Ok(message));
    }
}
