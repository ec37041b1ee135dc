//! The audit record of a request in progress. It contains only names, never a payload.

use crate::caller::Caller;
use crate::ops::AuditOps;
use crate::time::now;
use parking_lot::Mutex;
use shoal_history::audit::{Record, RequestId};
use shoal_model::cluster::audit::{AuditChange, Noun};
use shoal_model::control::request::Steering;
use shoal_model::control::{ControlRequest, ControlResponse};
use shoal_model::{CredentialId, RecordedStack};
use shoal_wire::v1::audit::{AuditKind, AuditOutcome, AuditVia};
use std::sync::Arc;

/// A handler's access to the audit record of its request. All methods do nothing if the request is
/// not being recorded.
#[derive(Clone, Default)]
pub(crate) struct Trail {
    pub(crate) ops: Option<Arc<dyn AuditOps>>,
    entry: Option<Arc<Entry>>,
}

struct Entry {
    ops: Arc<dyn AuditOps>,
    caller: Caller,
    noun: Noun,
    draft: Mutex<Draft>,
}

#[derive(Default)]
struct Draft {
    record: Record,
    /// The request's id, which is set while the request is in progress.
    request: Option<RequestId>,
    /// Whether the record has the object's real name, rather than the name or id from the path.
    is_named: bool,
    /// Whether the request has failed, regardless of its HTTP status.
    has_failed: bool,
    has_logged_in: bool,
}

impl Trail {
    pub(crate) const fn of(ops: Arc<dyn AuditOps>) -> Self {
        Self { ops: Some(ops), entry: None }
    }

    /// Creates the trail of a new request. `record` contains what is known from its route and path.
    pub(crate) fn for_request(&self, caller: &Caller, noun: Noun, record: Record) -> Self {
        let draft = Mutex::new(Draft { record, ..Draft::default() });
        let entry = |ops| Arc::new(Entry { ops, caller: caller.clone(), noun, draft });
        Self { ops: self.ops.clone(), entry: self.ops.clone().map(entry) }
    }

    /// Records the start of the request, so that it is in the log even if the daemon dies while
    /// handling it.
    pub(crate) async fn begin(&self) {
        let Some(entry) = &self.entry else { return };
        let record = entry.complete(&entry.draft.lock());
        let request = entry.ops.log().begin(record).await;
        entry.draft.lock().request = Some(request);
    }

    /// Writes the record. A reason set by a handler takes precedence over `reason`.
    pub(crate) fn end(&self, outcome: AuditOutcome, reason: Option<String>) {
        let Some(entry) = &self.entry else { return };
        let mut draft = entry.draft.lock();
        if outcome == AuditOutcome::Refused {
            entry.look_up(&mut draft);
        }
        let mut record = entry.complete(&draft);
        record.outcome = if draft.has_failed { AuditOutcome::Failed } else { outcome };
        record.reason = record.reason.or(reason).filter(|_| record.outcome != AuditOutcome::Ok);
        entry.ops.log().write(draft.request.take(), record);
    }

    /// Sets the name and stack of the object that the request acts on.
    pub(crate) fn object(&self, name: &str, stack: Option<&str>) {
        self.amend(|draft| {
            draft.record.object = (!name.is_empty()).then(|| name.to_owned());
            draft.record.stack = stack.map(str::to_owned);
            draft.is_named = true;
        });
    }

    /// Replaces the route's generic action with a more specific description of the request.
    pub(crate) fn action(&self, kind: AuditKind, words: &'static str) {
        self.amend(|draft| (draft.record.kind, draft.record.action) = (kind, words.to_owned()));
    }

    /// Records whether a restore of the cluster is a dry run or a real one.
    pub(crate) fn restores(&self, dry_run: bool) {
        if dry_run {
            self.action(AuditKind::Read, "plan restore of cluster");
        }
    }

    /// Records the reason why the request is about to be refused.
    pub(crate) fn because(&self, reason: &'static str) {
        self.amend(|draft| draft.record.reason = Some(reason.to_owned()));
    }

    /// Marks the request as failed, even though its HTTP status indicates success.
    pub(crate) fn fail(&self, reason: &'static str) {
        self.because(reason);
        self.amend(|draft| draft.has_failed = true);
    }

    /// Records the caller's subject identifier, as given by the identity provider.
    pub(crate) fn subject(&self, subject: &str) {
        self.amend(|draft| draft.record.subject = Some(subject.to_owned()));
    }

    /// Records that the request has logged in the user `name`, with a new credential.
    pub(crate) fn logged_in(&self, name: &str, credential: CredentialId, subject: Option<&str>) {
        subject.into_iter().for_each(|subject| self.subject(subject));
        self.amend(|draft| {
            draft.record.user = Some(name.to_owned());
            draft.record.credential = Some(credential.to_string());
            draft.has_logged_in = true;
        });
    }

    /// Whether the request refers to an object that exists but is hidden from the caller. If so,
    /// that object's stack is added to the record.
    pub(crate) fn names_hidden_object(&self) -> bool {
        let Some(entry) = self
            .entry
            .as_ref()
            .filter(|entry| entry.caller.credential.is_some() && !entry.caller.is_admin())
        else {
            return false;
        };
        let Some(name) = entry.draft.lock().record.object.clone() else { return false };
        let Some(stack) = entry.ops.stack_of(&name) else { return false };
        let is_hidden = !entry.caller.access.sees(stack.as_deref());
        if is_hidden {
            self.amend(|draft| draft.record.stack = stack);
        }
        is_hidden
    }

    pub(crate) fn has_logged_in(&self) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.draft.lock().has_logged_in)
    }

    /// Fills in the record's object or action from a request to the managers.
    pub(crate) fn asks(&self, request: &ControlRequest) {
        use ControlRequest as Is;
        let Some(entry) = &self.entry else { return };
        let write = |words| self.action(AuditKind::Write, words);
        let asked = RecordedStack::asked_by;
        match request {
            Is::CreateNetwork(new) => self.object(&new.spec.name, asked(&new.spec.labels)),
            Is::CreateSecret(new) => self.object(&new.spec.name, asked(&new.spec.labels)),
            Is::RestoreNewVolume(new) => self.object(&new.name, None),
            Is::AddReceiver(new) => self.object(&new.spec.name, None),
            Is::CreateIdentity(new) => self.object(&new.name, None),
            Is::ChangeAllowance(change) => {
                let stacks = change.stacks.to_string();
                self.object(&stacks, Some(&stacks));
            }
            Is::ChangeAudit(change) => {
                if let AuditChange::AddReceiver(new) = &change.0 {
                    self.object(&new.name, None);
                }
            }
            Is::RemoveNetwork(removal) => {
                let found = entry.ops.network(removal.0);
                found.inspect(|network| self.object(&network.spec.name, network.stack()));
            }
            Is::DeployStack(deploy) if deploy.plan => self.action(AuditKind::Read, "plan stack"),
            Is::RollBackStack(back) if back.plan => self.action(AuditKind::Read, "plan stack"),
            Is::UpdateService(update) if update.rollback => write("roll back service"),
            Is::SteerService(steer) => write(match steer.steering {
                Steering::Pause => "pause rollout",
                Steering::Resume => "resume rollout",
                Steering::Abort => "abort rollout",
                Steering::RollBackTo(_) => "roll back service",
                Steering::Run { .. } => "run job",
                Steering::Promote => "promote canary",
            }),
            _ => {}
        }
    }

    /// Fills in the object's real name, from the first response of the managers that contains an
    /// object of the route's kind.
    pub(crate) fn hears(&self, frames: &[ControlResponse]) {
        use ControlResponse as Frame;
        let entry = self.entry.as_ref().filter(|entry| !entry.draft.lock().is_named);
        let (Some(entry), Some(frame)) = (entry, frames.first()) else { return };
        match (entry.noun, frame) {
            (Noun::Service, Frame::Service(view)) => {
                self.object(&view.service.spec.name, view.service.stack());
            }
            (Noun::Task, Frame::Task(task)) => self.object(&task.name(), task.stack()),
            (Noun::Node, Frame::Node(view)) => self.object(&view.node.display_name(), None),
            (Noun::Network, Frame::Network(view)) => {
                self.object(&view.network.spec.name, view.network.stack());
            }
            (Noun::Volume, Frame::Volume(volume)) => self.object(&volume.name, volume.stack()),
            (Noun::Secret | Noun::Config, Frame::SecretFound(id)) => {
                entry.ops.secret(*id).inspect(|found| self.object(&found.spec.name, found.stack()));
            }
            _ => {}
        }
    }

    fn amend(&self, change: impl FnOnce(&mut Draft)) {
        let Some(entry) = &self.entry else { return };
        let mut draft = entry.draft.lock();
        change(&mut draft);
        if let Some(request) = draft.request {
            entry.ops.log().amend(request, entry.complete(&draft));
        }
    }
}

impl Entry {
    /// Looks up the object's name for a request that was refused before a response from the
    /// managers could supply it. Clients often send only an id.
    fn look_up(&self, draft: &mut Draft) {
        let record = &mut draft.record;
        let Some(text) = record.object.as_deref().filter(|_| !draft.is_named) else { return };
        if let Some(found) = self.ops.find(self.noun, text) {
            (record.object, record.stack) = (Some(found.name), found.stack);
        }
    }

    /// Builds the final record by adding the time and the caller to the draft.
    fn complete(&self, draft: &Draft) -> Record {
        let caller = &self.caller;
        let via = match (caller.credential, caller.address) {
            (None, None) if caller.is_admin() => AuditVia::Socket,
            (None, Some(_)) if caller.is_admin() => AuditVia::Tcp,
            _ => AuditVia::Port,
        };
        let address = caller.address.map(|address| address.ip().to_canonical());
        let record = Record { time: now(), via: Some(via), address, ..draft.record.clone() };
        if draft.has_logged_in || caller.is_stranger() {
            return record;
        }
        let access = &caller.access;
        let role = access.role_in(record.stack.as_deref()).or_else(|| access.highest_role());
        let name: &str = if via == AuditVia::Port { access.name() } else { &caller.name };
        Record {
            user: Some(name.to_owned()),
            subject: caller.subject.as_deref().map(str::to_owned),
            credential: caller.credential.map(|id| id.to_string()),
            role: if caller.is_reader() && via == AuditVia::Socket {
                Some("reader".to_owned())
            } else {
                role.map(|role| role.to_string())
            },
            ..record
        }
    }
}
