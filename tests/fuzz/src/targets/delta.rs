//! Fuzzes the delta that a client sends instead of the whole build context.

use super::target::Target;
use shoal_delta::{Base, Encoder, apply};
use std::sync::LazyLock;

pub(super) const TARGET: Target = Target { name: "delta", run, seeds, words: "shoal-d1 C L E" };

const STREAM_BYTES_MAX: u64 = 1 << 20;

/// The stream of the last build, long enough for several chunks.
static FIRST: LazyLock<Vec<u8>> = LazyLock::new(|| {
    (0_u32..20_000).flat_map(|number| format!("line {number}\n").into_bytes()).collect()
});

static BASE: LazyLock<Base> = LazyLock::new(|| {
    let mut kept = tempfile::NamedTempFile::new().expect("a temporary file");
    let delta = encode(&Base::default(), &FIRST);
    apply(&Base::default(), &mut delta.as_slice(), &mut kept, STREAM_BYTES_MAX).expect("a base");
    Base::open(kept.path())
});

/// Uses the input twice: as a malicious delta, and as bytes that a user has inserted into the build
/// context.
fn run(input: &[u8]) {
    let mut output = Vec::new();
    if let Ok(applied) = apply(&BASE, &mut &*input, &mut output, STREAM_BYTES_MAX) {
        assert!(applied.bytes <= STREAM_BYTES_MAX.min(output.len() as u64));
    }

    let stream = [&FIRST[..50_000], input, &FIRST[50_000..]].concat();
    let delta = encode(&BASE, &stream);
    output.clear();
    let applied = apply(&BASE, &mut delta.as_slice(), &mut output, STREAM_BYTES_MAX);
    output.truncate(applied.expect("the encoder's delta applies").bytes as usize);
    assert!(output == stream, "the receiver has other bytes than the sender");
}

fn seeds() -> Vec<Vec<u8>> {
    [&FIRST[..], &FIRST[..10], &[]].map(|stream| encode(&BASE, stream)).into()
}

fn encode(base: &Base, stream: &[u8]) -> Vec<u8> {
    let mut encoder = Encoder::new(&base.fingerprints());
    [encoder.push(stream), encoder.finish()].concat()
}
