//! Sets and maps, and their elements.

use super::attrs::Attrs;

const NFT_SET_INTERVAL: u32 = 0x4;
const NFT_SET_MAP: u32 = 0x8;
const NFT_SET_TIMEOUT: u32 = 0x10;
const NFT_SET_EVAL: u32 = 0x20;

/// The type of the values in a `verdict` map, `NFT_DATA_VERDICT`.
const TYPE_VERDICT: u32 = 0xffff_ff00;

/// The properties of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SetDefinition {
    /// Type and length in bytes of the keys.
    pub(crate) key: (u32, u32),
    /// The type of the values, if the set is a map.
    pub(crate) value: SetValue,
    /// Whether the keys are ranges.
    pub(crate) interval: bool,
    /// If set, the set is dynamic: rules add its elements, and each expires this many milliseconds
    /// after it was last updated.
    pub(crate) learns_for_ms: Option<u64>,
    /// The maximum number of elements, or `None` for no limit.
    pub(crate) size_max: Option<u32>,
}

impl SetDefinition {
    /// A set of single keys.
    pub(crate) const fn of(key: (u32, u32)) -> Self {
        Self { key, value: SetValue::None, interval: false, learns_for_ms: None, size_max: None }
    }

    /// Turns the set into a map with this type of value.
    pub(crate) const fn to(self, value: SetValue) -> Self {
        Self { value, ..self }
    }

    /// Turns the set into one over ranges of keys.
    pub(crate) const fn ranges(self) -> Self {
        Self { interval: true, ..self }
    }

    pub(super) fn attributes(self, attrs: Attrs, more_flags: u32) -> Attrs {
        let map = if self.value == SetValue::None { 0 } else { NFT_SET_MAP };
        let interval = if self.interval { NFT_SET_INTERVAL } else { 0 };
        let learns = match self.learns_for_ms {
            Some(_) => NFT_SET_TIMEOUT | NFT_SET_EVAL,
            None => 0,
        };
        let mut attrs = attrs
            .be32(3, map | interval | learns | more_flags)
            .be32(4, self.key.0)
            .be32(5, self.key.1);
        match self.value {
            SetValue::None => {}
            SetValue::Verdict => attrs = attrs.be32(6, TYPE_VERDICT),
            SetValue::Data(kind, bytes) => attrs = attrs.be32(6, kind).be32(7, bytes),
        }
        if let Some(size) = self.size_max {
            attrs = attrs.nested(9, &Attrs::default().be32(1, size));
        }
        if let Some(ms) = self.learns_for_ms {
            attrs = attrs.be64(11, ms);
        }
        attrs
    }
}

/// The type of value that a set's elements carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetValue {
    None,
    Verdict,
    /// A data value, with its nftables type and its length in bytes.
    Data(u32, u32),
}

/// The value of a map element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Value {
    Data(Vec<u8>),
    Goto(String),
    /// Jumps to the chain. Unlike with `Goto`, the packet returns if that chain makes no decision,
    /// which happens while the chain is being deleted.
    Jump(String),
}

impl Value {
    fn attributes(&self) -> Attrs {
        match self {
            Self::Data(bytes) => Attrs::default().bytes(1, bytes),
            Self::Goto(chain) => Attrs::default().nested(2, &verdict_goto(chain)),
            Self::Jump(chain) => Attrs::default().nested(2, &verdict_jump(chain)),
        }
    }
}

/// `goto CHAIN`.
pub(super) fn verdict_goto(chain: &str) -> Attrs {
    const NFT_GOTO: i32 = -4;
    Attrs::default().bytes(1, &NFT_GOTO.to_be_bytes()).text(2, chain)
}

/// `jump CHAIN`.
fn verdict_jump(chain: &str) -> Attrs {
    const NFT_JUMP: i32 = -3;
    Attrs::default().bytes(1, &NFT_JUMP.to_be_bytes()).text(2, chain)
}

/// An element of a set. In an interval set, it is the range from `key` up to but excluding `end`.
/// An `end` of `None` extends the range through the last key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Element {
    pub(crate) key: Vec<u8>,
    pub(crate) end: Option<Vec<u8>>,
    pub(crate) value: Option<Value>,
}

impl Element {
    pub(super) fn write(&self, list: Attrs) -> Attrs {
        const NFT_SET_ELEM_INTERVAL_END: u32 = 1;
        let mut element = Attrs::default().nested(1, &Attrs::default().bytes(1, &self.key));
        if let Some(value) = &self.value {
            element = element.nested(2, &value.attributes());
        }
        let list = list.nested(1, &element);
        match &self.end {
            Some(end) => {
                let end = Attrs::default()
                    .nested(1, &Attrs::default().bytes(1, end))
                    .be32(3, NFT_SET_ELEM_INTERVAL_END);
                list.nested(1, &end)
            }
            None => list,
        }
    }
}
