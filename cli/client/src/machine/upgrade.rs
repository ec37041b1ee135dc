//! `shoal machine upgrade`
//!
//! A node keeps its old binary as `shoal.previous` until the new one has passed its checks. The
//! file therefore also tells a later run that this node's upgrade is unfinished.

use super::binary::{Binaries, Binary};
use super::cluster::{Cluster, is_leader, is_reachable_manager, name};
use super::docker;
use super::health::{Baseline, quorum_loss};
use super::progress::{describe, failure};
use super::remote::{DAEMON_PID, Machine};
use crate::args::GlobalFlags;
use crate::args::machine::UpgradeArgs;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::spec::parse;
use shoal_model::cluster::level::HOLD_LABEL;
use shoal_wire::docker::node::Node;
use shoal_wire::docker::swarm::UnlockKey;
use std::time::Duration;

/// The value that marks this command's hold on the feature level, to distinguish it from a hold
/// that the user has set.
const HOLD_VALUE: &str = "machine-upgrade";
const RECOVERY_MAX: Duration = Duration::from_secs(45);
/// The script that restores the previous binary. If the new one was never put in place,
/// `$shoal.previous` and `$shoal` are the same file, and only the extra name is removed.
const ROLL_BACK: &str = "if [ $shoal.previous -ef $shoal ]; then rm $shoal.previous; \
    elif [ -e $shoal.previous ]; then mv $shoal.previous $shoal; fi && $shoal install >/dev/null";

pub(super) async fn upgrade(flags: &GlobalFlags, args: &UpgradeArgs) -> Result<()> {
    let monitor = parse::duration("--monitor", &args.monitor)?;
    let monitor = Duration::from_nanos(monitor.try_into().unwrap_or_default());
    let binaries = Binaries::load(&args.binaries)?;
    let cluster = Cluster::open(flags).await?;
    let mut turns = Vec::new();
    for node in cluster.nodes().await? {
        let name = name(&node);
        turns
            .extend(Turn::of(&cluster, node, &binaries).await.map_err(|err| failure(&name, &err))?);
    }
    // Upgrade workers first, because a bad binary does the least harm there. Upgrade the leader
    // last, so that leadership changes only once.
    turns.sort_by_key(|Turn { node, machine, .. }| {
        (!machine.facts.has_previous, node.manager_status.is_some(), is_leader(node), name(node))
    });
    if let Some(first) = turns.first() {
        let baseline = Baseline::of(&cluster).await?;
        if !cluster.nodes().await?.iter().any(|node| node.spec.labels.contains_key(HOLD_LABEL)) {
            cluster.add_label(&first.node.id, HOLD_LABEL, HOLD_VALUE).await?;
        }
        for (done, turn) in turns.iter().enumerate() {
            turn.take(&cluster, &baseline, monitor).await.map_err(|error| {
                CliError::Refused(format!(
                    "{}\nThe upgrade has stopped after {done} of {} nodes, and the feature level \
                     stays held. Run the same command to resume the upgrade, or run it with the \
                     old binary to roll back.",
                    failure(&turn.machine.name, &error),
                    turns.len()
                ))
            })?;
        }
    }
    cluster.remove_label(HOLD_LABEL, HOLD_VALUE).await?;
    print("All nodes are up to date.\n")
}

/// A node that needs the upgrade.
struct Turn<'a> {
    node: Node,
    machine: Machine,
    binary: &'a Binary,
}

impl<'a> Turn<'a> {
    /// Checks whether the node needs the upgrade and can be upgraded. It changes nothing, so that
    /// any obstacle is found before the first node is upgraded.
    async fn of(cluster: &Cluster, node: Node, binaries: &'a Binaries) -> Result<Option<Self>> {
        let machine = cluster.machine(&node).await?;
        let binary = binaries.for_architecture(&machine.facts.architecture).await?;
        if !machine.facts.has_previous && machine.runs(binary).await? {
            machine.say("up to date");
            return Ok(None);
        }
        if machine.facts.is_packaged {
            return Err(CliError::refused(
                "Shoal was installed from a package on this machine: upgrade that package",
            ));
        }
        Ok(Some(Self { node, machine, binary }))
    }

    async fn take(&self, cluster: &Cluster, baseline: &Baseline, monitor: Duration) -> Result<()> {
        let Self { node, machine, binary } = self;
        machine.stage(binary).await?;
        let nodes = cluster.nodes().await?;
        // The quorum is checked only if a manager is unreachable. With just one or two managers,
        // losing it for the few seconds of a restart can't be avoided.
        let is_silent = |node: &Node| node.manager_status.is_some() && !is_reachable_manager(node);
        if nodes.iter().any(is_silent)
            && let Some(loss) = quorum_loss(cluster, node).await?
        {
            return Err(CliError::Refused(format!("{loss}. Bring the other managers back first")));
        }
        let key = cluster.unlock_key(node).await?;
        let had_failed = cluster.has_failed_proxy(node).await;
        cluster.leave_ingress(node).await?;
        let Err(error) = self.switch(cluster, baseline, monitor, key.as_ref()).await else {
            machine.run("remove the old binary", "rm -f $shoal.previous").await?;
            if node.manager_status.is_some() {
                docker::provide(machine).await;
            }
            machine.say("upgraded");
            return if had_failed { Ok(()) } else { cluster.await_return(node).await };
        };
        machine.say("restoring the old binary");
        let restored = async {
            machine.run("restore the old binary", ROLL_BACK).await?;
            machine.resume(key.as_ref()).await
        };
        let outcome = match restored.await {
            Ok(()) => "it runs the old binary again".to_owned(),
            Err(error) => format!("the rollback has failed too: {}", describe(&error)),
        };
        Err(CliError::Refused(format!("{}\n{outcome}", describe(&error))))
    }

    async fn switch(
        &self,
        cluster: &Cluster,
        baseline: &Baseline,
        monitor: Duration,
        key: Option<&UnlockKey>,
    ) -> Result<()> {
        let Self { node, machine, .. } = self;
        machine.say("restarting the daemon");
        // The machine rolls back on its own if the daemon does not start, because the connection
        // may be gone by then.
        let script = format!(
            "{{ [ -e $shoal.previous ] || ln $shoal $shoal.previous; }} && mv $shoal.new $shoal && \
             $shoal install >/dev/null && {DAEMON_PID} || {{ {ROLL_BACK}; exit 1; }}"
        );
        let pid = machine.run("start the new binary", &script).await?;
        machine.resume(key).await?;
        machine.say("watching the node and the services");
        tokio::time::sleep(monitor).await;
        baseline.wait(cluster, &node.id, RECOVERY_MAX).await?;
        if machine.run("check the daemon", DAEMON_PID).await? != pid {
            return Err(CliError::refused("the new daemon has crashed: see `journalctl -u shoal`"));
        }
        Ok(())
    }
}
