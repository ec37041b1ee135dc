//! The checks of `shoal doctor` that look at this machine. They change nothing, and need no daemon.

mod kernel;
mod machine;
mod security;
pub(crate) mod setup;

use setup::DaemonSetup;
use shoal_client::server::{Check, Examination, Finding};
use shoal_model::Timestamp;
use std::path::Path;
use std::time::SystemTime;

/// Checks whether this machine is fit to be a node.
pub fn examine(setup: &DaemonSetup) -> Examination {
    let certificate = machine::certificate(setup, Timestamp::from(SystemTime::now()));
    Examination { findings: of_machine(setup), certificate, has_run: setup.has_run }
}

fn of_machine(setup: &DaemonSetup) -> Vec<Finding> {
    let mut found = kernel::check(Path::new("/"));
    found.extend([
        machine::disk(setup),
        machine::clock(),
        machine::docker(setup),
        machine::programs(),
    ]);
    found.extend(machine::ports(setup));
    found.extend(security::firewall(setup));
    found.push(security::modules(Path::new("/")));
    found.extend(setup.config_error.iter().map(|error| {
        let fix = "correct the file, and test it with `shoal daemon --validate`";
        Check::Daemon.error(format!("the daemon can't start: {error}"), fix)
    }));
    found
}
