//! The tag by which a daemon recognises its own kernel objects, and the names that are made from
//! it.

/// Marks the kernel objects of one daemon: six lower-case letters or digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstanceTag(String);

impl InstanceTag {
    /// The length of a tag. Together with a two-character prefix and a seven-character suffix, it
    /// fits `IFNAMSIZ` (15 characters).
    pub const LEN: usize = 6;

    /// Derives a tag from any text that permanently identifies the instance, such as its data root.
    pub fn derive(name: &str) -> Self {
        let mut hash = fnv(name.as_bytes());
        let tag = (0..Self::LEN).map(|_| take_digit(&mut hash)).collect();
        Self(tag)
    }

    /// The tag as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Prefix of every link of this instance.
    pub(crate) fn link_prefix(&self) -> String {
        format!("s{}", self.0)
    }

    /// Returns the name prefixes of this instance's bridges and of the links attached to them.
    pub(crate) fn local_prefixes(&self) -> [String; 2] {
        [format!("s{}-", self.0), format!("s{}v", self.0)]
    }

    /// Returns the name of the host's end of a container's overlay interface.
    pub(crate) fn overlay_link_name(&self, container: &str, interface: &str) -> String {
        let mut hash = fnv(format!("{container}/{interface}").as_bytes());
        let digits: String = (0..7).map(|_| take_digit(&mut hash)).collect();
        format!("s{}o{digits}", self.0)
    }

    /// The name of the default bridge.
    pub fn default_bridge(&self) -> String {
        format!("s{}-br0", self.0)
    }

    /// Returns the name of the host's end of the veth pair for `key`, which consists of a network
    /// and an address. The next owner of that address can find a leftover link by this name. With
    /// `apart`, the name marks a link that is isolated from the other such links.
    pub fn veth_name(&self, key: &str, apart: bool) -> String {
        let mut hash = fnv(key.as_bytes());
        let mut name = if apart { self.apart_prefix() } else { format!("s{}v", self.0) };
        name.extend((name.len()..15).map(|_| take_digit(&mut hash)));
        name
    }

    pub(crate) fn apart_prefix(&self) -> String {
        format!("s{}v_", self.0)
    }

    /// The link group that marks links with user-chosen names as ours. The kernel sets it
    /// atomically when it creates a link.
    pub(crate) fn link_group(&self) -> u32 {
        0x5300_0000 | (fnv(self.0.as_bytes()) & 0xff_ffff) as u32
    }

    /// Whether the number is the [`Self::link_group`] of any instance.
    pub(crate) const fn is_mark(number: u32) -> bool {
        number >> 24 == 0x53
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        (text.len() == Self::LEN).then(|| Self(text.to_owned()))
    }

    pub(crate) fn table_name(&self) -> String {
        format!("shoal-{}", self.0)
    }
}

/// FNV-1a, 64 bits: stable between versions, unlike the standard library's hasher.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn take_digit(hash: &mut u64) -> char {
    const DIGITS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    let digit = DIGITS[(*hash % 36) as usize];
    *hash /= 36;
    char::from(digit)
}
