//! Size limits for a node's list of images.

use shoal_model::messages::images::{
    HOLDINGS_MAX, HeldImage, IndexPin, NAMES_PER_IMAGE_MAX, PLATFORMS_PER_IMAGE_MAX, Pin,
};
use shoal_model::primitives::error::printable_bytes;
use shoal_model::spec::Platform;

/// Maximum number of bytes that one node's list may use in the leader's memory. This is enough for
/// [`HOLDINGS_MAX`] ordinary images.
const LIST_BYTES_MAX: usize = 8 << 20;

/// The memory that a digest uses in the leader's index, which is also a name's overhead in addition
/// to its text.
const DIGEST_BYTES: usize = 512;
const NAME_BYTES_MIN: usize = 256;

/// Maximum length in bytes of a media type, an operating system or an architecture.
const WORD_BYTES_MAX: usize = 128;

/// Returns as much of the list as fits the limit, with each image bounded.
pub(super) fn bounded(list: Vec<HeldImage>) -> Vec<HeldImage> {
    let mut bytes = 0;
    let fits = |held: &HeldImage| {
        let names = held.names.iter().map(|(name, _)| name.registry().len() + name.path().len());
        let names_bytes = names.map(|text| NAME_BYTES_MIN + text).sum::<usize>();
        // The leader lists each platform as a separate image.
        let entries = 1 + held.index.as_ref().map_or(0, |index| index.manifests.len());
        bytes += entries * (names_bytes + held.digests().count() * DIGEST_BYTES);
        bytes <= LIST_BYTES_MAX
    };
    exact(list.into_iter().take(HOLDINGS_MAX).map(holding).take_while(fits).collect(), HOLDINGS_MAX)
}

fn holding(reported: HeldImage) -> HeldImage {
    let HeldImage { pin, aliases, names, home_made, borrowed, named_at, essence, index } = reported;
    HeldImage {
        pin: manifest(pin),
        index: index.map(|IndexPin { digest, media_type, bytes, manifests }| IndexPin {
            digest,
            media_type: word(&media_type),
            bytes: size(bytes),
            manifests: exact(manifests, PLATFORMS_PER_IMAGE_MAX)
                .into_iter()
                .map(manifest)
                .collect(),
        }),
        aliases: exact(aliases, NAMES_PER_IMAGE_MAX),
        names: exact(names, NAMES_PER_IMAGE_MAX),
        home_made,
        borrowed,
        // These timestamps need no validation: they are only compared, and a plain worker's
        // timestamp is never decisive.
        named_at: exact(named_at, NAMES_PER_IMAGE_MAX),
        essence,
    }
}

fn manifest(reported: Pin) -> Pin {
    let Pin { digest, media_type, bytes, platform: Platform { os, architecture } } = reported;
    let platform = Platform { os: word(&os), architecture: word(&architecture) };
    Pin { digest, media_type: word(&media_type), bytes: size(bytes), platform }
}

fn word(text: &str) -> String {
    printable_bytes(text, WORD_BYTES_MAX)
}

/// Caps a size at `i64::MAX`, because Docker's clients read it as a signed number.
fn size(bytes: u64) -> u64 {
    bytes.min(u64::MAX >> 1)
}

/// Truncates a list, and frees its spare capacity.
fn exact<T>(mut list: Vec<T>, len_max: usize) -> Vec<T> {
    list.truncate(len_max);
    list.shrink_to_fit();
    list
}
