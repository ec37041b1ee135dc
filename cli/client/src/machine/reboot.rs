//! `shoal machine reboot`
//!
//! Nothing is drained here, because the daemon itself hands over its tasks and its leadership when
//! its machine shuts down. An ingress node is taken out of service first, while the whole machine
//! still works.

use super::cluster::{Cluster, name};
use super::health::{Baseline, quorum_loss, what_if};
use super::progress::{describe, failure, say, wait_for};
use super::remote::Machine;
use crate::args::GlobalFlags;
use crate::args::machine::RebootArgs;
use crate::commands::print;
use crate::connection::login::LOGIN_PAUSE;
use crate::error::{CliError, Result};
use crate::render::node_loss;
use shoal_wire::docker::node::{Node, NodeState};
use std::time::Duration;

/// The longest wait for a machine to boot. Servers can check their memory and their disks for
/// minutes.
const BOOT_MAX: Duration = Duration::from_secs(900);
const RECOVERY_MAX: Duration = Duration::from_secs(600);

pub(super) async fn reboot(flags: &GlobalFlags, args: &RebootArgs) -> Result<()> {
    let cluster = Cluster::open(flags).await?;
    if args.plan {
        return plan(&cluster, &args.nodes).await;
    }
    let mut turns = Vec::<(Node, Machine)>::new();
    for given in &args.nodes {
        let node = cluster.node(given).await?;
        if turns.iter().all(|(other, _)| other.id != node.id) {
            let checked = async {
                check_quorum(&cluster, &node, args.force).await?;
                cluster.machine(&node).await
            };
            let machine = checked.await.map_err(|error| failure(&name(&node), &error))?;
            turns.push((node, machine));
        }
    }
    let baseline = Baseline::of(&cluster).await?;
    for (done, (node, machine)) in turns.iter().enumerate() {
        if let Err(error) = reboot_one(&cluster, &baseline, (node, machine), args.force).await {
            let rest: Vec<_> = turns.iter().skip(done + 1).map(|(node, _)| name(node)).collect();
            let error = failure(&machine.name, &error);
            return Err(if rest.is_empty() {
                error
            } else {
                CliError::Refused(format!("{error}\nNot rebooted: {}", rest.join(" ")))
            });
        }
        print(&format!("{} is back.\n", machine.name))?;
    }
    Ok(())
}

async fn plan(cluster: &Cluster, nodes: &[String]) -> Result<()> {
    for given in nodes {
        let node = cluster.node(given).await?;
        for line in node_loss::during_reboot(&what_if(cluster, &node).await?) {
            print(&format!("{}: {line}\n", name(&node)))?;
        }
    }
    Ok(())
}

/// Prints what will be unavailable during the node's reboot. Each reboot moves tasks, so the
/// leader's forecast is requested anew for each node. A node that is down has no forecast, but may
/// need its reboot all the more.
async fn announce_absences(cluster: &Cluster, node: &Node) {
    let lines = match what_if(cluster, node).await {
        Ok(loss) => node_loss::during_reboot(&loss),
        Err(error) => {
            vec![format!(
                "can't determine which services will be unavailable: {}",
                describe(&error)
            )]
        }
    };
    lines.iter().for_each(|line| say(&name(node), line));
}

async fn check_quorum(cluster: &Cluster, node: &Node, force: bool) -> Result<()> {
    // A cluster of one node skips the check, because no other node depends on its quorum.
    if force || cluster.nodes().await?.len() == 1 {
        return Ok(());
    }
    match quorum_loss(cluster, node).await? {
        Some(loss) => Err(CliError::Refused(format!(
            "{loss}. Add managers or bring them back, or use --force to reboot anyway; without a \
             quorum, the cluster replaces no task until this machine is back"
        ))),
        None => Ok(()),
    }
}

/// Waits until the replica groups can tolerate losing their members on this node.
async fn await_replica_groups(cluster: &Cluster, node: &Node, force: bool) -> Result<()> {
    const OVERRIDE: &str = "use --force to reboot it anyway";
    // Skip the wait for a node that is down, because its members are already missing.
    if force || cluster.node(&node.id).await?.status.state != NodeState::Ready {
        return Ok(());
    }
    let mut told = None;
    let outcome = wait_for("the replica groups", RECOVERY_MAX, async || {
        let groups = what_if(cluster, node).await?.replica_groups;
        let worst = groups.into_iter().filter_map(|it| Some((it.lasting, it.obstacle?))).max();
        match worst {
            None => Ok(Ok(())),
            Some((true, why)) => Ok(Err(CliError::Refused(format!("{why}: {OVERRIDE}")))),
            Some((false, why)) => {
                if told.replace(why.clone()).as_ref() != Some(&why) {
                    say(&name(node), &format!("waiting, because {why}; {OVERRIDE}"));
                }
                Err(CliError::Refused(why))
            }
        }
    });
    outcome.await?
}

async fn reboot_one(
    cluster: &Cluster,
    baseline: &Baseline,
    (node, machine): (&Node, &Machine),
    force: bool,
) -> Result<()> {
    await_replica_groups(cluster, node, force).await?;
    announce_absences(cluster, node).await;
    let key = cluster.unlock_key(node).await?;
    let had_failed = cluster.has_failed_proxy(node).await;
    cluster.leave_ingress(node).await?;
    // Read the boot id again. The machine may have rebooted since the login, and that must not be
    // mistaken for the reboot that is requested here.
    let old_boot = machine.run("read its boot id", "cat /proc/sys/kernel/random/boot_id").await?;
    // Check again: leaving the ingress can take minutes, during which another member may have
    // failed.
    await_replica_groups(cluster, node, force).await?;
    check_quorum(cluster, node, force).await?;
    machine.say(&format!("rebooting {}", machine.destination()));
    // The delay lets this command report its success before the shutdown ends the connection.
    let order =
        "systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms systemctl reboot";
    machine.run("reboot", order).await?;
    let booted = wait_for("the machine to boot", BOOT_MAX, async || {
        tokio::time::sleep(LOGIN_PAUSE).await;
        let again = Machine::connect(machine.destination(), &machine.name).await?;
        if again.facts.boot_id == old_boot.trim() {
            Err(CliError::refused("it has not shut down"))
        } else {
            Ok(again)
        }
    })
    .await?;
    booted.resume(key.as_ref()).await?;
    booted.say("waiting for the node and the services");
    baseline.wait(cluster, &node.id, RECOVERY_MAX).await?;
    if had_failed { Ok(()) } else { cluster.await_return(node).await }
}
