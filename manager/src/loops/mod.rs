//! Control loops: each reads a view of the store, computes a change with a pure function, and
//! proposes it.
//!
//! Loops run only on the leader, and communicate only through the store. Each starts with a full
//! pass, then follows the watch queue, and starts over when it falls behind. If a plan is stale,
//! `apply` rejects it, and the loop plans again from a newer view.
//!
//! * [`orchestrator`] starts, stops and replaces the tasks of services, whatever the reason.
//! * `stragglers`, a part of the orchestrator, finds the tasks that must follow their group.
//! * [`scheduler`] gives pending tasks their nodes, or the reasons why they have none.
//! * `rebalancer`, a part of the scheduler's loop, asks to move running tasks to better nodes.
//! * [`allocator`] assigns mesh addresses and reclaims unused addresses.
//! * [`deployer`] gives the objects of a stack their new specs, in the order of `depends_on`.
//! * `volumes` advances operations on volumes, and manages their copies, backups and failover.
//! * `analysis` polls the proxies for release analysis. It alone writes no entry: two
//!   other loops read its results from memory.
//! * `conditions` stores the cluster's conditions.
//! * `slowdown` slows the heartbeats of a large cluster down.
//! * `one_offs` clears away the tasks of `svc run` that have ended or were never started.
//! * `logins` deletes expired identities and credentials.
//! * [`reaper`] deletes objects that are no longer needed.
//! * `volume_stream` sends nodes their volume instructions when those change.
//!
//! The loops for certificates, DNS records and alerts have modules of their own, and are started
//! here too. `forecast` runs loops on a copy of the store, to show a user what a change would do.

pub mod allocator;
mod analysis;
mod capacity;
mod conditions;
pub mod deployer;
pub(crate) mod forecast;
mod logins;
mod one_offs;
pub mod orchestrator;
mod previews;
mod reachability;
pub mod reaper;
pub(crate) mod rebalancer;
pub mod scheduler;
mod silence;
mod slowdown;
mod stragglers;
#[cfg(test)]
mod tests;
mod ties;
pub(crate) mod volume_stream;
mod volume_waits;
mod volumes;

use crate::alerts::ClusterAlerts;
use crate::context::Context;
use crate::ingress::certificates::CertificateController;
use crate::ingress::records::RecordController;
use crate::runner;
use futures_util::FutureExt as _;
use shoal_rules::conditions::Memory;
use tokio::task::JoinSet;

/// Runs all loops until they are cancelled or this manager stops. The caller makes sure that this
/// manager leads.
pub async fn run_all(context: Context) {
    let mut loops = JoinSet::new();
    let analysis =
        analysis::AnalysisLoop::new(context.netfeeds.clone(), context.analysis_results.clone());
    loops.spawn(runner::run(context.clone(), analysis).boxed());
    let orchestrator = orchestrator::Orchestrator::following(&context.analysis_results);
    loops.spawn(runner::run(context.clone(), orchestrator).boxed());
    loops.spawn(runner::run(context.clone(), scheduler::SchedulerLoop::default()).boxed());
    loops.spawn(runner::run(context.clone(), reaper::Reaper::default()).boxed());
    loops.spawn(runner::run(context.clone(), one_offs::OneOffLoop::default()).boxed());
    let deployer = deployer::Deployer::new(context.netfeeds.clone());
    loops.spawn(runner::run(context.clone(), deployer).boxed());
    loops.spawn(runner::run(context.clone(), previews::PreviewLoop::default()).boxed());
    loops.spawn(runner::run(context.clone(), slowdown::SlowdownLoop::default()).boxed());
    loops.spawn(runner::run(context.clone(), CertificateController::new(&context)).boxed());
    let records = runner::run(context.clone(), RecordController::new(&context));
    loops.spawn(runner::once_reached(&context, records.boxed()));
    loops.spawn(runner::run(context.clone(), ClusterAlerts::new(&context)).boxed());
    loops.spawn(runner::run(context.clone(), logins::LoginLoop).boxed());
    loops.spawn(volume_stream::run(context.clone()).boxed());
    let volumes = volumes::VolumeLoop::new(context.volume_feeds.clone());
    loops.spawn(runner::run(context.clone(), volumes).boxed());
    let netfeeds = context.netfeeds.clone();
    let allocator = allocator::AllocatorLoop::new(move || netfeeds.confirmed());
    loops.spawn(runner::run(context.clone(), allocator).boxed());
    let reachability = reachability::ReachabilityLoop::new(context.netfeeds.clone());
    loops.spawn(runner::run(context.clone(), reachability).boxed());
    let consensus = context.consensus.clone();
    let netfeeds = context.netfeeds.clone();
    let ingress = context.ingress.subscribe();
    let lookups = context.lookups.subscribe();
    let memory = move || Memory {
        members: consensus.members(),
        suspects: netfeeds.suspects(),
        stale: netfeeds.stale(),
        ingress: ingress.borrow().clone(),
        lookups: lookups.borrow().clone(),
    };
    let conditions = conditions::ConditionLoop::new(memory).following(&context.analysis_results);
    loops.spawn(runner::run(context.clone(), conditions).boxed());
    while let Some(ended) = loops.join_next().await {
        // A loop that panicked must not leave a leader that looks alive and does half of its work.
        if let Err(err) = ended
            && err.is_panic()
        {
            std::panic::resume_unwind(err.into_panic());
        }
    }
}

/// Runs all loops whenever this manager leads, until cancelled.
pub async fn run_while_leading(context: Context) {
    runner::while_leading(&context, |term| run_all(term).boxed()).await;
}
