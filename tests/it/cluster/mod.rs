//! Members and managers: joining and leaving, lost hosts, and recovery from a lost quorum.

mod addresses;
mod clones;
mod damaged_logs;
mod distance;
mod failover;
mod harmless;
mod leaving;
mod long_log;
mod membership;
mod outage_log;
mod outages;
mod recovery;
mod settings;
mod shutdown;
mod side_by_side;
