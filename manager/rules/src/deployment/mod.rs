//! Makes the decisions for a stack's deployment, as pure functions of a view of the store.
//!
//! `requests::stack_commit` validates a whole version on a copy of the store, and commits it in one
//! entry. `loops::deployer` then carries it out. Both get each step from `steps`, so the deployment
//! does exactly what was validated. `order` decides which service is next.
//!
//! `reversal` decides when a deployment is rolled back, and which services are rolled back with it.
//! `canary` has the rules for canary deployments. `restoration` prepares an earlier version for a
//! user's rollback, and `standing` reports what each service runs afterwards. `new_volumes` keeps a
//! service from starting with an empty volume when backups exist. `sparing` decides which services
//! with data a rollback skips, and `volume_sharing` which may be updated start-first. Both depend
//! on the node queries in `sqlite`. `lost_routes` finds the sites that a version would take
//! offline, `orphans` the services that it omits, and `taken_ports` the new ports that other
//! programs use.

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
