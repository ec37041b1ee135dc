//! A team: people and jobs with less than root, the port through which they come, and the record of
//! what they do.

mod audit;
mod identities;
mod images;
mod port;
mod previews;
mod providers;
mod routes;
mod shares;
mod specs;
mod stacks;
mod story;
mod variables;
