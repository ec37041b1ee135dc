//! A simulated user, who repeats each command until some manager has accepted it.

use super::client::PUBLISHED_PORT;
use super::observer::Observer;
use super::plan::{Operation, Plan};
use super::programs::{IDENTITY_FLAGS, version_flags};
use super::reports::{get, version_of};
use super::timeline::Timeline;
use crate::harness::socket::try_request;
use crate::harness::{flow, shoal_program};
use crate::soak::checks::patiently;
use shoal_guarantees::{Behavior, Disturbance, FailureAction, Mode, Order};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The update's monitor window: twice the time that a crashing version serves before it crashes.
const MONITOR: &str = "6s";
/// Longest time for one attempt. `node rm --force` may wait 15 s for the node's tasks.
const ATTEMPT_MAX: Duration = Duration::from_secs(30);

/// The user of one service.
pub(super) struct User<'a> {
    pub(super) plan: &'a Plan,
    /// The sockets of the managers.
    pub(super) sockets: &'a [PathBuf],
    pub(super) timeline: &'a Timeline,
}

impl User<'_> {
    pub(super) async fn create_service(&self) {
        let Plan { name, service, .. } = self.plan;
        let mut flags = vec![match service.mode {
            Mode::Replicated(replicas) => format!("--replicas {replicas}"),
            Mode::Global | Mode::Job => "--mode global".to_owned(),
        }];
        let order = if service.order == Order::StartFirst { "start-first" } else { "stop-first" };
        flags.extend(["update", "rollback"].map(|kind| {
            let parallelism = format!("--{kind}-parallelism {}", service.parallelism);
            format!("--{kind}-order {order} --{kind}-monitor {MONITOR} {parallelism}")
        }));
        let rolls_back = service.failure_action == FailureAction::Rollback;
        let action = if rolls_back { "rollback" } else { "pause" };
        flags.push(format!("--update-failure-action {action} {}", deadline(Behavior::Good)));
        flags.extend(service.is_fenced.then(|| "--on-partition stop".to_owned()));
        let slot = if service.mode == Mode::Global { "" } else { "-{{.Task.Slot}}" };
        flags.extend(service.has_volume.then(|| format!("--mount src={name}{slot},dst=/data")));
        flags.push(version_flags("-e", service.version));
        let (flags, image, port) = (flags.join(" "), flow::IMAGE, flow::PORT);
        let line = format!(
            "svc create -d --no-resolve-image --name {name} --constraint node.role==worker \
             -p {PUBLISHED_PORT}:{port} --readiness tcp:{port} {IDENTITY_FLAGS} {flags} \
             {image} /flow release {port}"
        );
        self.insist(&line, Some("in use")).await;
    }

    /// Carries out the operations of the plan, whose times count from `start`.
    pub(super) async fn operate(&self, start: Duration, observer: &Observer<'_>) {
        for (at, operation) in &self.plan.operations {
            self.timeline.sleep_until(start + *at).await;
            self.timeline.note(format!("user: begins {operation:?}"));
            if let Some(disturbance) = self.carry_out(*operation, observer).await {
                observer.disturb(disturbance);
                self.timeline.note(format!("user: {disturbance} is accepted"));
                observer.catch_up().await;
            } else {
                self.timeline.note(format!("user: it is too late for {operation:?}"));
            }
        }
    }

    async fn carry_out(
        &self,
        operation: Operation,
        observer: &Observer<'_>,
    ) -> Option<Disturbance> {
        let name = &self.plan.name;
        let scale = |replicas| format!("svc scale -d {name}={replicas}");
        let (line, disturbance) = match operation {
            Operation::Update(version) => {
                let (flags, deadline) =
                    (version_flags("--env-add", version), deadline(version.behavior));
                let disturbance = match version.behavior {
                    Behavior::Good => Disturbance::GoodUpdate,
                    Behavior::Crashes => Disturbance::CrashingUpdate,
                    Behavior::NeverReady => Disturbance::UnreadyUpdate,
                };
                (format!("svc update -d {flags} {deadline} {name}"), disturbance)
            }
            Operation::ScaleUp(replicas) => (scale(replicas), Disturbance::ScaleUp),
            Operation::ScaleDown(replicas) => (scale(replicas), Disturbance::ScaleDown),
            // Like `node drain --force`, this drains a node that has volumes too.
            Operation::Drain(host) => {
                (format!("node update --availability drain {host}"), Disturbance::Drain)
            }
            Operation::Pause => {
                let line = format!("svc rollout pause {name}");
                let paused = self.insist(&line, Some("no unfinished update")).await;
                return paused.map(|_| Disturbance::Pause);
            }
            Operation::Remove(host) => {
                let line = format!("node rm --force {}", observer.expect_removal(host));
                self.insist(&line, Some("does not exist")).await;
                return Some(Disturbance::NodeRemoval);
            }
            Operation::Rollback => return self.roll_back().await.then_some(Disturbance::Rollback),
        };
        self.insist(&line, None).await;
        Some(disturbance)
    }

    /// Returns to the first version, unless the service has that already: a second rollback would
    /// lead to the version that has failed. The request names the revision that was read, so an
    /// automatic rollback can't come in between.
    async fn roll_back(&self) -> bool {
        let path = format!("/services/{}", self.plan.name);
        let mut is_sent = false;
        self.on_any_manager("the rollback", async |socket| {
            let service = get(socket, &path).await?;
            if version_of(&service["Spec"]) == Some(self.plan.service.version) {
                return Ok(is_sent);
            }
            let revision = &service["Version"]["Index"];
            let line = format!("POST {path}/update?version={revision}&rollback=previous");
            is_sent = true;
            try_request(socket, &line, &service["Spec"].to_string(), ATTEMPT_MAX).await?;
            Ok(true)
        })
        .await
    }

    /// Returns the output of the command, or `None` if it fails with a message that has `refusal`.
    pub(super) async fn insist(&self, line: &str, refusal: Option<&str>) -> Option<String> {
        self.on_any_manager(line, async |socket| {
            let mut client = tokio::process::Command::new(shoal_program());
            client.arg("--host").arg(format!("unix://{}", socket.display()));
            client.args(line.split_whitespace()).kill_on_drop(true);
            let output = tokio::time::timeout(ATTEMPT_MAX, client.output()).await;
            let output = output.map_err(|elapsed| elapsed.to_string())?.unwrap();
            let error = String::from_utf8_lossy(&output.stderr).into_owned();
            if output.status.success() {
                Ok(Some(String::from_utf8_lossy(&output.stdout).into_owned()))
            } else if refusal.is_some_and(|refusal| error.contains(refusal)) {
                Ok(None)
            } else {
                Err(error)
            }
        })
        .await
    }

    async fn on_any_manager<T>(
        &self,
        what: &str,
        mut attempt: impl AsyncFnMut(&Path) -> Result<T, String>,
    ) -> T {
        let mut sockets = self.sockets.iter().cycle();
        patiently(what, async || attempt(sockets.next().unwrap()).await).await
    }
}

/// Returns the update's deadline flag. An update to a version that never becomes ready ends only at
/// its deadline, so that one is short. Other deadlines are long enough to outlast a fault, and
/// short enough to end within the round.
const fn deadline(behavior: Behavior) -> &'static str {
    match behavior {
        Behavior::NeverReady => "--update-deadline 5s",
        Behavior::Good | Behavior::Crashes => "--update-deadline 30s",
    }
}
