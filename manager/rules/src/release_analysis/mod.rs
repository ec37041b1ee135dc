//! Release analysis: evaluates versions and routes by the results of their requests. See
//! docs/reference/release-analysis.md.
//!
//! The input is the proxies' responses to [traffic polls](shoal_model::route::traffic_poll).
//! Anybody on the internet can shape those numbers, so a finding must either hold without any one
//! client and without any one path, or be confirmed by the proxies' own probes.
//!
//! * `release` selects the services to analyse, and holds the results.
//! * `trial` compares the two versions of one release. `watch` finds a route that fails a large
//!   share of its requests.
//! * `stall` detects a new version that responds to only some of its requests.
//! * `refusals` detects a new version that reports no server errors, but rejects nearly all
//!   requests.
//! * `paths` detects individual paths that have stopped working. The result is only informational,
//!   so a single path is enough.
//! * `pauses` finds the times in which a version can't be analysed.
//! * `advice` tells a user whether a canary looks healthy.
//! * `evidence` stores the counts, and `statistics` tests whether they differ significantly.

mod advice;
mod evidence;
mod paths;
mod pauses;
mod refusals;
mod release;
mod stall;
mod statistics;
#[cfg(test)]
mod tests;
mod trial;
mod watch;

pub use advice::{canary_health, is_doubtful};
pub use paths::{PathAlarm, broken_paths, path_alarms};
pub use release::{AnalysisResult, Lineup, Release, ReleaseResults, unconfirmed_failures};
pub use trial::{REQUESTS_FOR_PROMOTION, Trial};
pub use watch::{Alarm, Alarms, Degree, Watch};
