//! Derives the conditions (current problems) as a pure function of the store, the leader's memory
//! and the time.
//!
//! docs/reference/conditions.md describes the rules. `loops::conditions` keeps the stored
//! conditions in sync with them, and `lost_quorum` adds the one condition that no leader can write.
//! No decision ever depends on a condition.
//!
//! A reason says what has happened, `meaning` what that means for users and data, and the
//! command is the next step. `recovery` has the text for a condition that has been resolved.
//!
//! A reason never contains an age or a growing counter, because each change of its text is a store
//! write. Every user can read the reason, so output from a task, a node or another program goes
//! into `Finding::quoting` instead.
//!
//! The texts about a service or a volume are `Sentence`s, so that names can be hidden from a
//! reader. What other code needs to know goes into `Finding::involving` and `Finding::caused_by`.
//! `causes` adds the links between conditions, by which `crate::problems` groups them.

mod backups;
mod catalogs;
mod causes;
mod clones;
mod cluster;
mod failover;
pub mod fixes;
mod floating;
mod inputs;
mod jobs;
mod late_tasks;
mod meaning;
mod outages;
mod ports;
mod records;
mod recovery;
mod releases;
mod replica_groups;
mod replicas;
mod requests;
mod restore_test;
mod routes;
mod services;
mod volumes;

pub use fixes::{Cure, cure};
pub use inputs::{Finding, Inputs, Memory, listed};
pub use meaning::meaning;
pub use outages::obstacle;
pub use ports::is_reported_closed;
pub use recovery::ended;
pub use replicas::{Replicas, replicas};

use shoal_model::monitoring::condition::Subject;
use shoal_store::State;

/// Returns the current problems of one subject. A deleted object has none.
pub fn derive(inputs: &Inputs<'_>, subject: Subject) -> Vec<Finding> {
    let state = inputs.state;
    let found = match subject {
        Subject::Cluster => state.cluster().map(|cluster| {
            let mut found = cluster::of_cluster(inputs, cluster);
            found.push(routes::unreviewed(inputs));
            found.push(ports::closed(inputs));
            found.push(floating::failing(inputs));
            found.extend(records::of_cluster(inputs));
            found.push(records::stale(inputs));
            found
        }),
        Subject::Node(id) => state.node(id).map(|node| cluster::of_node(inputs, node)),
        Subject::Service(id) => state.service(id).map(|service| services::of(inputs, service)),
        Subject::Volume(id) => state.volume(id).map(|volume| {
            let mut found = volumes::of(inputs, volume);
            found.push(restore_test::of(inputs, volume));
            found
        }),
        Subject::Certificate(id) => state
            .certificate(id)
            .map(|certificate| vec![cluster::of_certificate(inputs, certificate)]),
        Subject::Engine | Subject::Container(_) => None,
    };
    let mut found: Vec<_> = found.into_iter().flatten().flatten().collect();
    causes::link(inputs, subject, &mut found);
    found.iter_mut().for_each(|finding| releases::add_to(&mut finding.condition, state));
    found
}

/// Returns every subject that has a condition, or could have one.
pub fn subjects(state: &State) -> impl Iterator<Item = Subject> {
    (state.conditions().map(|condition| condition.subject))
        .chain([Subject::Cluster])
        .chain(state.nodes().map(|it| Subject::Node(it.id)))
        .chain(state.services().map(|it| Subject::Service(it.id)))
        .chain(state.volumes().map(|it| Subject::Volume(it.id)))
        .chain(state.certificates().map(|it| Subject::Certificate(it.id)))
}
