//! Building the bytes of one nftables transaction.

use super::attrs::Attrs;
use super::expr::AnonymousSet;
use super::rule::Rule;
use super::set::{Element, SetDefinition};

const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
const NLM_F_CREATE: u16 = 0x400;
const NLM_F_APPEND: u16 = 0x800;

const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;

const MSG_NEWTABLE: u16 = 0;
const MSG_DELTABLE: u16 = 2;
const MSG_NEWCHAIN: u16 = 3;
const MSG_DELCHAIN: u16 = 5;
const MSG_NEWRULE: u16 = 6;
const MSG_DELRULE: u16 = 8;
const MSG_NEWSET: u16 = 9;
const MSG_DELSET: u16 = 11;
const MSG_NEWSETELEM: u16 = 12;
const MSG_DELSETELEM: u16 = 14;
const MSG_NEWOBJ: u16 = 18;

const NFT_SET_ANONYMOUS: u32 = 0x1;
const NFT_SET_CONSTANT: u32 = 0x2;

/// The maximum number of elements in one message. The attribute that contains them has a 16-bit
/// length.
const ELEMENTS_PER_MESSAGE_MAX: usize = 300;

/// The purpose of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChainKind {
    Filter,
    Nat,
    /// Routes a packet of this host again when a rule changed its mark.
    Route,
}

/// The netfilter hook that a base chain is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChainHook {
    Prerouting,
    Input,
    Forward,
    Output,
    Postrouting,
}

impl ChainHook {
    /// `enum nf_inet_hooks`.
    const fn number(self) -> u32 {
        match self {
            Self::Prerouting => 0,
            Self::Input => 1,
            Self::Forward => 2,
            Self::Output => 3,
            Self::Postrouting => 4,
        }
    }
}

/// One transaction.
pub(crate) struct Batch {
    family: u8,
    table: String,
    bytes: Vec<u8>,
    /// A description of each message, in order, for error texts.
    steps: Vec<String>,
    next_set_id: u32,
    /// Where the header of the last message begins.
    last_message: Option<usize>,
}

impl Batch {
    pub(crate) fn new(family: u8, table: &str) -> Self {
        let mut batch = Self {
            family,
            table: table.to_owned(),
            bytes: Vec::with_capacity(4096),
            steps: Vec::new(),
            next_set_id: 1,
            last_message: None,
        };
        batch.frame(BATCH_BEGIN);
        batch
    }

    /// Creates the table, unless it already exists.
    pub(crate) fn add_table(&mut self) {
        let attrs = Attrs::default().text(1, &self.table);
        self.message(MSG_NEWTABLE, NLM_F_CREATE, attrs, "add table".to_owned());
    }

    /// Removes the table and all of its contents.
    pub(crate) fn delete_table(&mut self) {
        let attrs = Attrs::default().text(1, &self.table);
        self.message(MSG_DELTABLE, 0, attrs, "delete table".to_owned());
    }

    pub(crate) fn add_chain(&mut self, name: &str, kind: ChainKind, hook: ChainHook, prio: i32) {
        let hook_attrs = Attrs::default().be32(1, hook.number()).bytes(2, &prio.to_be_bytes());
        let kind = match kind {
            ChainKind::Filter => "filter",
            ChainKind::Nat => "nat",
            ChainKind::Route => "route",
        };
        let attrs = Attrs::default()
            .text(1, &self.table)
            .text(3, name)
            .nested(4, &hook_attrs)
            .be32(5, 1) // policy: NF_ACCEPT
            .text(7, kind);
        self.message(MSG_NEWCHAIN, NLM_F_CREATE, attrs, format!("add chain `{name}`"));
    }

    /// Adds a regular chain, which is reached only by jumps from other chains.
    pub(crate) fn add_regular_chain(&mut self, name: &str) {
        let attrs = Attrs::default().text(1, &self.table).text(3, name);
        let step = format!("add chain `{name}`");
        self.message(MSG_NEWCHAIN, NLM_F_CREATE, attrs, step);
    }

    /// Removes a chain without rules.
    pub(crate) fn delete_chain(&mut self, name: &str) {
        let attrs = Attrs::default().text(1, &self.table).text(3, name);
        self.message(MSG_DELCHAIN, 0, attrs, format!("delete chain `{name}`"));
    }

    /// Removes the rules of a chain.
    pub(crate) fn flush_chain(&mut self, name: &str) {
        let attrs = Attrs::default().text(1, &self.table).text(2, name);
        self.message(MSG_DELRULE, 0, attrs, format!("flush chain `{name}`"));
    }

    /// Removes all elements of a set.
    pub(crate) fn flush_set(&mut self, name: &str) {
        let attrs = Attrs::default().text(1, &self.table).text(2, name);
        self.message(MSG_DELSETELEM, 0, attrs, format!("flush set `{name}`"));
    }

    /// Adds a named counter.
    pub(crate) fn add_counter(&mut self, name: &str) {
        const NFT_OBJECT_COUNTER: u32 = 1;
        let attrs = Attrs::default()
            .text(1, &self.table)
            .text(2, name)
            .be32(3, NFT_OBJECT_COUNTER)
            .nested(4, &Attrs::default().be64(1, 0).be64(2, 0));
        self.message(MSG_NEWOBJ, NLM_F_CREATE, attrs, format!("add counter `{name}`"));
    }

    /// Adds a named set or map.
    pub(crate) fn define_set(&mut self, name: &str, definition: SetDefinition) {
        let id = self.take_set_id();
        let attrs = Attrs::default().text(1, &self.table).text(2, name);
        let attrs = definition.attributes(attrs, 0).be32(10, id);
        self.message(MSG_NEWSET, NLM_F_CREATE, attrs, format!("add set `{name}`"));
    }

    /// Removes a set that nothing refers to.
    pub(crate) fn delete_set(&mut self, name: &str) {
        let attrs = Attrs::default().text(1, &self.table).text(2, name);
        self.message(MSG_DELSET, 0, attrs, format!("delete set `{name}`"));
    }

    fn take_set_id(&mut self) -> u32 {
        let id = self.next_set_id;
        self.next_set_id += 1;
        id
    }

    pub(crate) fn add_rule(&mut self, chain: &str, rule: &Rule) {
        let ids: Vec<u32> =
            rule.anonymous_sets().map(|set| self.add_anonymous_set(set, chain)).collect();
        let attrs =
            Attrs::default().text(1, &self.table).text(2, chain).nested(4, &rule.attributes(&ids));
        let step = format!("add rule to chain `{chain}`");
        self.message(MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND, attrs, step);
    }

    /// Adds an anonymous set, whose lifetime is tied to the next rule.
    fn add_anonymous_set(&mut self, set: &AnonymousSet, chain: &str) -> u32 {
        let id = self.take_set_id();
        let name = set.name();
        let flags = NFT_SET_ANONYMOUS | NFT_SET_CONSTANT;
        let attrs = Attrs::default().text(1, &self.table).text(2, name);
        let attrs = set.definition.attributes(attrs, flags).be32(10, id);
        let step = format!("add a set of chain `{chain}`");
        self.message(MSG_NEWSET, NLM_F_CREATE, attrs, step.clone());
        for chunk in set.elements.chunks(ELEMENTS_PER_MESSAGE_MAX) {
            let list = chunk.iter().fold(Attrs::default(), |list, one| one.write(list));
            let attrs =
                Attrs::default().text(1, &self.table).text(2, name).nested(3, &list).be32(4, id);
            self.message(MSG_NEWSETELEM, NLM_F_CREATE, attrs, step.clone());
        }
        id
    }

    /// Puts a rule with a comment before all others of a chain.
    pub(crate) fn prepend_rule(&mut self, chain: &str, rule: &Rule, comment: &str) {
        let length = u8::try_from(comment.len() + 1).unwrap_or(u8::MAX);
        let note = [&[0, length], comment.as_bytes(), &[0]].concat();
        let attrs = Attrs::default().text(1, &self.table).text(2, chain);
        let attrs = attrs.nested(4, &rule.attributes(&[])).bytes(7, &note);
        self.message(MSG_NEWRULE, NLM_F_CREATE, attrs, format!("add rule to chain `{chain}`"));
    }

    pub(crate) fn delete_rule(&mut self, chain: &str, handle: u64) {
        let attrs = Attrs::default().text(1, &self.table).text(2, chain).be64(3, handle);
        self.message(MSG_DELRULE, 0, attrs, format!("delete rule from chain `{chain}`"));
    }

    /// Adds elements.
    pub(crate) fn insert(&mut self, set: &str, elements: impl IntoIterator<Item = Element>) {
        let step = format!("add elements to set `{set}`");
        self.elements(MSG_NEWSETELEM, NLM_F_CREATE, set, elements, &step);
    }

    /// Deletes elements by key, ignoring their values. Deleting an element that does not exist
    /// fails the transaction.
    pub(crate) fn remove(&mut self, set: &str, elements: impl IntoIterator<Item = Element>) {
        let step = format!("delete elements from set `{set}`");
        self.elements(MSG_DELSETELEM, 0, set, elements, &step);
    }

    fn elements(
        &mut self,
        message: u16,
        flags: u16,
        set: &str,
        elements: impl IntoIterator<Item = Element>,
        step: &str,
    ) {
        let elements: Vec<Element> = elements.into_iter().collect();
        for chunk in elements.chunks(ELEMENTS_PER_MESSAGE_MAX) {
            let list = chunk.iter().fold(Attrs::default(), |list, one| one.write(list));
            let attrs = Attrs::default().text(1, &self.table).text(2, set).nested(3, &list);
            self.message(message, flags, attrs, step.to_owned());
        }
    }

    /// Whether the transaction contains no changes.
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns the bytes to send, and a description of each message. On success, only the last
    /// message is acknowledged, because thousands of acknowledgements would overflow the socket. A
    /// rejected message always gets an error reply.
    pub(crate) fn finish(mut self) -> (Vec<u8>, Vec<String>) {
        if let Some(at) = self.last_message {
            let flags = u16::from_ne_bytes([self.bytes[at + 6], self.bytes[at + 7]]) | NLM_F_ACK;
            self.bytes[at + 6..at + 8].copy_from_slice(&flags.to_ne_bytes());
        }
        self.frame(BATCH_END);
        (self.bytes, self.steps)
    }

    fn frame(&mut self, kind: u16) {
        self.header(kind, NLM_F_REQUEST, 0, 0, SUBSYSTEM, &[]);
    }

    fn message(&mut self, message: u16, flags: u16, attrs: Attrs, step: String) {
        self.steps.push(step);
        let sequence = u32::try_from(self.steps.len()).unwrap_or(u32::MAX);
        let kind = SUBSYSTEM << 8 | message;
        let flags = NLM_F_REQUEST | flags;
        self.last_message = Some(self.bytes.len());
        self.header(kind, flags, sequence, self.family, 0, &attrs.0);
    }

    fn header(&mut self, kind: u16, flags: u16, seq: u32, family: u8, resource: u16, body: &[u8]) {
        let length = u32::try_from(16 + 4 + body.len()).unwrap_or(u32::MAX);
        self.bytes.extend(length.to_ne_bytes());
        self.bytes.extend(kind.to_ne_bytes());
        self.bytes.extend(flags.to_ne_bytes());
        self.bytes.extend(seq.to_ne_bytes());
        self.bytes.extend(0u32.to_ne_bytes());
        self.bytes.extend([family, 0]);
        self.bytes.extend(resource.to_be_bytes());
        self.bytes.extend(body);
    }
}
