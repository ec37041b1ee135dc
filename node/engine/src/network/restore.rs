//! Restores the networks when the engine starts, and shuts them down when it stops.

use super::lease::Lease;
use super::networks::{METADATA_CLOSED, Networks, failed};
use super::object::Network;
use super::wiring::Wiring;
use crate::config::network_request::DEFAULT_NETWORK;
use crate::disk;
use crate::error::{EngineError, Result, chain};
use futures_util::FutureExt as _;
use shoal_overlay_net::LocalNet;
use shoal_overlay_net::local::firewall::FirewallController;
use shoal_overlay_net::local::{Presence, Turn};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which the packet filter may differ from its desired state. A complete loss
/// of the rules is detected sooner.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
/// How long a change of the host's firewall may take to apply to published ports.
const FIREWALL_PERIOD: Duration = Duration::from_secs(1);

impl Networks {
    /// Ensures that the kernel and netd have the networks and the running containers' resources,
    /// and removes any other resources of this engine.
    pub(crate) async fn restore(&self, running: &[(Wiring<'_>, &Lease)]) -> Result<()> {
        let turn = Turn::take().await;
        let presence =
            Presence::claim(&self.tag).map_err(EngineError::disk("lock", "/proc/self/ns/net"))?;
        let endpoints = || running.iter().flat_map(|(_, lease)| lease.local());
        self.load(&endpoints().map(|end| end.network_id.as_str()).collect())?;
        self.predefine(&turn, endpoints().find(|end| end.network == DEFAULT_NETWORK)).await?;
        let mut rules = BTreeMap::new();
        let mut needs = BTreeMap::new();
        for (wiring, lease) in running {
            wiring.adopt(lease);
            rules.insert(wiring.id.to_string(), wiring.rules(lease));
            needs.insert(wiring.id, wiring.needs(lease));
        }
        let all = self.all();
        let kept = endpoints()
            .map(|end| end.host_link.clone())
            .chain(all.iter().filter_map(|network| network.link()))
            .collect();
        let bridges = all.iter().filter_map(|network| network.bridge()).collect();
        let closed = self.dir.join(METADATA_CLOSED).exists();
        self.local.close_metadata(closed).await.map_err(failed("reconcile the local networks"))?;
        self.local
            .reconcile(bridges, rules, &kept)
            .await
            .map_err(failed("reconcile the local networks"))?;
        for network in &all {
            match self.ensure_link(network).await {
                // A failure is only logged, because creating the interface is retried when a
                // container joins the network.
                Err(err) if !network.is_predefined() => tracing::warn!(
                    network_id = network.id,
                    err = chain(&err),
                    "failed to create a network's interface"
                ),
                other => other?,
            }
        }
        drop(turn);
        for (wiring, lease) in running {
            wiring.log_failure(wiring.undo_interrupted(lease).await);
            wiring.log_failure(wiring.announce_again(lease).await);
        }
        if let Err(err) = self.netd.restore(needs).await {
            tracing::error!(err = chain(&err), "failed to restore the containers' DNS resolvers");
        }
        let held: BTreeSet<_> =
            running.iter().filter_map(|(_, lease)| lease.netns.as_ref()).collect();
        for path in files(&self.netns_dir)? {
            if !held.contains(&path) {
                self.local
                    .delete_netns(&path)
                    .await
                    .map_err(failed("delete a network namespace"))?;
            }
        }
        let mut loops = self.changing.lock().await;
        loops.spawn(keep_filter(self.local.clone(), presence).boxed());
        loops.spawn(follow_firewall(self.local.firewall()).boxed());
        Ok(())
    }

    /// Shuts networking down. An `idle` engine, without a running container, also removes its
    /// default bridge, unless that is an adopted `docker0`. Other bridges stay, so that other
    /// daemons don't take their subnets.
    pub(crate) async fn close(&self, idle: bool) -> Result<()> {
        let mut checker = self.changing.lock().await;
        checker.shutdown().await;
        self.netd.close().await;
        self.local.close().await.map_err(failed("delete the network namespaces"))?;
        if !idle {
            return Ok(());
        }
        if let Ok(bridge) = self.find(DEFAULT_NETWORK) {
            // A container may still be starting, so the bridge stays if it has members.
            if !self.catalogue().members(&bridge).is_empty() {
                return Ok(());
            }
            self.local.vacate_docker0().await.map_err(failed("leave the default bridge"))?;
            self.local
                .remove_link(&bridge.link().unwrap_or_default())
                .await
                .map_err(failed("remove the default bridge"))?;
        }
        if self.all().iter().all(|network| network.is_predefined()) {
            self.local.remove_everything().await.map_err(failed("remove the packet filter"))?;
        }
        Ok(())
    }

    /// Reads the networks' records into the catalogue. `used` has the ids of the networks that
    /// containers run on.
    fn load(&self, used: &BTreeSet<&str>) -> Result<()> {
        let id_of = |path: &PathBuf| {
            let (id, rest) = path.file_name()?.to_str()?.split_once('.')?;
            ["network.json", "network.json.spare"].contains(&rest).then(|| id.to_owned())
        };
        for id in files(&self.dir)?.iter().filter_map(id_of).collect::<BTreeSet<_>>() {
            let path = self.dir.join(format!("{id}.network.json"));
            // Version 0.1.0 leaves the record's spare copy behind when it removes a network. So if
            // only the spare copy exists and no container uses the network, the network is not
            // restored.
            if !path.exists() && !used.contains(id.as_str()) {
                tracing::warn!(
                    network_id = id,
                    "a network's record is missing; not restoring the network"
                );
                disk::remove_spare(&path)?;
                continue;
            }
            match disk::read_record_or_spare::<Network>(&path) {
                Ok(Some(network)) => self.catalogue().insert(Arc::new(network)),
                Ok(None) => {}
                Err(err) => tracing::error!(
                    err = chain(&err),
                    "a network is lost; create it again, and restart its containers"
                ),
            }
        }
        Ok(())
    }
}

fn files(dir: &Path) -> Result<Vec<PathBuf>> {
    let listed =
        std::fs::read_dir(dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    listed.map_err(EngineError::disk("read", dir))
}

async fn keep_filter(local: LocalNet, _presence: Presence) {
    let mut failing = false;
    let mut table = local.watch_filter();
    loop {
        tokio::select! {
            () = shoal_spawn::beat::pause(CHECK_PERIOD) => {}
            () = table.lost() => {}
        }
        let checked = local.check_and_repair().await;
        match &checked {
            Ok(differences) if !differences.is_empty() => tracing::warn!(
                ?differences,
                "the packet filter was changed by another program, and has been restored"
            ),
            Err(err) if !failing => {
                tracing::error!(err = chain(err), "failed to check the packet filter")
            }
            Ok(_) | Err(_) => {}
        }
        failing = checked.is_err();
    }
}

async fn follow_firewall(firewall: FirewallController) {
    let mut failing = false;
    loop {
        shoal_spawn::beat::pause(FIREWALL_PERIOD).await;
        if firewall.is_current() {
            continue;
        }
        let firewall = firewall.clone();
        let Ok(followed) = shoal_spawn::spawn_blocking(move || firewall.follow()).await else {
            return;
        };
        if let Some(err) = followed.as_ref().err().filter(|_| !failing) {
            tracing::error!(err = chain(err), "failed to sync with the host's firewall");
        }
        failing = followed.is_err();
    }
}
