//! Removes everything that may hold a password from the managers' values, for viewers and for the
//! read-only socket.
//!
//! Each function builds a new value from the fields that are known to be harmless. A field that is
//! added later is therefore hidden until somebody lists it here, or else causes a compile error.
//! Labels are shown, because service discovery needs them. Task errors are hidden, because they
//! quote commands, mount options and probe output.

use crate::cluster::{JoinSecret, Redacted, RootCa};
use crate::control::{
    Explanation, MemberView, NodeRefusal, Phase, RouteView, ServiceProgress, ServiceView,
    StackView, TaskExplanation, TaskFailure, VersionStatus, WatchEvent,
};
use crate::ingress::certificate::{AcmeSettings, Certificate, Issuers};
use crate::ingress::dns_name::{NameView, RecordsView};
use crate::primitives::quote::Quote;
use crate::route::options::{ErrorPages, PageSource, RequestHeader};
use crate::route::{ForwardAuth, LabelOptions, RegexRedirect, RouteOptions, RouteSpec};
use crate::secret::Revision;
use crate::service::UpdateStatus;
use crate::service::automation::{Automation, Note};
use crate::spec::placement::{FailedMove, Rebalance};
use crate::spec::probe::ProbeKind;
use crate::spec::{ContainerSpec, LogDriver, Mount, MountKind};
use crate::stack::{Fate, Member, StackVersion, Stage, StayReason};
use crate::task::{ExitRecord, Refusal};
use crate::volume::checks::StateRestoreTests;
use crate::volume::policy::ClusterBackupPolicy;
use crate::volume::restore_test::RestoreTests;
use crate::volume::status::Backups;
use crate::volume::{BackupPolicy, Repository, VolumePolicy, VolumeStatus};
use crate::{
    Cluster, ClusterSpec, Labels, Secret, Service, ServiceSpec, Task, TaskSpec, TaskStatus, Volume,
};
use std::sync::Arc;

/// The placeholder for a non-empty text, so that a reader can still tell that there was an error.
const HIDDEN: &str = "hidden from read-only access";

/// A value that has a redacted form for read-only users.
pub trait Redact {
    /// The value without anything that may hold a password.
    #[must_use]
    fn redacted(self) -> Self;
}

/// Returns the placeholder that a read-only user sees instead of text that may contain a password.
pub fn hidden(text: &str) -> String {
    if text.is_empty() { String::new() } else { HIDDEN.to_owned() }
}

impl<T: Redact> Redact for Vec<T> {
    fn redacted(self) -> Self {
        self.into_iter().map(T::redacted).collect()
    }
}

impl<T: Redact> Redact for Box<T> {
    fn redacted(self) -> Self {
        Self::new((*self).redacted())
    }
}

impl<T: Redact + Clone> Redact for Arc<T> {
    fn redacted(self) -> Self {
        Self::new(Self::unwrap_or_clone(self).redacted())
    }
}

impl Redact for crate::ingress::IngressNodesView {
    fn redacted(mut self) -> Self {
        for floating in &mut self.floating {
            floating.quote = Quote::default();
        }
        self
    }
}

impl Redact for WatchEvent {
    fn redacted(self) -> Self {
        match self {
            Self::Service(it) => Self::Service(it.redacted()),
            Self::Task(it, networks) => Self::Task(it.redacted(), networks),
            Self::Volume(it) => Self::Volume(it.redacted()),
            Self::Secret(it) => Self::Secret(it.redacted()),
            Self::Reset
            | Self::Node(_)
            | Self::Network(_)
            | Self::Removed(..)
            | Self::Synced(_) => self,
        }
    }
}

impl Redact for Cluster {
    fn redacted(self) -> Self {
        let root = |root: RootCa| RootCa { key_der: Redacted(Vec::new()), ..root };
        let token = |token: JoinSecret| JoinSecret { secret: Redacted(String::new()), ..token };
        Self {
            id: self.id,
            meta: self.meta,
            // The address and the options of an external CA may hold credentials, so those CAs are
            // left out.
            spec: ClusterSpec { external_cas: Vec::new(), ..self.spec },
            root_ca: root(self.root_ca),
            worker_secret: token(self.worker_secret),
            manager_secret: token(self.manager_secret),
            last_raft_id: self.last_raft_id,
            former_fence: self.former_fence,
            slowdown: self.slowdown,
            unlock_key: None,
            root_rotation: None,
            next_unlock_key: None,
            version_before_key: None,
            former_managers: self.former_managers,
            single_use_tokens: Vec::new(),
            access_port: None,
            backup_policy: self.backup_policy.map(|policy| ClusterBackupPolicy {
                repository: policy.repository.redacted(),
                ..policy
            }),
            backups: self.backups.redacted(),
            restore_tests: self.restore_tests.redacted(),
            audit: crate::cluster::audit::AuditSettings::default(),
        }
    }
}

impl Redact for ServiceView {
    fn redacted(self) -> Self {
        Self {
            service: self.service.redacted(),
            running_tasks: self.running_tasks,
            desired_tasks: self.desired_tasks,
            completed_tasks: self.completed_tasks,
            crash_looping_tasks: self.crash_looping_tasks,
        }
    }
}

impl Redact for Service {
    fn redacted(self) -> Self {
        let status =
            |status: UpdateStatus| UpdateStatus { message: hidden(&status.message), ..status };
        Self {
            id: self.id,
            meta: self.meta,
            spec: self.spec.redacted(),
            previous_spec: self.previous_spec.map(Redact::redacted),
            spec_version: self.spec_version,
            update_status: self.update_status.map(status),
            vips: self.vips,
            ports: self.ports,
            pending_delete: self.pending_delete,
            rebalance: self.rebalance.redacted(),
            rerun_at: self.rerun_at,
            automation: self.automation.redacted(),
            history: Default::default(),
            runs: self.runs,
            defaults: self.defaults,
            stack: self.stack,
            may_share_volumes: self.may_share_volumes,
        }
    }
}

impl Redact for Automation {
    fn redacted(self) -> Self {
        // A note about a problem may quote a registry, so its text is hidden.
        let note = |note: Note| {
            if note.is_problem { Note { text: hidden(&note.text), ..note } } else { note }
        };
        Self {
            scaling: self.scaling.map(note),
            following: self.following.map(note),
            room: self.room,
            rolled_back: self.rolled_back,
        }
    }
}

impl Redact for Rebalance {
    fn redacted(self) -> Self {
        let failure =
            self.failure.map(|failure| FailedMove { reason: hidden(&failure.reason), ..failure });
        Self { requested_at: self.requested_at, current: self.current, moved: self.moved, failure }
    }
}

impl Redact for ServiceSpec {
    fn redacted(mut self) -> Self {
        // Docker's client gives the command of a probe as a label. A command may hold a password,
        // so those labels are removed.
        for kind in [ProbeKind::Readiness, ProbeKind::Liveness] {
            self.labels.remove(kind.label());
        }
        Self {
            name: self.name,
            labels: self.labels,
            task: self.task.redacted(),
            mode: self.mode,
            update: self.update,
            rollback: self.rollback,
            has_rollback: self.has_rollback,
            together: self.together,
            replica_group: self.replica_group,
            drain_timeout_ms: self.drain_timeout_ms,
            endpoint: self.endpoint,
            on_partition: self.on_partition,
            affinities: self.affinities,
            auto_rebalance: self.auto_rebalance,
            rebalance_after_ms: self.rebalance_after_ms,
            job: self.job,
            may_be_job: self.may_be_job,
            schedule: self.schedule,
            autoscale: self.autoscale,
            follow_image_s: self.follow_image_s,
            routes: self.routes.redacted(),
            ..Self::default()
        }
    }
}

impl Redact for RouteSpec {
    fn redacted(self) -> Self {
        let RouteOptions { forward_auth, users, .. } = self.options;
        // The query in the path for forward authentication may hold a token, so it is cut off.
        let without_query = |auth: ForwardAuth| ForwardAuth {
            path: auth.path.split('?').next().unwrap_or_default().to_owned(),
            ..auth
        };
        let without_target = |redirect: RegexRedirect| RegexRedirect {
            replacement: hidden(&redirect.replacement),
            ..redirect
        };
        let options = RouteOptions {
            strip_prefix: self.options.strip_prefix,
            partial_segment: self.options.partial_segment,
            protocol: self.options.protocol,
            tls: self.options.tls,
            allow: self.options.allow,
            users: users.iter().map(|line| hidden(line)).collect(),
            forward_auth: forward_auth.map(without_query),
            response_headers: self.options.response_headers,
            sticky_cookie: self.options.sticky_cookie,
            body_bytes_max: self.options.body_bytes_max,
            redirect: self.options.redirect,
            stopped_page: self.options.stopped_page,
            request_headers: self.options.request_headers.redacted(),
            cors: self.options.cors,
            compression: self.options.compression,
            rate_limits: self.options.rate_limits,
            task_tls: self.options.task_tls,
            hides_paths: self.options.hides_paths,
            error_pages: self.options.error_pages.map(Redact::redacted),
            // The target of a redirect may come from a config, and hold a token.
            labels: LabelOptions {
                redirects: self.options.labels.redirects.into_iter().map(without_target).collect(),
                ..self.options.labels
            },
        };
        Self { key: self.key, port: self.port, options, basic_auth: self.basic_auth }
    }
}

impl Redact for RequestHeader {
    fn redacted(self) -> Self {
        Self { value: hidden(&self.value), ..self }
    }
}

impl Redact for ErrorPages {
    fn redacted(mut self) -> Self {
        // The query in the page service's path may come from a config and hold a token, so the path
        // is hidden.
        if let PageSource::Service(service) = &mut self.source {
            service.path = hidden(&service.path);
        }
        self
    }
}

impl Redact for Certificate {
    fn redacted(mut self) -> Self {
        if let Some(order) = &mut self.order {
            order.url = hidden(&order.url);
            order.challenge = None;
        }
        // The errors of certificate authorities and of hooks quote their addresses and their
        // answers, so the message is hidden.
        if let Some(trouble) = &mut self.trouble {
            trouble.message = hidden(&trouble.message);
        }
        self
    }
}

impl Redact for RecordsView {
    fn redacted(self) -> Self {
        let Self { settings, addresses, warnings, names } = self;
        let redact = |NameView { name, state, published, note, failure }| {
            // A failure quotes the DNS provider, so its text is hidden.
            let failure = failure.map(|failure: Quote| Quote::new(hidden(failure.reveal())));
            NameView { name, state, published, note, failure }
        };
        Self { settings, addresses, warnings, names: names.into_iter().map(redact).collect() }
    }
}

impl Redact for Issuers {
    fn redacted(self) -> Self {
        Self {
            meta: self.meta,
            settings: AcmeSettings::default(),
            changed_at: self.changed_at,
            account: None,
            local_root: self.local_root,
        }
    }
}

impl Redact for RouteView {
    fn redacted(self) -> Self {
        Self {
            spec: self.spec.redacted(),
            service_id: self.service_id,
            service_name: self.service_name,
            from_labels: self.from_labels,
            certificate: self.certificate.map(Redact::redacted),
            ready_tasks: self.ready_tasks,
            backends: self.backends,
            counters: self.counters,
            per_second: self.per_second,
            state: self.state,
            problems: self.problems.iter().map(|problem| hidden(problem)).collect(),
        }
    }
}

impl Redact for TaskSpec {
    fn redacted(self) -> Self {
        Self {
            container: self.container.redacted(),
            resources: self.resources,
            restart: self.restart,
            placement: self.placement,
            log_driver: self
                .log_driver
                .map(|driver| LogDriver { name: driver.name, ..Default::default() }),
            force_update: self.force_update,
            lifecycle: self.lifecycle,
            networks: self.networks,
            node_network: self.node_network,
            local_networks: self.local_networks,
            generic_resources: self.generic_resources,
            binds: self.binds,
            ..Self::default()
        }
    }
}

impl Redact for ContainerSpec {
    fn redacted(self) -> Self {
        Self {
            image: self.image,
            labels: self.labels,
            hostname: self.hostname,
            user: self.user,
            read_only: self.read_only,
            privileged: self.privileged,
            cloud_metadata: self.cloud_metadata,
            exposed_ports: self.exposed_ports,
            cap_add: self.cap_add,
            cap_drop: self.cap_drop,
            mounts: self.mounts.redacted(),
            image_mounts: self.image_mounts.redacted(),
            secrets: self.secrets,
            ..Self::default()
        }
    }
}

impl Redact for crate::spec::mount::ImageMount {
    /// Removes the tag and the digest from the image of an uploaded bind mount, because they could
    /// be used to verify a guessed password in the uploaded files.
    fn redacted(self) -> Self {
        let image =
            crate::storage::uploaded_mount::repository_of(&self.image).unwrap_or(&self.image);
        Self { image: image.to_owned(), ..self }
    }
}

impl Redact for Mount {
    fn redacted(mut self) -> Self {
        match &mut self.kind {
            MountKind::Volume { options, .. } => options.clear(),
            MountKind::Bind { .. } | MountKind::Tmpfs { .. } => {}
        }
        self
    }
}

impl Redact for Task {
    fn redacted(self) -> Self {
        // Only the spec and the status need redacting. A task's other fields are ids, names,
        // addresses and numbers.
        Self { spec: self.spec.redacted(), status: self.status.redacted(), ..self }
    }
}

impl Redact for TaskStatus {
    fn redacted(self) -> Self {
        let exit = |exit: ExitRecord| ExitRecord { reason: hidden(&exit.reason), ..exit };
        Self {
            state: self.state,
            at: self.at,
            message: self.state.as_str().to_owned(),
            err: hidden(&self.err),
            ready: self.ready,
            restarts: self.restarts,
            exits: self.exits.into_iter().map(exit).collect(),
            container: self.container,
            memory_kill: self.memory_kill,
            ports: self.ports,
            refusals: self.refusals.redacted(),
            ..Self::default()
        }
    }
}

impl Redact for Refusal {
    fn redacted(self) -> Self {
        if !self.may_quote() {
            return self;
        }
        Self { reason: hidden(&self.reason), fix: hidden(&self.fix), ..self }
    }
}

impl Redact for Volume {
    fn redacted(self) -> Self {
        let policy = self.policy.redacted();
        let status = self.status.redacted();
        Self { options: Labels::new(), policy, declared: VolumePolicy::default(), status, ..self }
    }
}

impl Redact for VolumePolicy {
    fn redacted(self) -> Self {
        let backup = self.backup.map(|backup| BackupPolicy {
            repository: backup.repository.redacted(),
            schedule: backup.schedule,
            keep: backup.keep,
            pause_max: backup.pause_max,
            before: backup.before.as_deref().map(hidden),
            after: backup.after.as_deref().map(hidden),
            verify: backup.verify.as_deref().map(hidden),
            verify_every: backup.verify_every,
            check_every: backup.check_every,
            size_bytes_min: backup.size_bytes_min,
        });
        Self {
            backup,
            copies: self.copies,
            apart: self.apart,
            one_writer: self.one_writer,
            off: self.off,
            snapshots: self.snapshots,
        }
    }
}

impl Redact for VolumeStatus {
    fn redacted(mut self) -> Self {
        // Errors quote locations and the names of files, so they are hidden. An operation's source
        // can stay, because no route of the API shows it.
        let texts = (self.copies.iter_mut().filter_map(|copy| copy.problem.as_mut()))
            .chain(self.problem.as_mut())
            .chain(self.last_operation.iter_mut().filter_map(|operation| operation.error.as_mut()));
        texts.for_each(|text| *text = hidden(text));
        self.reduced_policy = None;
        Self {
            backups: self.backups.redacted(),
            restore_tests: self.restore_tests.redacted(),
            ..self
        }
    }
}

impl Redact for RestoreTests {
    fn redacted(mut self) -> Self {
        // The reasons why nodes are unfit, and the reason for the last failure, quote the output of
        // restic and of the user's command, so they are hidden.
        let unfit =
            self.running.iter_mut().flat_map(|running| &mut running.unfit).map(|(_, why)| why);
        let reasons = self.last_failure.iter_mut().map(|failure| &mut failure.reason);
        unfit.chain(reasons).for_each(|text| *text = hidden(text));
        self
    }
}

impl Redact for Repository {
    fn redacted(self) -> Self {
        Self { location: hidden(&self.location), secret: self.secret }
    }
}

impl Redact for Backups {
    fn redacted(mut self) -> Self {
        // The warnings and errors of backups and checks quote the output of restic, of ssh and of
        // the user's commands, so they are hidden.
        let made = self.last_success.iter_mut().map(|record| &mut record.made);
        let texts = (made.flat_map(|made| made.warning.iter_mut().chain(&mut made.split)))
            .chain(self.last_failure.iter_mut().map(|failure| &mut failure.reason))
            .chain(self.checks.last.iter_mut().filter_map(|check| check.result.damage.as_mut()))
            .chain(self.checks.last_failure.iter_mut().map(|attempt| &mut attempt.reason));
        texts.for_each(|text| *text = hidden(text));
        self
    }
}

impl Redact for StateRestoreTests {
    fn redacted(mut self) -> Self {
        self.last_failure.iter_mut().for_each(|attempt| attempt.reason = hidden(&attempt.reason));
        self
    }
}

impl Redact for Secret {
    fn redacted(self) -> Self {
        let newest = Revision { number: self.newest.number, data: Redacted(Vec::new()) };
        Self {
            id: self.id,
            meta: self.meta,
            spec: self.spec,
            newest,
            older: Vec::new(),
            stack: self.stack,
            is_backup_key: self.is_backup_key,
        }
    }
}

impl Redact for Explanation {
    fn redacted(self) -> Self {
        // Only the summary's first line is kept. The later lines quote the message of an update,
        // and the problems of routes and registries.
        let summary = self.summary.lines().next().unwrap_or_default().to_owned();
        Self { summary, tasks: self.tasks.redacted() }
    }
}

impl Redact for TaskExplanation {
    fn redacted(self) -> Self {
        let node = |node: NodeRefusal| NodeRefusal { refusals: node.refusals.redacted(), ..node };
        Self {
            task_id: self.task_id,
            name: self.name,
            state: self.state,
            reason: hidden(&self.reason),
            fix: String::new(),
            nodes: self.nodes.into_iter().map(node).collect(),
            recovered: self.recovered,
        }
    }
}

impl Redact for ServiceProgress {
    fn redacted(self) -> Self {
        let failure = |last: TaskFailure| TaskFailure { error: hidden(&last.error), ..last };
        Self {
            phase: match self.phase {
                Phase::Paused(why) => Phase::Paused(hidden(&why)),
                Phase::Failed(why) => Phase::Failed(hidden(&why)),
                phase @ (Phase::Converging | Phase::Settling | Phase::Converged) => phase,
            },
            desired: self.desired,
            ready: self.ready,
            started: self.started,
            states: self.states,
            rolled_back: self.rolled_back.as_deref().map(hidden),
            last_failure: self.last_failure.map(failure),
            versions: self.versions,
            canary_health: self.canary_health,
            doubt: self.doubt,
            warnings: Vec::new(),
        }
    }
}

impl Redact for StackView {
    fn redacted(self) -> Self {
        let version =
            |it: StackVersion| StackVersion { failure: it.failure.as_deref().map(hidden), ..it };
        Self {
            versions: self.versions.into_iter().map(version).collect(),
            members: self.members.redacted(),
            pruned: self.pruned,
            error: self.error.as_deref().map(hidden),
            reversal: self.reversal,
            canary: self.canary,
            without_images: self.without_images,
            is_removing: self.is_removing,
            expiry: self.expiry,
        }
    }
}

impl Redact for MemberView {
    fn redacted(self) -> Self {
        let (stage, status) = match self.member.stage {
            Stage::Waiting => (Stage::Waiting, "waiting"),
            Stage::Released => (Stage::Released, "released"),
            Stage::Converged => (Stage::Converged, "converged"),
            Stage::Failed(why) => (Stage::Failed(hidden(&why)), "failed"),
            Stage::Skipped(why) => (Stage::Skipped(hidden(&why)), "not deployed"),
        };
        let fate = match self.member.fate {
            Some(Fate::Stays(StayReason::Refused(why))) => {
                Some(Fate::Stays(StayReason::Refused(hidden(&why))))
            }
            fate @ (Some(_) | None) => fate,
        };
        let standing =
            |standing: VersionStatus| VersionStatus { runs: standing.runs, note: String::new() };
        Self {
            member: Member { stage, fate, ..self.member },
            status: status.to_owned(),
            waits_for: self.waits_for,
            depends_on: self.depends_on,
            became_job: self.became_job,
            progress: self.progress.map(Redact::redacted),
            standing: self.standing.map(standing),
        }
    }
}
