//! The violations that are known, from the list in `chaos/expected-counterexamples.txt`.

use crate::{Disturbance, Guarantee};
use std::sync::LazyLock;

const LIST: &str = include_str!("../../expected-counterexamples.txt");

/// One row of the list: a smallest set of disturbances that breaks a guarantee.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Counterexample {
    pub guarantee: Guarantee,
    /// The disturbances, sorted. One that is needed twice appears twice.
    pub causes: Vec<Disturbance>,
    /// The names of the model checker's configurations in which this happens.
    pub configurations: Vec<String>,
}

/// All rows of the list.
///
/// # Panics
/// A row is not `GUARANTEE | DISTURBANCE… | CONFIGURATION…`.
pub fn all() -> &'static [Counterexample] {
    static ALL: LazyLock<Vec<Counterexample>> = LazyLock::new(read);
    &ALL
}

fn read() -> Vec<Counterexample> {
    let rows = LIST.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    rows.map(|row| parse(row).unwrap_or_else(|| panic!("invalid counterexample: `{row}`")))
        .collect()
}

/// Whether a listed counterexample explains a violation of `guarantee` in a run that has had these
/// disturbances, in any order.
pub fn explains(guarantee: Guarantee, disturbances: &[Disturbance]) -> bool {
    all().iter().any(|row| row.guarantee == guarantee && includes(disturbances, &row.causes))
}

/// Whether `whole` has each disturbance of `part` at least as often.
pub fn includes(whole: &[Disturbance], part: &[Disturbance]) -> bool {
    let count = |list: &[Disturbance], kind| list.iter().filter(|it| *it == kind).count();
    part.iter().all(|kind| count(whole, kind) >= count(part, kind))
}

fn parse(row: &str) -> Option<Counterexample> {
    let [guarantee, causes, configurations] = *Vec::from_iter(row.split('|')) else { return None };
    let mut causes: Vec<_> =
        causes.split_whitespace().map(Disturbance::named).collect::<Option<_>>()?;
    causes.sort();
    Some(Counterexample {
        guarantee: Guarantee::named(guarantee.trim())?,
        causes,
        configurations: configurations.split_whitespace().map(str::to_owned).collect(),
    })
}
