//! Reads and writes the labels that carry a job's schedule.

use crate::error::ApiResult;
use crate::fields::Fields;
use shoal_model::Labels;
use shoal_model::schedule::{Overlap, Schedule};
use shoal_model::zone::Zone;

const LABEL_SCHEDULE: &str = "shoal.schedule";
const LABEL_TIME_ZONE: &str = "shoal.time-zone";
const LABEL_OVERLAP: &str = "shoal.overlap";

const OVERLAPS: [(&str, Overlap); 3] =
    [("skip", Overlap::Skip), ("queue", Overlap::Queue), ("replace", Overlap::Replace)];

/// The zone has no rules yet if they are in a file.
pub(super) fn take_labels(body: &Fields, labels: &mut Labels) -> ApiResult<Option<Schedule>> {
    let error = |label: &str, reason: &str| body.error(&format!("Labels.{label}"), reason);
    let Some(times) = labels.remove(LABEL_SCHEDULE) else {
        let stray =
            [LABEL_TIME_ZONE, LABEL_OVERLAP].into_iter().find(|it| labels.contains_key(*it));
        return stray.map_or(Ok(None), |label| Err(error(label, "it needs --schedule")));
    };
    let overlap = match labels.remove(LABEL_OVERLAP) {
        None => Overlap::default(),
        Some(text) => {
            let known = OVERLAPS.iter().find(|(word, _)| *word == text);
            known.ok_or_else(|| error(LABEL_OVERLAP, "expected skip, queue or replace"))?.1
        }
    };
    let zone = Zone::named(&labels.remove(LABEL_TIME_ZONE).unwrap_or_default());
    Ok(Some(Schedule { times, zone, overlap }))
}

pub(super) fn put_labels(schedule: &Schedule, labels: &mut Labels) {
    labels.insert(LABEL_SCHEDULE.to_owned(), schedule.times.clone());
    if !schedule.zone.name.is_empty() {
        labels.insert(LABEL_TIME_ZONE.to_owned(), schedule.zone.name.clone());
    }
    let word = OVERLAPS.iter().find(|(_, overlap)| *overlap == schedule.overlap);
    labels.extend(word.map(|(word, _)| (LABEL_OVERLAP.to_owned(), (*word).to_owned())));
}
