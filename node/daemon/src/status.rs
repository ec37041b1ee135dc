//! The status that this daemon reports: the cluster's status if it runs a manager, and otherwise
//! the status of its own machine.

use crate::lifecycle::Lifecycle;
use crate::linux::{DiskWatch, MemoryWatch};
use futures_util::future::BoxFuture;
use shoal_agent::agent::SessionState;
use shoal_api::LocalState;
use shoal_engine::info::HealthStatus;
use shoal_engine::{ContainerInfo, ContainerStatus, EngineHandle, ListFilter, Owner};
use shoal_manager::ManagerHandle;
use shoal_model::access::{Access, Role};
use shoal_model::messages::relocation::REGROUP_COMMAND;
use shoal_model::monitoring::condition::{Condition, ConditionKind as Kind, Severity, Subject};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::task::priority::{MemoryKill, Shortage};
use shoal_model::{NodeId, NodeState, Timestamp};
use shoal_rules::access::{concerns, worded_for};
use shoal_rules::conditions::{Cure, cure, meaning, replicas};
use shoal_rules::problems::{affected, group};
use shoal_store::State;
use shoal_wire::v1::status::{self as wire, Count, CureKind, Scope, Status, StatusHealth};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// How often the machine's status is checked.
const PERIOD: Duration = Duration::from_secs(2);
/// How long a node may be without a session before that is reported. Usually such a node is only
/// looking for a new leader.
const SEARCH_MAX: Duration = Duration::from_secs(3);
/// Within this time a manager either finds a leader or detects that quorum is lost, unless an
/// election is stuck.
const OUTCOME_WAIT_MAX: Duration = Duration::from_secs(8);
const OUTCOME_PERIOD: Duration = Duration::from_millis(50);
/// How long an OOM kill is shown in the status.
const KILL_AGE_MAX: Duration = Duration::from_secs(3_600);

/// Builds the daemon's status. Clones share their information about the machine.
#[derive(Clone)]
pub(crate) struct Reporter {
    lifecycle: Lifecycle,
    engine: EngineHandle,
    disk: DiskWatch,
    memory: MemoryWatch,
    hostname: Arc<str>,
    /// The conditions of the machine at the last check, kept to remember when each began.
    known: watch::Sender<Vec<Condition>>,
}

impl Reporter {
    pub(crate) fn new(
        lifecycle: Lifecycle,
        engine: EngineHandle,
        (disk, memory): (DiskWatch, MemoryWatch),
        hostname: &str,
    ) -> Self {
        let known = watch::Sender::default();
        Self { lifecycle, engine, disk, memory, hostname: hostname.into(), known }
    }

    /// Watches the machine, and tells the managers of a change. Runs until it is dropped.
    pub(crate) async fn run(self) {
        tokio::join!(self.follow_memory(), self.follow_moves());
    }

    /// Keeps the agent informed of unfinished migrations from Docker. This is a separate loop,
    /// because Docker may be slow to respond.
    async fn follow_moves(&self) {
        loop {
            let projects =
                Vec::from_iter(shoal_queries::docker::unfinished_moves(&self.engine).await);
            self.lifecycle.agent().inspect(|agent| agent.describe_moves(&projects));
            shoal_spawn::beat::pause(PERIOD).await;
        }
    }

    /// Measures the memory, reports which containers are filling the disk, and records when
    /// conditions begin.
    async fn follow_memory(&self) {
        loop {
            self.lifecycle.agent().inspect(|agent| agent.describe_fillers(&self.disk.fillers()));
            let is_short = self.memory.look();
            self.lifecycle.agent().inspect(|agent| agent.describe_memory(is_short));
            self.of_machine();
            shoal_spawn::beat::pause(PERIOD).await;
        }
    }

    /// Returns a future that completes when the status conditions may have changed since this call.
    pub(crate) fn changed(&self) -> BoxFuture<'static, ()> {
        match self.lifecycle.manager() {
            Some(manager) => manager.conditions_changed(),
            None => Box::pin(sleep(PERIOD)),
        }
    }

    pub(crate) async fn status(&self, access: &Access) -> Result<Status, RpcError> {
        if let Ok((manager, node_id)) = self.lifecycle.state().require_manager() {
            let deadline = Instant::now() + OUTCOME_WAIT_MAX;
            while manager.leader().is_none()
                && manager.lost_quorum().is_none()
                && Instant::now() < deadline
            {
                sleep(OUTCOME_PERIOD).await;
            }
            let lost_quorum = manager.lost_quorum().map(|it| self.blame_address(it));
            let own = lost_quorum.or_else(|| self.misplaced(&manager, node_id));
            return Ok(of_cluster(&manager, node_id, own, access));
        }
        access.require(Role::Admin, None)?;
        let (conditions, containers) = self.local().await?;
        let is_alone = self.lifecycle.local().state == LocalState::Inactive;
        let problems = write_problems(&State::default(), &conditions);
        let cure_of = |it: &Condition| (it.kind == Kind::DiskLow).then_some(Cure::Prune);
        let conditions = write(conditions, cure_of, |_| Vec::new());
        Ok(Status {
            scope: if is_alone { Scope::Engine } else { Scope::Worker },
            node: self.hostname.to_string(),
            health: StatusHealth::of(&conditions, false),
            conditions,
            problems,
            containers,
            ..Status::default()
        })
    }

    /// Returns the conditions of this machine and of the containers that users have created on it,
    /// and the number of running containers.
    pub(crate) async fn local(&self) -> Result<(Vec<Condition>, Count), RpcError> {
        let all = self.engine.list_shared(ListFilter { all: true, ..ListFilter::default() }).await;
        let all = all.map_err(|err| RpcError::new(ErrorCode::Unavailable, chain(&err)))?;
        let now = SystemTime::now().into();
        let own = all.iter().filter(|it| it.config.owner == Owner::User);
        let mut conditions = self.of_machine();
        conditions.extend(own.flat_map(|it| of_container(it, now)));
        Ok((conditions, count(all.iter().map(|it| it.state.status == ContainerStatus::Running))))
    }

    fn of_machine(&self) -> Vec<Condition> {
        let now = Timestamp::from(SystemTime::now());
        let name = &*self.hostname;
        let new = |kind, severity, what: &str, command| {
            let reason = format!("`{name}` {what}");
            Condition::new(kind, (Subject::Engine, name), severity, now, &reason, command)
        };
        let shortage = *self.disk.shortage().borrow();
        let disk = shortage.map(|it| (Kind::DiskLow, format!("is {it}"), "shoal system df"));
        let memory = (Kind::MemoryLow, "is nearly out of memory".to_owned(), "shoal stats");
        let plain = self.disk.fillers().into_iter().find(|filler| filler.service_id.is_none());
        let filled = plain.filter(|_| shortage.is_some()).map(|filler| {
            (
                Kind::DiskFilled,
                format!("has its disk filled by container `{}`", filler.name),
                "shoal ps --size",
            )
        });
        let short = disk.into_iter().chain(filled).chain(self.memory.is_short().then_some(memory));
        let mut found: Vec<_> = short
            .map(|(kind, what, command)| new(kind, Severity::Warning, &what, command))
            .collect();
        let absence = self.absence();
        let grace = absence.as_ref().map(|absence| absence.grace);
        found.extend(absence.map(|Absence { what, error, command, .. }| {
            let found = new(Kind::Disconnected, Severity::Critical, what, command);
            if error.is_empty() { self.blame_address(found) } else { found.quoting(&error) }
        }));
        self.known.send_modify(|known| {
            for condition in &mut found {
                let before = known.iter().find(|it| it.kind == condition.kind);
                condition.since = before.map_or(now, |before| before.since);
            }
            known.clone_from(&found);
        });
        found.retain(|it| it.kind != Kind::Disconnected || Some(now.since(it.since)) >= grace);
        found
    }

    /// Returns this machine's `Disconnected` condition if the machine has lost its address and the
    /// store does not report that yet. The store reports it only once the node is marked down,
    /// which takes a long time after an announced restart.
    fn misplaced(&self, manager: &ManagerHandle, node_id: NodeId) -> Option<Condition> {
        let absence = self.of_machine().into_iter().find(|it| it.kind == Kind::Disconnected)?;
        let is_named = manager.store().view().node(node_id)?.status.state == NodeState::Down;
        (!is_named && self.lifecycle.lost_address().is_some()).then_some(absence)
    }

    /// Rewords a condition about a missing leader, if this machine's new address is the cause.
    fn blame_address(&self, condition: Condition) -> Condition {
        let Some(lost) = self.lifecycle.lost_address() else { return condition };
        let reason = format!(
            "`{}` no longer has its address {lost}, and is cut off from its cluster. Unless it is \
             a clone, run the suggested command on a manager with the current addresses of all \
             nodes",
            self.hostname
        );
        let Condition { kind, subject, name, severity, since, .. } = condition;
        Condition::new(kind, (subject, name.as_str()), severity, since, &reason, REGROUP_COMMAND)
    }

    fn absence(&self) -> Option<Absence> {
        let local = self.lifecycle.local();
        let is_connected = self.lifecycle.agent().is_some_and(|agent| {
            matches!(*agent.session_state().borrow(), SessionState::Open { .. })
        });
        let lasting =
            |what, error, command| Absence { what, error, command, grace: Duration::ZERO };
        Some(match (local.state, local.manager_fault) {
            (LocalState::Inactive, _) => return None,
            (LocalState::Locked, _) => lasting("is locked", String::new(), "shoal swarm unlock"),
            (LocalState::Error(why), _) => {
                lasting("is not part of its cluster", why, "shoal doctor")
            }
            (_, Some(why)) => {
                lasting("is a manager, but is not running as one", why, "shoal doctor")
            }
            _ if is_connected => return None,
            (LocalState::Pending | LocalState::Active, None) => Absence {
                grace: SEARCH_MAX,
                ..lasting("has no contact with a leader", String::new(), "shoal doctor")
            },
        })
    }
}

/// Why this node is not participating in its cluster.
struct Absence {
    what: &'static str,
    /// The error message, or an empty string if there is none.
    error: String,
    /// The command to suggest as a fix.
    command: &'static str,
    /// The grace period during which this absence is normal.
    grace: Duration,
}

fn of_container(container: &ContainerInfo, now: Timestamp) -> impl Iterator<Item = Condition> {
    let name = &container.name;
    let state = &container.state;
    let new = |kind, since: Option<Timestamp>, what: &str, command: &str| {
        let reason = format!("container `{name}` {what}");
        let command = format!("shoal {command} {name}");
        let subject = (Subject::Container(container.id), name.as_str());
        Condition::new(kind, subject, Severity::Warning, since.unwrap_or(now), &reason, &command)
    };
    let is_looping = state.status == ContainerStatus::Restarting
        && container.restart_count >= 3
        && state.exit_code != 0;
    let kill = state.memory_kill.or_else(|| {
        let shortage = Shortage::by_limit(container.config.host.resources.memory_bytes);
        Some(MemoryKill { at: state.finished_at.filter(|_| state.oom_killed)?, shortage })
    });
    let sick = state.health.as_ref().filter(|health| {
        health.status == HealthStatus::Unhealthy && state.status == ContainerStatus::Running
    });
    let found = [
        is_looping.then(|| {
            let what = format!("keeps crashing, last with exit code {}", state.exit_code);
            new(Kind::CrashLoop, state.finished_at, &what, "logs --tail 50")
        }),
        kill.filter(|kill| now.since(kill.at) < KILL_AGE_MAX).map(|kill| {
            let how = if state.status.is_running() { "has lost a process" } else { "was killed" };
            let what = format!("{how} for lack of memory: {}", kill.shortage.clause());
            new(Kind::OutOfMemory, Some(kill.at), &what, "inspect")
        }),
        sick.map(|health| {
            let since = health.log.iter().find(|it| it.exit_code != 0).map(|it| it.start);
            new(Kind::Unhealthy, since, "fails its health check", "inspect")
        }),
    ];
    found.into_iter().flatten()
}

fn of_cluster(
    manager: &ManagerHandle,
    node_id: NodeId,
    own: Option<Condition>,
    access: &Access,
) -> Status {
    let state = manager.store().view();
    let leader = manager.leader();
    let stored = state.conditions().filter(|condition| concerns(&state, access, condition));
    let stored = stored.map(|condition| &**condition);
    // A lost quorum is reported to every user, because the rest of the response may then be out of
    // date.
    let conditions: Vec<_> = stored.chain(&own).map(|it| worded_for(&state, access, it)).collect();
    let problems = write_problems(&state, &conditions);
    let affects = |condition: &Condition| {
        let seen = affected(&state, condition).into_iter().filter(|it| access.sees(it.stack()));
        Vec::from_iter(BTreeSet::from_iter(seen.map(|service| service.id.to_string())))
    };
    // Without a leader nothing can be changed, so no fix is suggested.
    let offered = |condition: &Condition| {
        let found = leader.and_then(|_| cure(&state, condition));
        found.filter(|it| *it != Cure::Prune || access.sees(None))
    };
    let conditions = write(conditions, offered, affects);
    let seen = state.services().filter(|service| access.sees(service.stack()));
    let services: Vec<_> = seen.filter_map(|service| replicas(&state, service)).collect();
    let managers = state.nodes().filter(|it| it.manager.is_some());
    Status {
        scope: Scope::Cluster,
        node: state.node_name(node_id),
        leader: leader.map(|id| state.node_name(id)),
        stale: leader.is_none(),
        health: StatusHealth::of(&conditions, leader.is_none()),
        conditions,
        problems,
        nodes: count(state.nodes().map(|node| node.status.state == NodeState::Ready)),
        managers: count(managers.map(|node| node.status.state == NodeState::Ready)),
        services: count(services.iter().map(|service| service.ready >= service.desired)),
        replicas: services.iter().fold(Count::default(), |sum, it| Count {
            ready: sum.ready + it.ready,
            total: sum.total.saturating_add(it.desired),
        }),
        containers: Count::default(),
    }
}

fn count(are_ready: impl Iterator<Item = bool>) -> Count {
    are_ready.fold(Count::default(), |sum, is_ready| Count {
        ready: sum.ready + u64::from(is_ready),
        total: sum.total + 1,
    })
}

fn write_problems(state: &State, conditions: &[Condition]) -> Vec<wire::Problem> {
    let problems = group(state, conditions).into_iter().map(|problem| wire::Problem {
        severity: problem.severity().as_str().parse().unwrap_or_default(),
        cause: problem.cause.key(),
        effects: problem.effects.iter().map(|effect| effect.key()).collect(),
        next_step: problem.next_step().key(),
    });
    problems.collect()
}

fn write(
    mut conditions: Vec<Condition>,
    cure_of: impl Fn(&Condition) -> Option<Cure>,
    affects: impl Fn(&Condition) -> Vec<String>,
) -> Vec<wire::Condition> {
    Condition::sort(&mut conditions);
    // The model's enums are converted to the API's by their names. A test checks that those match.
    let write = |condition: Condition| wire::Condition {
        key: condition.key(),
        cure: cure_of(&condition).map(write_cure),
        affects: affects(&condition),
        log_task: condition.log_task().map(|id| id.to_string()),
        reason: condition.reason().to_owned(),
        quote: condition.quote().reveal().to_owned(),
        meaning: meaning(&condition).to_owned(),
        kind: condition.kind.as_str().to_owned(),
        severity: condition.severity.as_str().parse().unwrap_or_default(),
        subject: wire::Subject {
            kind: condition.subject.kind().parse().unwrap_or_default(),
            id: condition.subject.to_string(),
            name: condition.name,
            stack: condition.stack,
        },
        since: condition.since.rfc3339(),
        command: condition.command,
    };
    conditions.into_iter().map(write).collect()
}

fn write_cure(cure: Cure) -> wire::Cure {
    let kind = match cure {
        Cure::BackUp => CureKind::BackUp,
        Cure::SetUpBackups => CureKind::SetUpBackups,
        Cure::TestRestore => CureKind::TestRestore,
        Cure::CheckRepository => CureKind::CheckRepository,
        Cure::AcknowledgeFailover => CureKind::AcknowledgeFailover,
        Cure::RenewCertificate => CureKind::RenewCertificate,
        Cure::RunJob => CureKind::RunJob,
        Cure::AbortUpdate => CureKind::AbortUpdate,
        Cure::AbortDeployment => CureKind::AbortDeployment,
        Cure::Prune => CureKind::Prune,
        Cure::TestReceiver(name) => {
            return wire::Cure { kind: CureKind::TestReceiver, receiver: Some(name) };
        }
    };
    wire::Cure { kind, receiver: None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{CertificateId, ContainerId, ServiceId, VolumeId};

    #[test]
    fn every_severity_and_subject_has_its_word_in_the_api() {
        let subjects = [
            Subject::Cluster,
            Subject::Node(NodeId::MIN),
            Subject::Service(ServiceId::MIN),
            Subject::Volume(VolumeId::MIN),
            Subject::Certificate(CertificateId::MIN),
            Subject::Engine,
            Subject::Container(ContainerId::from_bytes([0; 32])),
        ];
        let severities = [Severity::Notice, Severity::Warning, Severity::Critical];
        for (subject, severity) in subjects.into_iter().zip(severities.into_iter().cycle()) {
            let condition =
                Condition::new(Kind::DiskLow, (subject, ""), severity, Timestamp(0), "", "");
            let written = write(vec![condition], |_| None, |_| Vec::new()).remove(0);
            assert_eq!(written.subject.kind.as_str(), subject.kind());
            assert_eq!(written.severity.as_str(), severity.as_str());
        }
    }
}
