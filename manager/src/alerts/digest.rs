//! Formats an alert message for people: each cause once, with its effects and one next step. Pure.

use super::sightings::key;
use shoal_model::Timestamp;
use shoal_model::monitoring::alert::{Alert, Transition};
use shoal_model::monitoring::condition::{Condition, ConditionKind, Severity};
use shoal_model::primitives::error::printable;
use shoal_model::primitives::time::human_duration;
use shoal_rules::conditions::meaning;
use shoal_rules::problems::{Problem, group};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The approximate size limit for the entries of one text. Discord rejects more than 2,000
/// characters in total.
const TEXT_BYTES_MAX: usize = 1_500;
/// The maximum number of bytes of one line of a text.
const LINE_BYTES_MAX: usize = 500;
/// The bytes reserved for the line that counts the effects that did not fit.
const COUNT_BYTES: usize = 20;

/// The context that is used to word a message when it is sent.
#[derive(Clone, Copy)]
pub(super) struct Background<'a> {
    pub(super) state: &'a State,
    /// The conditions that the receiver was told are active, each with the cause that was reported.
    pub(super) announced: &'a [Condition],
}

/// The part of a message that describes one problem. Its lines are not escaped yet.
pub(super) struct Entry {
    /// The kind of the condition that causes the problem.
    pub(super) kind: ConditionKind,
    pub(super) is_end: bool,
    opening: Vec<String>,
    effects: Vec<String>,
    closing: Vec<String>,
}

/// One entry for each problem that has begun or grown, and then for each that has ended or shrunk.
///
/// Log excerpts are taken only from the alerts themselves, because only those were prepared for
/// this receiver.
pub(super) fn entries(alerts: &[Alert], background: Background<'_>) -> Vec<Entry> {
    let state = background.state;
    let (mut begun, mut ended, mut ends) = (Vec::new(), Vec::new(), BTreeMap::new());
    for Alert { condition, transition } in alerts {
        if let Transition::Ended { at } = transition {
            ends.insert(key(condition), *at);
            ended.push(condition);
        } else {
            begun.push(condition);
        }
    }
    let news = BTreeSet::from_iter(begun.iter().map(|condition| key(condition)));
    let is_news = |condition: &Condition| news.contains(&key(condition));
    let causes = BTreeSet::from_iter(begun.iter().filter_map(|condition| condition.cause));
    let related = state.conditions().map(|condition| &**condition).filter(|condition| {
        !is_news(condition) && condition.cause.is_some_and(|cause| causes.contains(&cause))
    });
    let lasting = group(state, begun.into_iter().chain(related));
    let mut all = Vec::from_iter(lasting.iter().filter_map(|it| beginning(it, &is_news)));
    for problem in group(state, ended) {
        all.push(end(&problem, ends[&key(problem.cause)], background));
    }
    all
}

fn beginning(problem: &Problem<'_>, is_news: &dyn Fn(&Condition) -> bool) -> Option<Entry> {
    let cause = problem.cause;
    let severity = problem.conditions().filter(|it| is_news(it)).map(|it| it.severity).max()?;
    let word = severity.as_str().to_uppercase();
    let since = cause.since.format("%F %R UTC");
    let mut opening = Vec::new();
    if is_news(cause) {
        opening.push(format!("{word} since {since}: {}", cause.line()));
        // A notice's `meaning` text calls it harmless, so omit that text if the notice has more
        // severe effects.
        if cause.severity > Severity::Notice || severity == Severity::Notice {
            opening.push(meaning(cause).to_owned());
        }
    } else {
        opening.push(format!("{word}, from a problem that began {since}: {}", cause.reason()));
    }
    let effects = problem.effects.iter().filter(|effect| is_news(effect));
    let effects = effects.map(|it| format!("- {}: {}", it.severity.as_str(), it.line())).collect();
    let release = cause.release.iter().map(|text| format!("latest release: {text}"));
    let closing = release.chain([next_step(problem)]).collect();
    Some(Entry { kind: cause.kind, is_end: false, opening, effects, closing })
}

/// The entry for a problem that has ended or shrunk. It names what is still wrong, so that nobody
/// takes a partial recovery for a complete one.
fn end(problem: &Problem<'_>, at: Timestamp, background: Background<'_>) -> Entry {
    let Background { state, announced } = background;
    let first = problem.cause;
    let is_related = |other: &Condition| other.cause.is_some() && other.cause == first.cause;
    // An effect that outlasts its cause has another cause by now, so effects are also matched by
    // the cause that the receiver was told.
    let told = BTreeSet::from_iter(announced.iter().filter(|it| is_related(it)).map(key));
    let left = state
        .conditions()
        .map(|condition| &**condition)
        .filter(|it| it.severity > Severity::Notice && (is_related(it) || told.contains(&key(it))));
    let left = group(state, left);
    let closing = left.first().map(|rest| {
        let more = if left.len() > 1 { ", among others" } else { "" };
        vec![format!("Still wrong{more}: {}", rest.cause.reason()), next_step(rest)]
    });
    let lasted = human_duration(at.since(first.since)).to_lowercase();
    Entry {
        kind: first.kind,
        is_end: true,
        opening: vec![format!("RESOLVED after {lasted}: {}", first.line())],
        effects: problem.effects.iter().map(|effect| format!("- {}", effect.line())).collect(),
        closing: closing.unwrap_or_default(),
    }
}

fn next_step(problem: &Problem<'_>) -> String {
    format!("Next step: {}", problem.next_step().command)
}

/// Formats as many entries as fit. Effects get only the remaining space, so that they never
/// displace another problem. Each line ends with a line feed.
pub(super) fn text(entries: &[Entry], escape: fn(&str) -> String) -> String {
    let line = |hostile: &String| {
        let line = escape(&printable(hostile, LINE_BYTES_MAX));
        format!("    {}\n", &line[..line.floor_char_boundary(LINE_BYTES_MAX)])
    };
    let lines = |all: &[String]| all.iter().map(line).collect::<String>();
    let mut used = 0;
    let mut shown = Vec::new();
    for entry in entries {
        let (opening, closing) = (lines(&entry.opening), lines(&entry.closing));
        let bytes = opening.len() + closing.len() + COUNT_BYTES;
        if !shown.is_empty() && used + bytes > TEXT_BYTES_MAX {
            break;
        }
        used += bytes;
        shown.push((opening, &entry.effects, closing));
    }
    let mut text = String::new();
    for (opening, effects, closing) in &shown {
        text += opening.trim_start();
        for (index, effect) in effects.iter().map(line).enumerate() {
            if used + effect.len() > TEXT_BYTES_MAX {
                text += &format!("    - and {} more\n", effects.len() - index);
                break;
            }
            used += effect.len();
            text += &effect;
        }
        text += closing;
    }
    match entries.len() - shown.len() {
        0 => text,
        more => text + &format!("and {more} more: see shoal status\n"),
    }
}
