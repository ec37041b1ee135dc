//! Team access: users and CI jobs without root's rights, the access port, and the audit log.

mod audit;
mod identities;
mod images;
mod port;
mod previews;
mod providers;
mod quotas;
mod routes;
mod specs;
mod stacks;
mod story;
mod variables;
