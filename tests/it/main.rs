//! Multi-host tests: the real binary on the real kernel, hosts as namespaces of this machine.
//!
//! They need root and the packages that `cargo xtask test` installs. Several run at a time, each with hosts of
//! its own, so no test may assume that it is alone on the machine.
#![expect(clippy::unwrap_used, reason = "a failed step is a failed test")]

mod attachments;
mod authority;
mod bridges;
mod builds;
mod busybox;
mod connections;
mod copies;
mod crashes;
mod cuts;
mod cycles;
mod daemon_config;
mod damage;
mod docker;
mod escape;
mod failover;
mod files;
mod flags;
mod flow;
mod flows;
mod full_disk;
mod handover;
mod harness;
mod host_ports;
mod host_script;
mod identities;
mod image_faults;
mod images;
mod interrupts;
mod isolation;
mod limits;
mod log_drivers;
mod long_log;
mod membership;
mod metrics;
mod mtu;
mod netcheck;
mod networks;
mod other_versions;
mod outage_log;
mod parameters;
mod placement;
mod pulls;
mod reach;
mod recovery;
mod recreate;
mod redis;
mod registry;
mod scenes;
mod service_hardware;
mod service_logs;
mod services;
mod soak;
mod socket;
mod spaces;
mod spreading;
mod stacks;
mod stubborn;
mod terminals;
mod updates;
mod upgrade;
mod usage;
mod volumes;
