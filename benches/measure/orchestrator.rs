//! Runs a benchmark on Shoal and then on Docker Swarm, each time on new hosts.

use crate::docker;
use crate::hosts::Hosts;
use anyhow::{Result, bail};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Orchestrator {
    Shoal,
    Swarm,
}

impl Orchestrator {
    /// The orchestrator that `only` names. The default is Shoal, and Swarm if it is installed.
    pub(crate) fn chosen(only: Option<&str>) -> Result<Vec<Self>> {
        Ok(match only {
            Some("shoal") => vec![Self::Shoal],
            Some("swarm") => vec![Self::Swarm],
            Some(other) => bail!("`{other}` is neither `shoal` nor `swarm`"),
            None if docker::is_installed() => vec![Self::Shoal, Self::Swarm],
            None => vec![Self::Shoal],
        })
    }

    /// Its name in the results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Shoal => "shoal",
            Self::Swarm => "swarm",
        }
    }

    /// The endpoint mode of services in a network. Swarm's virtual IPs need IPVS in the kernel.
    pub(crate) fn endpoint_mode(self) -> &'static str {
        match self {
            Self::Shoal => "vip",
            Self::Swarm => "dnsrr",
        }
    }

    /// Runs `work` on a new cluster, and removes the cluster afterwards.
    pub(crate) async fn with_cluster<T>(
        self,
        managers: u8,
        workers: u8,
        work: impl AsyncFnOnce(&Hosts) -> Result<T>,
    ) -> Result<T> {
        let mut hosts = Hosts::start(managers, workers).await?;
        let formed = match self {
            Self::Shoal => hosts.join().await,
            Self::Swarm => hosts.become_swarm(docker::LOOPBACK).await,
        };
        let outcome = match formed {
            Ok(()) => work(&hosts).await,
            Err(error) => Err(error),
        };
        hosts.finish(outcome).await
    }
}

impl fmt::Display for Orchestrator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
