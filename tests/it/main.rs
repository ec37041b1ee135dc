//! Multi-host tests: the real binary on the real kernel, hosts as namespaces of this machine.
//!
//! They need root and the packages that `cargo xtask test` installs. Several run at a time, each
//! with hosts of its own, so no test may assume that it is alone on the machine.
//!
//! Each directory is an area, with its scripts beside its tests, and `harness` has what they share.
//! A module `ci` or `long` in a test's path selects its test suite; docs/contributing/tests.md says
//! how.

mod clients;
mod cluster;
mod containers;
mod daemon;
mod harness;
mod images;
mod ingress;
mod monitoring;
mod networks;
mod releases;
mod security;
mod services;
mod soak;
mod systemd;
mod upgrades;
mod volumes;
