//! Services and their tasks: settings, placement, probes, secrets and jobs.

mod automation;
mod everyday;
mod hardware;
mod lifecycle;
mod maintenance;
mod one_offs;
mod placement;
mod probes;
mod secrets;
mod small_server;
mod tunnels;
