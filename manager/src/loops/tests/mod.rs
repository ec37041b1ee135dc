//! The loops against a small world: a state, real reconcilers, and agents that follow their assignments.

mod backups;
mod canary;
mod conditions;
mod convergence;
mod cron;
mod deadlines;
mod full_disks;
mod jobs;
mod networks;
mod one_offs;
mod outages;
mod oversized;
mod placement;
mod running;
mod scripts;
mod stacks;
mod updates;
mod volume_agents;
mod volume_faults;
mod volume_groups;
mod volume_operations;
mod volume_steps;
mod volume_stream;
mod volumes;
mod world;
mod writers;
