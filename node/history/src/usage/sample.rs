//! The resource usage of a machine and its containers in one period.

use serde::{Deserialize, Serialize};
use shoal_model::{ContainerId, TaskId};
use std::sync::Arc;

/// The usage of a machine and of its running containers in the `period_s` seconds before `at_s`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sample {
    /// Seconds since 1970. It is zero until the first period has ended.
    pub at_s: u64,
    pub period_s: u32,
    pub machine: Values,
    pub containers: Vec<(Arc<Subject>, Values)>,
}

/// A container, with the names by which it can be found after it is gone.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub id: ContainerId,
    pub name: String,
    pub task: Option<TaskId>,
    /// The name of the task's service. This field and the next two are empty for a container
    /// without a task.
    pub service: String,
    pub service_id: String,
    pub stack: String,
}

/// The usage values of one sample. The fields are those of
/// [`shoal_wire::v1::usage_history::UsageSeries`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Values {
    /// CPU usage in thousandths of a CPU, so 1,000 is one fully busy CPU.
    pub milli_cpus: u64,
    pub memory_bytes: u64,
    /// The memory in use without any cache. It is only for the autoscaler, and is not kept in the
    /// files.
    #[serde(skip)]
    pub needed_memory_bytes: u64,
    /// The memory limit, or zero if there is no limit.
    pub memory_limit_bytes: u64,
    /// The network throughput, as bytes received and bytes sent.
    pub net_bytes_per_s: [u64; 2],
    /// The block I/O throughput, as bytes read and bytes written.
    pub block_bytes_per_s: [u64; 2],
    /// The disk space, as bytes used and total bytes.
    pub disk_bytes: [u64; 2],
}

/// One number for each column of a series.
pub(super) type Row = [u64; 9];

/// Which columns are rates. The others are amounts.
pub(super) const IS_RATE: [bool; 9] = [true, false, false, true, true, true, true, false, false];

impl Values {
    pub(super) const fn row(&self) -> Row {
        let Self {
            milli_cpus,
            memory_bytes,
            needed_memory_bytes: _,
            memory_limit_bytes,
            net_bytes_per_s: [received, sent],
            block_bytes_per_s: [read, written],
            disk_bytes: [used, total],
        } = *self;
        [milli_cpus, memory_bytes, memory_limit_bytes, received, sent, read, written, used, total]
    }
}

#[cfg(test)]
impl Subject {
    /// Returns a container called `name`. It belongs to a task if the name has the form
    /// `SERVICE.SLOT.ANYTHING`.
    pub(super) fn named(name: &str) -> Arc<Self> {
        let number = name.bytes().fold(1_u8, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte));
        let service = name.split_once('.').map_or("", |(service, _)| service);
        Arc::new(Self {
            id: format!("{number:02x}").repeat(32).parse().unwrap(),
            name: name.to_owned(),
            task: (!service.is_empty()).then(|| TaskId::from_bits(number.into())),
            service: service.to_owned(),
            service_id: String::new(),
            stack: service.split_once('_').map_or("", |(stack, _)| stack).to_owned(),
        })
    }
}
