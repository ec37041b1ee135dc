//! Carries the current stored values over into the specs that a rollback restores.
//!
//! Any stored value may be a password that was replaced for a reason. The exception is a variable
//! that names an image: it is part of the release, so it is rolled back wherever it is used.

use super::record;
use shoal_model::cluster::Redacted;
use shoal_model::secret::SecretKind;
use shoal_model::stack::command_line;
use shoal_model::stack::variables::{Filling, TakenVariables, TextPiece, VariableKey};
use shoal_model::stack::{
    Content, DeploymentState, Dialect, Item, SecretData, Stack, StackVersion,
};
use shoal_model::{Service, ServiceSpec};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// Limits the work of one rollback. Each changed text is charged its size, plus a cost for finding
/// where it is used.
const WORK_BYTES_MAX: usize = 16 << 20;
const SEARCH_BYTES: usize = 8 << 10;

type Values<'a> = BTreeMap<&'a VariableKey, &'a TextPiece>;

/// How strongly a service that uses a new value indicates that the value is now in effect. A later
/// variant outweighs an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Evidence {
    Suggests,
    Refutes,
    Proves,
}

/// Returns the variables to store again when a rollback restores the secrets of the version with
/// these `items`.
pub fn restored(state: &State, stack: &str, items: &[Item]) -> Option<TakenVariables> {
    let stored = state.variables_of(stack)?;
    let used = items.iter().filter_map(Item::fillings).flatten().flat_map(Filling::variables);
    let own = used.filter(|(key, piece)| piece.is_stored && stored.values.get(*key) != Some(&None));
    let values = own.map(|(key, piece)| (key.clone(), Some(piece.text.clone()))).collect();
    let revision = record::revision(state, stack);
    Some(TakenVariables { revision, values, ..TakenVariables::default() })
}

/// Puts the current values into the `items` of an earlier version. Returns the values, and warnings
/// that list them.
pub fn keep(
    state: &State,
    stack: &Stack,
    items: &mut Vec<Item>,
) -> (Option<TakenVariables>, Vec<String>) {
    let today = Today::of(state, stack);
    let mut fillings: Vec<_> = items.iter().filter_map(Item::fillings).flatten().cloned().collect();
    let is_recorded = items.iter().any(Item::is_about_variables);
    if !is_recorded {
        fillings = guessed_fillings(state, stack, items);
    }
    let mut keeper = Keeper::new(fillings.iter());
    let mut used = Vec::new();
    for filling in &mut fillings {
        // Mark variables that name images as not stored: their stored values are used again only
        // when the files are next deployed.
        for piece in &mut filling.pieces {
            piece.is_stored &= piece.variable.as_ref().is_none_or(|it| !keeper.images.contains(it));
        }
        let present = state.service_by_name(&filling.service).map(|service| &service.spec);
        let renewed = keeper.carry(filling, &|key| today.value(&filling.service, key), |new| {
            items.iter_mut().any(|item| put_into_item(item, present, filling, new))
        });
        if let Some(renewed) = renewed {
            for ((key, new), (_, old)) in renewed.variables().zip(filling.variables()) {
                used.extend((new.text != old.text).then(|| (key.clone(), Some(new.text.clone()))));
            }
            *filling = renewed;
        }
    }
    if is_recorded {
        items.retain(|item| item.fillings().is_none());
        items.extend(Item::of_fillings(fillings.into_iter()));
    }
    if !keeper.kept.is_empty() {
        drop_old_values_from_file(items);
    }
    let revision = record::revision(state, &stack.name);
    let taken = TakenVariables { revision, used, ..TakenVariables::default() };
    ((!taken.used.is_empty()).then_some(taken), keeper.warnings())
}

/// Returns the spec `old` for an automatic rollback of `service`, keeping the new values that
/// another service has put into effect.
pub(crate) fn with_values_in_force(
    state: &State,
    service: &Service,
    mut old: ServiceSpec,
    evidence: &dyn Fn(&Service) -> Option<Evidence>,
) -> ServiceSpec {
    let Some(stack) = service.stack().and_then(|name| state.stack_by_name(name)) else {
        return old;
    };
    let name = service.spec.name.as_str();
    let mut held = held_values(state, stack, &stack.current);
    let mut own = held.remove(name).unwrap_or_default();
    let mut strongest = BTreeMap::<&VariableKey, Option<Evidence>>::new();
    for (other, values) in held {
        let Some(other) = state.service_by_name(other) else { continue };
        let said = evidence(other);
        for key in values.into_keys() {
            let known = strongest.entry(key).or_default();
            *known = said.max(*known);
        }
    }
    strongest.retain(|_, said| matches!(said, Some(Evidence::Suggests | Evidence::Proves)));
    // Leave out the variables of env files. A database may load a whole shared env file, which is
    // no evidence about the individual variables in it.
    own.retain(|key, _| key.file.is_empty() && strongest.contains_key(key));
    let before = stack.earlier.iter().rfind(|version| has_succeeded(version));
    let fillings = before.and_then(|before| record::fillings(state, before)).unwrap_or_default();
    let mut keeper = Keeper::new(fillings.iter().copied());
    for filling in fillings.into_iter().filter(|filling| filling.service == name) {
        keeper.carry(filling, &|key| own.get(key).copied(), |new| {
            put(&mut old, Some(&service.spec), filling, new)
        });
    }
    old
}

/// The values that are currently in effect.
#[derive(Default)]
struct Today<'a> {
    /// The newest value of each variable among the versions that have succeeded.
    proven: Values<'a>,
    /// The values from later versions, keyed by the services that use them. Such a value may be the
    /// typo that made its version fail, so no other service gets it.
    held: BTreeMap<&'a str, Values<'a>>,
}

impl<'a> Today<'a> {
    fn of(state: &'a State, stack: &Stack) -> Self {
        let mut today = Self::default();
        for version in stack.versions() {
            if has_succeeded(version) {
                let fillings = record::fillings(state, version).unwrap_or_default();
                today.proven.extend(fillings.into_iter().flat_map(Filling::variables));
                today.held.clear();
                continue;
            }
            for (service, values) in held_values(state, stack, version) {
                today.held.entry(service).or_default().extend(values);
            }
        }
        today
    }

    fn value(&self, service: &str, key: &VariableKey) -> Option<&'a TextPiece> {
        self.held.get(service).and_then(|own| own.get(key)).or(self.proven.get(key)).copied()
    }
}

fn has_succeeded(version: &StackVersion) -> bool {
    version.state == DeploymentState::Completed && !version.is_rolled_back
}

/// Returns, for each service, the values from `version` that its spec still contains.
fn held_values<'a>(
    state: &'a State,
    stack: &Stack,
    version: &StackVersion,
) -> BTreeMap<&'a str, Values<'a>> {
    let mut texts = BTreeSet::new();
    for service in state.services_of_stack(&stack.name) {
        let own = &service.spec.task.container;
        let all = own.env.iter().chain(&own.command).chain(&own.args);
        texts.extend(all.map(|text| (service.spec.name.as_str(), text.as_str())));
    }
    let mut held = BTreeMap::<_, Values<'_>>::new();
    for filling in record::fillings(state, version).unwrap_or_default() {
        let has = |text: &str| texts.contains(&(filling.service.as_str(), text));
        let has_all = has(&env_line(filling).unwrap_or_else(|| filling.text()));
        let values = filling.variables().filter(|(_, piece)| has_all || has(&piece.text.0));
        held.entry(filling.service.as_str()).or_default().extend(values);
    }
    held
}

/// Guesses the interpolations of a version that recorded none. It uses the current interpolations
/// wherever the version's environment has the same text around a different value.
fn guessed_fillings(state: &State, stack: &Stack, items: &[Item]) -> Vec<Filling> {
    let mut old = BTreeMap::new();
    for spec in items.iter().filter_map(|item| Some(&item.service()?.spec)) {
        let pairs = spec.task.container.env.iter().filter_map(|line| line.split_once('='));
        old.extend(pairs.map(|(name, value)| ((spec.name.as_str(), name), value)));
    }
    let mut guessed = Vec::new();
    for today in record::fillings(state, &stack.current).unwrap_or_default() {
        let text = env_name(today).and_then(|name| old.remove(&(today.service.as_str(), name)));
        guessed.extend(text.and_then(|text| with_other_value(today, text)));
        guessed.extend(is_image(today).then(|| today.clone()));
    }
    guessed
}

/// Returns the interpolation with one value changed so that it produces `text`.
fn with_other_value(filling: &Filling, mut text: &str) -> Option<Filling> {
    let mut other = filling.clone();
    let mut rest = other.pieces.as_mut_slice();
    while let [first, _, ..] = &*rest
        && let Some(after) = text.strip_prefix(first.text.0.as_str())
    {
        text = after;
        rest = rest.split_first_mut()?.1;
    }
    let (piece, after) = rest.split_first_mut().filter(|(piece, _)| piece.variable.is_some())?;
    let after: String = after.iter().map(|piece| piece.text.0.as_str()).collect();
    piece.text = Redacted(text.strip_suffix(after.as_str())?.to_owned());
    Some(other)
}

/// Changes the interpolations of one rollback, and remembers what became of each variable.
#[derive(Default)]
struct Keeper {
    /// The variables that name images.
    images: BTreeSet<VariableKey>,
    kept: BTreeSet<String>,
    /// The variables that are rolled back anyway, each with the key in the file where that happens.
    lost: BTreeMap<String, String>,
    work_bytes: usize,
}

impl Keeper {
    fn new<'a>(fillings: impl Iterator<Item = &'a Filling>) -> Self {
        let images = fillings.filter(|filling| is_image(filling)).flat_map(Filling::variables);
        Self { images: images.map(|(key, _)| key.clone()).collect(), ..Self::default() }
    }

    /// Returns the interpolation with the current values, if they differ and `put` has found where
    /// they belong.
    fn carry<'a>(
        &mut self,
        old: &Filling,
        today: &dyn Fn(&VariableKey) -> Option<&'a TextPiece>,
        put: impl FnOnce(&Filling) -> bool,
    ) -> Option<Filling> {
        let mut new = old.clone();
        let mut names = Vec::new();
        for piece in &mut new.pieces {
            if let Some(key) = piece.variable.as_ref().filter(|key| !self.images.contains(*key))
                && let Some(now) = today(key)
                && now.text != piece.text
                && (now.is_stored || piece.is_stored)
            {
                names.push(format!("`{}`", key.name.escape_debug()));
                self.work_bytes += SEARCH_BYTES + now.text.0.len();
                if self.work_bytes <= WORK_BYTES_MAX {
                    (piece.text, piece.is_stored) = (now.text.clone(), now.is_stored);
                }
            }
        }
        if !names.is_empty() && self.work_bytes <= WORK_BYTES_MAX && put(&new) {
            self.kept.extend(names);
            return Some(new);
        }
        let place = format!("{:.40}", old.path.first().map_or("", String::as_str));
        self.lost.extend(names.into_iter().map(|name| (name, place.clone())));
        None
    }

    fn warnings(self) -> Vec<String> {
        let kept = Vec::from_iter(self.kept).join(", ");
        let lost = self.lost.iter().map(|(name, place)| format!("{name} in `{place}`"));
        let lost = Vec::from_iter(lost).join(", ");
        let mut warnings = Vec::new();
        warnings.extend((!kept.is_empty()).then(|| {
            format!(
                "the services keep their current values of {kept}. Use `--restore-secrets` to \
                 restore the values of the earlier version"
            )
        }));
        warnings.extend((!lost.is_empty()).then(|| {
            format!("these settings return to the values of the earlier version: {lost}")
        }));
        warnings
    }
}

fn is_image(filling: &Filling) -> bool {
    filling.path == ["image"]
}

fn env_name(filling: &Filling) -> Option<&str> {
    match filling.path.as_slice() {
        [section, name] if section == "environment" => Some(name),
        _ => None,
    }
}

fn env_line(filling: &Filling) -> Option<String> {
    env_name(filling).map(|name| format!("{name}={}", filling.text()))
}

fn put_into_item(
    item: &mut Item,
    present: Option<&ServiceSpec>,
    old: &Filling,
    new: &Filling,
) -> bool {
    match &mut item.content {
        Content::Service(service) if service.spec.name == old.service => {
            put(&mut service.spec, present, old, new)
        }
        Content::Secret(config) if config.spec.kind == SecretKind::Config => {
            let SecretData::New(data) = &mut config.data else { return false };
            let text = old.pieces.iter().flat_map(|piece| piece.text.0.bytes());
            let is_its = old.service.is_empty() && text.eq(data.0.iter().copied());
            if is_its {
                data.0 = new.text().into_bytes();
            }
            is_its
        }
        _ => false,
    }
}

/// Replaces the text `old` in a spec. Returns whether the spec has it where a password can be.
/// `present` is the spec that the service has now.
fn put(
    spec: &mut ServiceSpec,
    present: Option<&ServiceSpec>,
    old: &Filling,
    new: &Filling,
) -> bool {
    let own = &mut spec.task.container;
    if let Some((old, new)) = env_line(old).zip(env_line(new)) {
        return own.env.iter_mut().find(|line| **line == old).map(|line| *line = new).is_some();
    }
    let path: Vec<_> = old.path.iter().map(String::as_str).collect();
    let (text, now) = match path[..] {
        ["command"] => {
            let today = present.map(|it| it.task.container.args.as_slice());
            return put_into_command(&mut own.args, today.unwrap_or_default(), old, new);
        }
        ["entrypoint"] => {
            let today = present.map(|it| it.task.container.command.as_slice());
            return put_into_command(&mut own.command, today.unwrap_or_default(), old, new);
        }
        ["healthcheck", "test"] => {
            return own
                .healthcheck
                .as_mut()
                .is_some_and(|it| put_into_words(&mut it.test, &[], old, new));
        }
        ["labels", name] => {
            (own.labels.get_mut(name), present.and_then(|it| it.task.container.labels.get(name)))
        }
        ["deploy", "labels", name] => {
            (spec.labels.get_mut(name), present.and_then(|it| it.labels.get(name)))
        }
        ["logging", "options", name] => (
            spec.task.log_driver.as_mut().and_then(|driver| driver.options.get_mut(name)),
            present.and_then(|it| it.task.log_driver.as_ref()?.options.get(name)),
        ),
        _ => return false,
    };
    // A deployer can write the interpolations, but may not set every label or option. So labels and
    // options get only a text that the service was already allowed to have.
    let now = now.filter(|now| **now == new.text());
    text.zip(now).map(|(text, now)| text.clone_from(now)).is_some()
}

/// A value with spaces or quotes may change how a command line is split. So the new line is
/// accepted only if it produces the command `today`, or has as many words as the old one.
fn put_into_command(
    words: &mut Vec<String>,
    today: &[String],
    old: &Filling,
    new: &Filling,
) -> bool {
    // A version does not record its compatibility mode, so accept every mode that would produce the
    // old words.
    let mut readings = Vec::new();
    for dialect in [Dialect::Compose, Dialect::Swarm] {
        let split = |it: &Filling| command_line::split(&it.text(), dialect).map(|(all, _)| all);
        if split(old).is_some_and(|all| all == *words) {
            readings.extend(split(new));
        }
    }
    readings.dedup();
    if !today.is_empty() && readings.iter().any(|reading| reading.as_slice() == today) {
        *words = today.to_vec();
    } else if !put_into_words(words, today, old, new) {
        match readings.as_slice() {
            [only] if only.len() == words.len() => words.clone_from(only),
            _ => return false,
        }
    }
    true
}

/// The text is either one of the words, or a line that was split into all of them. A value that is
/// within a single word in `today` stays within a single word.
fn put_into_words(words: &mut Vec<String>, today: &[String], old: &Filling, new: &Filling) -> bool {
    let line = old.text();
    if let Some(word) = words.iter_mut().rfind(|word| **word == line) {
        *word = new.text();
        return true;
    }
    // Join with NUL, which no word contains. The quotes were removed, so each value is located by
    // counting its occurrences.
    let mut all = words.join("\0");
    let mut start = line.len();
    for (was, is) in old.pieces.iter().zip(&new.pieces).rev() {
        let (was, is) = (was.text.0.as_str(), is.text.0.as_str());
        start -= was.len();
        if was == is {
            continue;
        }
        let earlier = line[..start].matches(was).count();
        let found = all.match_indices(was).nth(earlier).map(|(at, _)| at);
        let is_whole =
            !is.contains([' ', '"', '\'', '\\']) || today.iter().any(|word| word.contains(is));
        let is_plain = !was.is_empty() && !is.is_empty() && is_whole;
        let Some(at) = found.filter(|_| is_plain) else { return false };
        all.replace_range(at..at + was.len(), is);
    }
    *words = all.split('\0').map(str::to_owned).collect();
    true
}

/// Drops the resolved Compose file if the version also has its template, because the resolved file
/// no longer matches what is deployed.
fn drop_old_values_from_file(items: &mut Vec<Item>) {
    if items.iter().any(|item| matches!(item.content, Content::Template(_))) {
        items.retain(|item| !matches!(item.content, Content::File(_)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_place_of_the_variable_gets_the_new_value() {
        let mut spec = ServiceSpec::default();
        spec.task.container.env = vec!["USER=pg".into(), "URL=pg://pg:pg@db".into()];
        spec.task.container.args = ["pg", "--pass=pg", "pg"].map(str::to_owned).into();
        for (path, old, new) in [
            ("environment.URL", "pg://pg:|pg|@db", "pg://pg:|new|@db"),
            ("command", "pg '--pass=|pg|' pg", "pg '--pass=|new|' pg"),
        ] {
            assert!(put(&mut spec, None, &filling(path, old), &filling(path, new)));
        }
        assert_eq!(spec.task.container.env, ["USER=pg", "URL=pg://pg:new@db"]);
        assert_eq!(spec.task.container.args, ["pg", "--pass=new", "pg"]);
    }

    #[test]
    fn a_command_gets_a_new_value_that_has_spaces_or_quotes() {
        let running = |words: &str| {
            let mut spec = ServiceSpec::default();
            spec.task.container.args = words.split(',').map(str::to_owned).collect();
            spec
        };
        for (line, value, today, expected) in [
            ("db '|old|'", "a b", "other", "db,a b"),
            ("db \"|old|\"", "it's", "other", "db,it's"),
            ("db |old", "-p 'a b'", "db,-p,a b", "db,-p,a b"),
            ("db |old", "a b", "db,-v,a b", "db,a b"),
            // It is ambiguous whether the new value is one word or two, so the old command is kept.
            ("db |old", "a b", "other", "db,old"),
        ] {
            let (old, new) =
                (filling("command", line), filling("command", &line.replace("old", value)));
            let mut spec = running("db,old");
            assert_eq!(put(&mut spec, Some(&running(today)), &old, &new), expected != "db,old");
            assert_eq!(spec, running(expected), "{line} with {value}");
        }
    }

    #[test]
    fn a_label_gets_no_text_that_the_service_lacks() {
        let mut spec = ServiceSpec::default();
        spec.labels.insert("rule".into(), "own".into());
        let present = spec.clone();
        let [old, new] = ["|own", "|foreign"].map(|text| filling("deploy.labels.rule", text));
        assert!(!put(&mut spec, Some(&present), &old, &new));
        assert_eq!(spec, present);
    }

    #[test]
    fn a_variable_of_an_image_goes_back_everywhere() {
        let old = [filling("image", "shop:|1"), filling("environment.RELEASE", "|1")];
        let today = filling("image", "shop:|2");
        let carry = |known: &[Filling]| {
            Keeper::new(known.iter()).carry(&old[1], &|_| today.pieces.last(), |_| true)
        };
        assert_eq!(carry(&old), None);
        assert_eq!(carry(&old[1..]).unwrap().text(), "2");
    }

    #[test]
    fn an_unrecorded_value_is_found_between_the_same_texts() {
        let today = filling("environment.URL", "pg://|new|@db");
        let old = filling("environment.URL", "pg://|old|@db");
        assert_eq!(with_other_value(&today, "pg://old@db"), Some(old));
        assert_eq!(with_other_value(&today, "pg://old@other"), None);
    }

    /// Builds an interpolation from `text`, in which every second part is the value of a variable.
    fn filling(path: &str, text: &str) -> Filling {
        let pieces = text.split('|').enumerate().map(|(index, text)| TextPiece {
            text: Redacted(text.to_owned()),
            variable: (index % 2 == 1).then(VariableKey::default),
            placeholder: String::new(),
            is_stored: true,
        });
        let path = path.split('.').map(str::to_owned).collect();
        Filling { service: "web".into(), path, pieces: pieces.collect() }
    }
}
