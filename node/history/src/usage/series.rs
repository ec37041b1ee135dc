//! Aggregates samples into the columns of a response, and merges the responses of several nodes.
//! Does no I/O.

use super::sample::{IS_RATE, Row, Sample, Subject};
use super::sampler::NAME_CHARS_MAX;
use serde::{Deserialize, Serialize};
use shoal_model::primitives::error::printable;
use shoal_wire::v1::usage_history::{UsageHistory, UsageSeries};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of time steps in one response.
pub const POINTS_MAX: u32 = 720;
/// Maximum number of parts in the breakdown of one response. A breakdown by node has no such limit.
const PARTS_MAX: usize = 32;
/// The shortest text that is matched as an id prefix. Shorter text is matched only as a name,
/// because a name such as `db` is also the prefix of one id in 256.
const ID_CHARS_MIN: usize = 12;

/// The query that is sent to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub select: Select,
    pub span: Span,
}

/// Selects the objects whose usage is reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Select {
    /// Only the machine's totals, as its share of the cluster's usage.
    Cluster,
    /// The machine, with its services and other containers as parts.
    Node,
    Stack(String),
    Service(String),
    Task(String),
    Container(String),
    /// The services with these ids. Unlike a stack's name, an id is not a label that an image can
    /// set.
    Services(BTreeSet<String>),
}

/// A time range divided into steps of equal length. All nodes use the same steps, so that their
/// results can be summed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    start_s: u64,
    step_s: u32,
    points: u32,
}

impl Span {
    /// Returns at most `points` steps that cover `seconds`. They end at `until_s`, rounded down to
    /// a multiple of the step length, so that a refreshed chart keeps its old points.
    pub fn new(until_s: u64, seconds: u32, points: u32) -> Self {
        let step_s = seconds.div_ceil(points.clamp(1, POINTS_MAX)).max(1);
        let points = seconds.div_ceil(step_s);
        let first = (until_s / u64::from(step_s)).saturating_sub(points.into());
        Self { start_s: first * u64::from(step_s), step_s, points }
    }

    /// Like [`Self::new`], but the last step is the one that contains `until_s`. This suits sums,
    /// which are meaningful for an incomplete step too.
    pub fn including(until_s: u64, seconds: u32, points: u32) -> Self {
        let step_s = Self::new(until_s, seconds, points).step_s;
        Self::new(until_s.saturating_add(u64::from(step_s) - 1), seconds, points)
    }

    /// The length of a step in seconds.
    pub(crate) const fn step_s(self) -> u32 {
        self.step_s
    }

    /// The step that ends at `at_s`, or else the next to end after it. `None` outside of the span.
    pub(crate) fn step_of(self, at_s: u64) -> Option<usize> {
        let elapsed = at_s.checked_sub(self.start_s)?.checked_sub(1)?;
        let step = usize::try_from(elapsed.checked_div(self.step_s.into())?).ok()?;
        (step < self.points()).then_some(step)
    }

    /// Returns the time that is `steps` steps after the start of the span.
    pub(crate) fn after(self, steps: usize) -> u64 {
        self.start_s.saturating_add(steps as u64 * u64::from(self.step_s))
    }

    pub(crate) fn points(self) -> usize {
        self.points.min(POINTS_MAX) as usize
    }

    /// Returns the start and end time of the span, in seconds.
    pub(crate) fn bounds(self) -> (u64, u64) {
        (self.start_s, self.after(self.points()))
    }

    /// Returns the steps that a sample overlaps, each with the overlap in seconds.
    fn shares(self, sample: &Sample) -> impl Iterator<Item = (usize, u64)> + use<> {
        let from_s = sample.at_s.saturating_sub(sample.period_s.into());
        let to_s = sample.at_s;
        let first = from_s.saturating_sub(self.start_s) / u64::from(self.step_s.max(1));
        let share = move |step| {
            (step, to_s.min(self.after(step + 1)).saturating_sub(from_s.max(self.after(step))))
        };
        let steps = usize::try_from(first).unwrap_or(usize::MAX)..self.points();
        steps.map(share).take_while(|(_, seconds)| *seconds > 0)
    }
}

impl Select {
    /// Returns the name of the part to which a container's usage is added, or `None` if the query
    /// excludes the container.
    fn part<'a>(&self, subject: &'a Subject) -> Option<&'a str> {
        let is_id = |text: &str, id: &dyn ToString| {
            text.len() >= ID_CHARS_MIN && id.to_string().starts_with(text)
        };
        let Subject { id, name, task, service, service_id, stack } = subject;
        // A task's container is called `SERVICE.SLOT.TASK`. Successive tasks in the same slot are
        // combined into one part.
        let slot = task.and(name.rsplit_once('.')).map_or(name.as_str(), |(slot, _)| slot);
        match self {
            Self::Cluster => None,
            Self::Node => Some(if task.is_some() { service.as_str() } else { name.as_str() }),
            Self::Stack(text) => (text == stack).then_some(service.as_str()),
            Self::Service(text) => (text == service || is_id(text, service_id)).then_some(slot),
            Self::Services(ids) => ids.contains(service_id).then_some(service.as_str()),
            Self::Task(text) => task.is_some_and(|task| is_id(text, &task)).then_some(slot),
            Self::Container(text) => (text == name || is_id(text, id)).then_some(slot),
        }
    }
}

/// For each step that has samples: each rate multiplied by its duration in seconds, and the peak of
/// each amount.
type Steps = BTreeMap<usize, Row>;

/// Aggregates the samples of one node. Memory use grows with what actually ran, not with the number
/// of names times the number of steps.
pub(super) struct Fold<'a> {
    query: &'a Query,
    /// The seconds of each step in which the node was recording.
    recorded_s: Vec<u64>,
    total: Steps,
    parts: BTreeMap<String, Steps>,
}

impl<'a> Fold<'a> {
    pub(super) fn new(query: &'a Query) -> Self {
        let recorded_s = vec![0; query.span.points()];
        Self { query, recorded_s, total: Steps::new(), parts: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, sample: &Sample) {
        let shares: Vec<_> = self.query.span.shares(sample).collect();
        if shares.is_empty() {
            return;
        }
        shares.iter().for_each(|(step, seconds)| self.recorded_s[*step] += seconds);
        let mut total = None::<Row>;
        let mut parts = BTreeMap::<&str, Row>::new();
        for (subject, values) in &sample.containers {
            let Some(name) = self.query.select.part(subject) else { continue };
            for sum in [total.get_or_insert_default(), parts.entry(name).or_default()] {
                sum.iter_mut().zip(values.row()).for_each(|(a, b)| *a = a.saturating_add(b));
            }
        }
        if matches!(self.query.select, Select::Cluster | Select::Node) {
            total = Some(sample.machine.row());
        }
        total.iter().for_each(|row| spread(&mut self.total, row, &shares));
        for (name, row) in parts {
            spread(self.parts.entry(name.to_owned()).or_default(), &row, &shares);
        }
    }

    /// Returns the result without its times, which the caller already knows.
    pub(super) fn finish(self) -> UsageHistory {
        let weight = |(_, steps): &(String, Steps)| {
            [0, 1].map(|column| steps.values().map(|row| u128::from(row[column])).sum())
        };
        let parts = largest(self.parts.into_iter().collect(), weight).into_iter();
        UsageHistory {
            total: series(String::new(), &self.total, &self.recorded_s),
            parts: parts.map(|(name, steps)| series(name, &steps, &self.recorded_s)).collect(),
            ..UsageHistory::default()
        }
    }
}

fn spread(steps: &mut Steps, row: &Row, shares: &[(usize, u64)]) {
    for (step, seconds) in shares {
        for ((sum, value), is_rate) in
            steps.entry(*step).or_default().iter_mut().zip(row).zip(IS_RATE)
        {
            *sum = match is_rate {
                true => sum.saturating_add(value.saturating_mul(*seconds)),
                false => *value.max(sum),
            };
        }
    }
}

fn series(name: String, steps: &Steps, recorded_s: &[u64]) -> UsageSeries {
    let mut series = UsageSeries { name, ..UsageSeries::default() };
    for (place, column) in series.columns_mut().into_iter().enumerate() {
        column.extend(recorded_s.iter().enumerate().map(|(step, seconds)| {
            steps.get(&step)?[place].checked_div(if IS_RATE[place] { *seconds } else { 1 })
        }));
    }
    series
}

/// Keeps the parts with the highest CPU or memory usage according to `weight`, preserving their
/// order.
fn largest<T>(parts: Vec<T>, weight: impl Fn(&T) -> [u128; 2]) -> Vec<T> {
    let weights: Vec<_> = parts.iter().map(weight).collect();
    let [cpu, memory] =
        [0, 1].map(|kind| weights.iter().map(|weight| weight[kind]).sum::<u128>().max(1));
    let share = |place: &usize| {
        let [own_cpu, own_memory] = weights[*place].map(|own| own << 20);
        std::cmp::Reverse((own_cpu / cpu).max(own_memory / memory))
    };
    let mut kept: Vec<_> = (0..parts.len()).collect();
    kept.sort_by_key(share);
    kept.truncate(PARTS_MAX);
    let parts = parts.into_iter().enumerate();
    parts.filter_map(|(place, part)| kept.contains(&place).then_some(part)).collect()
}

/// Sums the responses of the nodes, each given with the node's name. The responses are not trusted:
/// whatever they contain, the result has columns of the right length, a bounded number of parts,
/// and printable names.
pub fn merge(query: &Query, answers: Vec<(String, UsageHistory)>) -> UsageHistory {
    let span = query.span;
    let is_cluster = query.select == Select::Cluster;
    let empty = |name| series(name, &Steps::new(), &vec![0; span.points()]);
    let mut total = empty(String::new());
    let mut parts = BTreeMap::new();
    for (node, mut answer) in answers {
        add(&mut total, &mut answer.total);
        if is_cluster {
            answer.parts = vec![UsageSeries { name: node, ..answer.total }];
        }
        for mut part in answer.parts.into_iter().take(PARTS_MAX) {
            let name = printable(&part.name, NAME_CHARS_MAX);
            add(parts.entry(name.clone()).or_insert_with(|| empty(name)), &mut part);
        }
    }
    let weight = |part: &UsageSeries| {
        [&part.milli_cpus, &part.memory_bytes]
            .map(|column| column.iter().flatten().map(|value| u128::from(*value)).sum())
    };
    let parts = parts.into_values().collect();
    UsageHistory {
        times: (1..=span.points()).map(|steps| span.after(steps)).collect(),
        step_seconds: span.step_s,
        total,
        parts: if is_cluster { parts } else { largest(parts, weight) },
        silent_nodes: Vec::new(),
    }
}

fn add(sum: &mut UsageSeries, other: &mut UsageSeries) {
    for (sums, values) in sum.columns_mut().into_iter().zip(other.columns_mut()) {
        for (sum, value) in sums.iter_mut().zip(values.iter()) {
            *sum = value.map(|value| value.saturating_add(sum.unwrap_or(0))).or(*sum);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::usage::sample::Values;

    /// Returns a ten-second sample in which the machine's CPU and memory usage are 1,000, and each
    /// container's are the number given with its name.
    fn sample(at_s: u64, containers: &[(&str, u64)]) -> Sample {
        let values = |it| Values { milli_cpus: it, memory_bytes: it, ..Values::default() };
        let containers = containers.iter().map(|(name, it)| (Subject::named(name), values(*it)));
        Sample { at_s, period_s: 10, machine: values(1_000), containers: containers.collect() }
    }

    fn fold(query: &Query, samples: &[Sample]) -> UsageHistory {
        let mut fold = Fold::new(query);
        samples.iter().for_each(|sample| fold.add(sample));
        fold.finish()
    }

    fn names(history: &UsageHistory) -> String {
        history.parts.iter().map(|part| part.name.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_step_has_the_mean_of_a_rate_the_peak_of_an_amount_and_nothing_for_a_gap() {
        let samples = [
            sample(100, &[("web.1.a", 999)]),
            sample(110, &[("web.1.a", 10), ("web.2.b", 20)]),
            sample(120, &[("web.1.c", 50)]),
            // The daemon was not running for the first half of this step.
            sample(140, &[("web.1.c", 8)]),
            sample(150, &[]),
            sample(190, &[("web.1.c", 999)]),
        ];
        let query = Query { select: Select::Service("web".into()), span: Span::new(199, 80, 4) };
        let total = fold(&query, &samples).total;
        assert_eq!(total.milli_cpus, [Some(40), Some(8), None, None]);
        assert_eq!(total.memory_bytes, [Some(50), Some(8), None, None]);
        let fine = Query { span: Span::new(125, 15, 3), ..query };
        assert_eq!(fold(&fine, &samples).total.milli_cpus, [Some(50), Some(50), None]);
    }

    #[test]
    fn each_selection_has_its_containers_and_its_parts() {
        let running = [("shop_db.1.a", 1), ("shop_web.1.b", 2), ("shop_web.2.c", 4), ("db", 8)];
        let first = Subject::named("shop_db.1.a");
        let id = first.id.to_string();
        let task = first.task.unwrap().to_string();
        for (select, total, parts) in [
            (Select::Cluster, Some(1_000), ""),
            (Select::Node, Some(1_000), "db shop_db shop_web"),
            (Select::Stack("shop".into()), Some(7), "shop_db shop_web"),
            (Select::Service("shop_web".into()), Some(6), "shop_web.1 shop_web.2"),
            (Select::Service("db".into()), None, ""),
            (Select::Task(task), Some(1), "shop_db.1"),
            (Select::Container("db".into()), Some(8), "db"),
            (Select::Container(id[..12].into()), Some(1), "shop_db.1"),
            (Select::Container(id[..2].into()), None, ""),
        ] {
            let query = Query { select, span: Span::new(10, 10, 1) };
            let found = fold(&query, &[sample(10, &running)]);
            assert_eq!((found.total.milli_cpus[0], &*names(&found)), (total, parts), "{query:?}");
        }
    }

    #[test]
    fn of_too_many_parts_the_largest_stay_and_the_total_has_all() {
        let names: Vec<_> = (10..60).map(|number| format!("web.{number}.a")).collect();
        let running: Vec<_> = names.iter().map(String::as_str).zip(1..).collect();
        let query = Query { select: Select::Service("web".into()), span: Span::new(10, 10, 1) };
        let found = fold(&query, &[sample(10, &running)]);
        assert_eq!((found.parts.len(), found.parts[0].name.as_str()), (PARTS_MAX, "web.28"));
        assert_eq!(found.total.milli_cpus, [Some(50 * 51 / 2)]);
    }

    #[test]
    fn answers_are_added_and_a_hostile_one_is_cut_to_shape() {
        let query = Query { select: Select::Service("web".into()), span: Span::new(20, 20, 2) };
        let honest = fold(&query, &[sample(10, &[("web.1.a", 5)])]);
        let both = vec![("a".to_owned(), honest.clone()), ("b".to_owned(), honest.clone())];
        let merged = merge(&query, both.clone());
        assert_eq!((merged.times, merged.step_seconds), (vec![10, 20], 10));
        assert_eq!(merged.parts[0].milli_cpus, [Some(10), None]);
        assert_eq!(names(&merge(&Query { select: Select::Cluster, ..query.clone() }, both)), "a b");

        let part = |number| UsageSeries {
            name: format!("\x1b[2J{number}"),
            milli_cpus: vec![Some(u64::MAX); 1_000],
            ..UsageSeries::default()
        };
        let parts = (0..1_000).map(part).collect();
        let hostile = UsageHistory { total: part(0), parts, ..UsageHistory::default() };
        let merged = merge(&query, vec![("a".to_owned(), honest), ("b".to_owned(), hostile)]);
        assert_eq!(merged.total.milli_cpus, [Some(u64::MAX); 2]);
        assert_eq!(merged.parts.len(), PARTS_MAX);
        assert!(
            merged.parts.iter().all(|it| it.memory_bytes.len() == 2 && !it.name.contains('\x1b'))
        );
    }
}
