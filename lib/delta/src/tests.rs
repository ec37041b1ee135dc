//! Streams that are sent one after the other.

use crate::format::{CHUNK_BYTES_MAX, fingerprint};
use crate::{Base, DeltaError, Encoder, apply};
use tempfile::NamedTempFile;

const STREAM_BYTES: usize = 1 << 20;

#[test]
fn a_change_costs_the_chunks_around_it() {
    let first = noise(STREAM_BYTES);
    let inserted = [&first[..500_000], &b"one more line\n"[..], &first[500_000..]].concat();
    let swapped = [&first[400_000..], &first[..400_000]].concat();
    for (second, bytes_max) in [
        (&first[..], 100),
        (&inserted[..], 2 * CHUNK_BYTES_MAX),
        (&first[7..], 2 * CHUNK_BYTES_MAX),
        (&swapped[..], 4 * CHUNK_BYTES_MAX),
        (&first[..0], 100),
    ] {
        let kept = keep(&first);
        let base = Base::open(kept.path());
        let delta = encode(&base, second, 10_000);
        assert!(delta.len() <= bytes_max, "{} bytes", delta.len());
        assert!(decode(&base, &delta).unwrap() == second);
    }
}

#[test]
fn the_pieces_in_which_a_stream_comes_change_nothing() {
    let stream = [noise(200_000), vec![0; 300_000], noise(70_000)].concat();
    let whole = encode(&Base::default(), &stream, STREAM_BYTES);
    assert!(encode(&Base::default(), &stream, 777) == whole);
    let kept = keep(&stream);
    let base = Base::open(kept.path());
    assert!(decode(&base, &encode(&base, &stream, 777)).unwrap() == stream);
}

#[test]
fn a_base_that_was_replaced_removed_or_damaged_is_noticed() {
    let stream = noise(200_000);
    let kept = keep(&stream);
    let delta = encode(&Base::open(kept.path()), &stream, STREAM_BYTES);
    let whole = encode(&Base::default(), &stream, STREAM_BYTES);
    let bytes = std::fs::read(kept.path()).unwrap();
    let mut flipped = bytes.clone();
    flipped[100_000] ^= 1;
    let other = std::fs::read(keep(&stream[1..]).path()).unwrap();
    for content in [other, Vec::new(), flipped, bytes[..bytes.len() - 1].to_vec()] {
        std::fs::write(kept.path(), content).unwrap();
        let base = Base::open(kept.path());
        assert!(matches!(decode(&base, &delta), Err(DeltaError::Stale)));
        assert!(decode(&base, &whole).unwrap() == stream);
    }
}

#[test]
fn a_delta_that_breaks_off_or_breaks_a_bound_is_refused() {
    let base = Base::default();
    let delta = encode(&base, b"short", 5);
    for length in 0..delta.len() {
        assert!(decode(&base, &delta[..length]).is_err(), "{length}");
    }
    let head = &delta[..24];
    for steps in
        [&b"L\xff\xff\xff\xff"[..], b"C\xff\xff\xff\xff\x02\0\0\0E", b"L\0\0\0\0L\0\0\0\0E", b"?"]
    {
        assert!(matches!(decode(&base, &[head, steps].concat()), Err(DeltaError::Malformed)));
    }
    let applied = apply(&base, &mut delta.as_slice(), &mut Vec::new(), 4);
    assert!(matches!(applied, Err(DeltaError::TooLarge(4))));
}

/// Bytes that have no repetition in them, and are the same in each run.
fn noise(bytes: usize) -> Vec<u8> {
    (0_u32..).flat_map(|number| fingerprint(&number.to_le_bytes())).take(bytes).collect()
}

fn encode(base: &Base, stream: &[u8], piece_bytes: usize) -> Vec<u8> {
    let mut encoder = Encoder::new(&base.fingerprints());
    let start: Vec<u8> = stream.chunks(piece_bytes).flat_map(|piece| encoder.push(piece)).collect();
    [start, encoder.finish()].concat()
}

fn decode(base: &Base, mut delta: &[u8]) -> Result<Vec<u8>, DeltaError> {
    let mut output = Vec::new();
    let applied = apply(base, &mut delta, &mut output, u64::MAX)?;
    output.truncate(applied.bytes as usize);
    Ok(output)
}

/// Returns a base file that contains this stream.
fn keep(stream: &[u8]) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    let delta = encode(&Base::default(), stream, STREAM_BYTES);
    assert!(apply(&Base::default(), &mut delta.as_slice(), &mut file, u64::MAX).unwrap().is_base);
    file
}
