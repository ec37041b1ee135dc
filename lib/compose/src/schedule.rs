//! The key `x-schedule` of a service.

use crate::error::Result;
use crate::fields::Fields;
use crate::node::Node;
use crate::read;
use shoal_wire::docker::settings::Overlap;

/// When a job runs. The leader checks the times and the zone.
#[derive(PartialEq)]
pub(crate) struct Schedule {
    pub(crate) times: String,
    pub(crate) time_zone: Option<String>,
    pub(crate) overlap: Option<Overlap>,
}

/// Reads the text of `--schedule`, or a mapping that has it under `cron`.
pub(crate) fn schedule(node: &Node) -> Result<Schedule> {
    if node.as_text().is_some() {
        return Ok(Schedule { times: read::text(node)?, time_zone: None, overlap: None });
    }
    let mut fields = Fields::of(node)?;
    let times = fields.required("cron", node).and_then(read::text);
    let time_zone = fields.with("time_zone", read::text).filter(|zone| !zone.is_empty());
    let overlap = fields.word("overlap", &[Overlap::Skip, Overlap::Queue, Overlap::Replace]);
    fields.done();
    Ok(Schedule { times: times?, time_zone, overlap })
}
