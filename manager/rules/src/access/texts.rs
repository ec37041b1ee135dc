//! Redacts the names and ids of hidden objects from errors, warnings and explanations.
//!
//! The rules produce these texts without knowing who will read them. A [`Sentence`] marks which of
//! its parts are names, so its wording does not matter. Any other text is scanned for names: every
//! word in backticks counts as one, and outside backticks only ids and words with an underscore do.

use super::sight::Sight;
use crate::problems::affected;
use shoal_model::TaskState;
use shoal_model::access::Access;
use shoal_model::monitoring::condition::{Condition, ConditionKind as Kind, Severity, Subject};
use shoal_model::monitoring::sentence::{Phrase, PhraseKind, Sentence};
use shoal_model::secret::SecretKind;
use shoal_model::task::Refusal;
use shoal_store::State;

/// The replacement for a redacted name or id.
const HIDDEN: &str = "<hidden>";

/// Whether this reader may see the condition. Certificates and the ingress belong to no stack, but
/// concern everyone whose routes depend on them. The same goes for the nodes and the network that
/// their tasks depend on.
pub fn concerns(state: &State, access: &Access, condition: &Condition) -> bool {
    if access.sees(condition.stack.as_deref()) {
        return true;
    }
    if node_trouble(condition.kind).is_some() {
        let Subject::Node(id) = condition.subject else {
            return state.live_services().any(|service| access.sees(service.stack()));
        };
        let mut tasks = state.tasks_by_node(id).filter(|task| task.desired <= TaskState::Running);
        return tasks.any(|task| access.sees(task.stack()))
            || state.volumes_by_node(id).any(|volume| access.sees(volume.stack()));
    }
    let is_at_ingress =
        ingress_trouble(condition.kind).is_some() && condition.severity > Severity::Notice;
    if is_at_ingress && condition.kind == Kind::RoutePortsClosed {
        // If even one node has its route ports closed, every route loses some clients.
        return state.routes().any(|route| access.sees(route.service.stack()));
    }
    let mut own = state.routes().filter(|route| access.sees(route.service.stack()));
    (is_at_ingress || matches!(condition.subject, Subject::Certificate(_)))
        && (affects_reader(state, access, condition)
            || own.any(|route| condition.impairs_route(&route.spec.key)))
}

fn affects_reader(state: &State, access: &Access, condition: &Condition) -> bool {
    affected(state, condition).iter().any(|service| access.sees(service.stack()))
}

/// Returns the condition with its reason, log excerpt and suggested command redacted for this
/// reader.
pub fn worded_for(state: &State, access: &Access, condition: &Condition) -> Condition {
    if access.sees(None) {
        return condition.clone();
    }
    let at_ingress = ingress_trouble(condition.kind).map(|it| (it, "shoal route ls"));
    let on_nodes = node_trouble(condition.kind).map(|it| (it, "shoal node ls"));
    if let Some((trouble, command)) = at_ingress.or(on_nodes) {
        let is_of_node = matches!(condition.subject, Subject::Node(_));
        let node = if is_of_node { format!("node `{}` ", condition.name) } else { String::new() };
        let reason = format!("{node}{trouble}; ask an admin to run `shoal status` for details");
        let mut shown = condition.reworded(|_| reason.clone()).without_quote();
        command.clone_into(&mut shown.command);
        if condition.kind == Kind::DnsRecordStale && !affects_reader(state, access, condition) {
            shown.severity = shown.severity.min(Severity::Warning);
        }
        return shown;
    }
    let censor = Censor { sight: Sight { state, access }, is_own_word: &|_| false };
    condition.reworded(|sentence| censor.sentence(sentence))
}

/// Returns the generic text that a non-admin sees for an ingress condition. The original reason and
/// log excerpt may contain other stacks' host names, which a [`Censor`] does not recognise.
const fn ingress_trouble(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::RoutePortsClosed => "the ports for routes are closed on some or all ingress nodes",
        Kind::DnsRecordStale => {
            "DNS sends clients of your routes to a node that is not serving traffic"
        }
        Kind::DnsRecordsFailing => "the cluster can't keep the DNS records of routes up to date",
        Kind::FloatingAddressFailing => "a floating IP may not lead to a working node",
        _ => return None,
    })
}

/// Returns the generic text that a non-admin sees for a condition of a node or of the network
/// between nodes. The original texts may mention other stacks, and commands that only an admin can
/// run.
const fn node_trouble(kind: Kind) -> Option<&'static str> {
    Some(match kind {
        Kind::DiskLow => "is low on disk space, and accepts no new tasks",
        Kind::DiskFilled => "has found a container that was filling its disk",
        Kind::MemoryLow => "is nearly out of memory",
        Kind::NetworkStale => {
            "some nodes are not applying changes to routes, addresses and DNS names"
        }
        Kind::MeshPathBroken => "containers on some nodes can't reach each other",
        _ => return None,
    })
}

/// Redacts the texts in one response.
#[derive(Clone, Copy)]
pub(super) struct Censor<'a> {
    pub(super) sight: Sight<'a>,
    /// Whether the word appears in the caller's own request. Redacting it would reveal that such an
    /// object exists.
    pub(super) is_own_word: &'a dyn Fn(&str) -> bool,
}

impl Censor<'_> {
    pub(super) fn sentence(self, sentence: &Sentence) -> String {
        let shown = |Phrase { text, kind }: &Phrase| match kind {
            PhraseKind::Owned { stack } if !self.sight.sees(stack.as_deref()) => HIDDEN.to_owned(),
            PhraseKind::Owned { .. } | PhraseKind::Public => text.clone(),
            PhraseKind::Name => self.piece(text, true),
            PhraseKind::Unmarked => self.searched(text),
        };
        sentence.phrases().iter().map(shown).collect()
    }

    pub(super) fn text(self, text: &mut String) {
        if !text.is_empty() {
            *text = self.searched(text);
        }
    }

    pub(super) fn texts<'t>(self, texts: impl IntoIterator<Item = &'t mut String>) {
        texts.into_iter().for_each(|text| self.text(text));
    }

    pub(super) fn refusals(self, refusals: &mut [Refusal]) {
        self.texts(refusals.iter_mut().flat_map(|refusal| [&mut refusal.reason, &mut refusal.fix]));
    }

    fn searched(self, text: &str) -> String {
        let pieces = text.split('`').enumerate();
        Vec::from_iter(pieces.map(|(index, piece)| self.piece(piece, index % 2 == 1))).join("`")
    }

    fn piece(self, piece: &str, is_quoted: bool) -> String {
        // A service may be named like a command, such as `run` in `shoal svc run`.
        let mut command_words = if piece.starts_with("shoal ") { 3 } else { 0 };
        let mut shown = String::with_capacity(piece.len());
        for part in piece.split_inclusive(|letter| !is_in_name(letter)) {
            let word = part.trim_end_matches(|letter| !is_in_name(letter)).trim_end_matches('.');
            let may_be_name = (is_quoted && command_words == 0) || word.contains('_');
            command_words -= usize::from(command_words > 0);
            let is_hidden = self.is_hidden_id(word) || (may_be_name && self.is_hidden_name(word));
            shown.push_str(if is_hidden && !(self.is_own_word)(word) { HIDDEN } else { word });
            shown.push_str(&part[word.len()..]);
        }
        shown
    }

    fn is_hidden_id(self, word: &str) -> bool {
        let sight = self.sight;
        let state = sight.state;
        let stacks = [
            word.parse().ok().and_then(|id| state.service(id)).map(|service| service.stack()),
            word.parse().ok().and_then(|id| state.task(id)).map(|task| task.stack()),
            word.parse().ok().and_then(|id| state.volume(id)).map(|volume| volume.stack()),
        ];
        let network = word.parse().ok().and_then(|id| state.network(id));
        let secret = word.parse().ok().and_then(|id| state.secret(id));
        stacks.into_iter().flatten().any(|stack| !sight.sees(stack))
            || network.is_some_and(|network| !sight.sees_network(network))
            || secret.is_some_and(|secret| !sight.sees_secret(secret))
    }

    /// Whether the word is the name of a hidden object. Objects of different kinds may share a
    /// name, which is not redacted if the caller can see any of them.
    fn is_hidden_name(self, word: &str) -> bool {
        let sight = self.sight;
        let state = sight.state;
        // A task's name is its service's name, followed by a dot and a suffix.
        let of_task = word.split_once('.').map_or(word, |(service, _)| service);
        let secrets = [SecretKind::Secret, SecretKind::Config]
            .map(|kind| state.secret_by_name(kind, word).map(|secret| sight.sees_secret(secret)));
        let others = [
            state.service_by_name(of_task).map(|service| sight.sees(service.stack())),
            state.network_by_name(word).map(|network| sight.sees_network(network)),
            state.stack_by_name(word).map(|_| sight.sees(Some(word))),
        ];
        let leaving = state.services_removed().filter(|service| service.spec.name == of_task);
        let volumes = state.volumes().filter(|volume| volume.name == word);
        let stacks =
            leaving.map(|service| service.stack()).chain(volumes.map(|volume| volume.stack()));
        let named = secrets.into_iter().chain(others).flatten();
        let mut seen = named.chain(stacks.map(|stack| sight.sees(stack))).peekable();
        seen.peek().is_some()
            && !seen.any(|is_seen| is_seen)
            && !state.nodes().any(|node| node.display_name() == word)
    }
}

pub(super) const fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.')
}
