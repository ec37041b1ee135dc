//! The decisions of a stack's deployment, as pure functions of a view.
//!
//! `requests::stack_commit` validates a whole version on a copy of the store, and commits it in one
//! entry. `loops::deployer` then carries it out. Both get each step from `steps`, so the deployment
//! does exactly what was validated. `order` decides which service is next.
//!
//! `reversal` says when a deployment is rolled back, and which services are rolled back with it.
//! `canary` has the rules for a deployment that is first tried on a share of the requests.
//! `restoration` prepares an earlier version for a user's rollback, and `standing` tells the user
//! what each service runs afterwards. `new_volumes` keeps a service from starting empty beside its
//! backups. `sparing` says which services with data a rollback leaves alone, and `volume_sharing`
//! which may be updated start-first. Both depend on what `sqlite` asks the nodes. `lost_routes`
//! finds the sites that a version would take offline, `orphans` the services that it no longer has,
//! and `taken_ports` the new ports that other programs use.

pub mod canary;
pub mod dialect;
pub mod feasibility;
pub mod lost_routes;
pub mod new_volumes;
pub mod order;
pub mod orphans;
pub mod passwords;
pub mod project_paths;
pub mod removal;
pub mod restoration;
pub mod reversal;
pub mod sparing;
pub mod sqlite;
pub(crate) mod standing;
pub mod steps;
pub mod taken_ports;
pub mod volume_sharing;
