//! Exposes this manager's audit log to the API, and sends its records to receivers. See
//! docs/reference/audit.md.
//!
//! Each manager sends its own records, which needs no quorum. Each receiver's position is stored in
//! a cursor file next to the journals, and is updated after the receiver has accepted a batch. A
//! record may therefore be delivered twice, but is never skipped.

use crate::lifecycle::Lifecycle;
use shoal_api::{AuditOps, LocalState};
use shoal_atomic_file::Durability;
use shoal_backoff::Backoff;
use shoal_engine::{SyslogMessage, SyslogServer};
use shoal_history::audit::{AuditLog, Delivery, Query, Record};
use shoal_manager::{SendError, post_signed};
use shoal_model::access::CredentialDigest;
use shoal_model::cluster::audit::{
    AuditReceiver, AuditSettings, AuditTrouble, Destination, Named, Noun,
};
use shoal_model::cluster::level;
use shoal_model::control::request::ReportAudit;
use shoal_model::monitoring::alert::Trouble;
use shoal_model::primitives::error::chain;
use shoal_model::primitives::id::ReceiverId;
use shoal_model::rpc::RpcError;
use shoal_model::secret::SecretKind;
use shoal_model::{Network, NetworkId, NodeRole, Secret, SecretId, Timestamp};
use shoal_spawn::{AbortOnDropHandle, beat};
use shoal_store::State;
use shoal_wire::v1::audit::AuditOutcome;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use std::{fs, io};
use tokio::time::{Instant, sleep, timeout};

/// How often the audit settings are polled, which reads only memory. Records that arrive within one
/// period are sent in one batch.
const PERIOD: Duration = Duration::from_millis(500);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
const SYSLOG_TIMEOUT: Duration = Duration::from_secs(15);
/// A removed receiver still gets records for this long, so that it also gets the record that shows
/// who removed it.
const FAREWELL: Duration = Duration::from_secs(5);
/// A receiver is reported to the cluster as failing once it has failed for this long.
const FAILURE_GRACE: Duration = Duration::from_secs(10);
/// The syslog priorities for the facility `authpriv` with the severities `info` and `warning`.
/// Syslog servers hide that facility from ordinary users.
const SYSLOG_PRIORITIES: [usize; 2] = [10 * 8 + 6, 10 * 8 + 4];

/// The audit log of this daemon.
#[derive(Clone)]
pub(crate) struct Audit {
    pub(crate) log: AuditLog,
    pub(crate) lifecycle: Lifecycle,
}

impl AuditOps for Audit {
    fn log(&self) -> &AuditLog {
        &self.log
    }

    fn is_recording(&self) -> Option<bool> {
        let view = self.view();
        let Some((state, cluster)) =
            view.as_ref().and_then(|state| Some((state, state.cluster()?)))
        else {
            // A manager that is locked or still starting can't read its settings, so it records
            // requests if an audit log already exists.
            let local = self.log.exists().then(|| self.lifecycle.local())?;
            let is_manager = local.role == NodeRole::Manager && local.state != LocalState::Inactive;
            return (is_manager || local.state == LocalState::Locked).then_some(true);
        };
        Some(cluster.audit.recording.unwrap_or_else(|| {
            let has_users = state.open_port().is_some() || state.identities().next().is_some();
            has_users || !cluster.audit.receivers.is_empty()
        }))
    }

    fn settings(&self) -> Option<AuditSettings> {
        Some(self.view()?.cluster()?.audit.clone())
    }

    fn secret(&self, id: SecretId) -> Option<Arc<Secret>> {
        self.view()?.secret(id).cloned()
    }

    fn network(&self, id: NetworkId) -> Option<Arc<Network>> {
        self.view()?.network(id).cloned()
    }

    fn find(&self, noun: Noun, text: &str) -> Option<Named> {
        shoal_manager::control::identify(&*self.view()?, noun, text)
    }

    fn owner(&self, digest: &CredentialDigest) -> Option<String> {
        let state = self.view()?;
        let identity_id = state.credential_by_digest(digest)?.identity_id;
        state.identity(identity_id).map(|identity| identity.name.clone())
    }

    fn stack_of(&self, name: &str) -> Option<Option<String>> {
        let state = self.view()?;
        let service = name.split_once('.').map_or(name, |(service, _)| service);
        let stacks = [
            name.parse().ok().and_then(|id| state.service(id)).map(|service| service.stack()),
            name.parse().ok().and_then(|id| state.task(id)).map(|task| task.stack()),
            name.parse().ok().and_then(|id| state.network(id)).map(|network| network.stack()),
            name.parse().ok().and_then(|id| state.volume(id)).map(|volume| volume.stack()),
            name.parse().ok().and_then(|id| state.secret(id)).map(|secret| secret.stack()),
            state.service_by_name(service).map(|service| service.stack()),
            state.network_by_name(name).map(|network| network.stack()),
            state.volumes().find(|volume| volume.name == name).map(|volume| volume.stack()),
            state.secret_by_name(SecretKind::Secret, name).map(|secret| secret.stack()),
            state.secret_by_name(SecretKind::Config, name).map(|config| config.stack()),
            state.stack_by_name(name).map(|_| Some(name)),
        ];
        let first = stacks.into_iter().flatten().next()?;
        Some(first.map(str::to_owned))
    }
}

impl Audit {
    fn view(&self) -> Option<Arc<State>> {
        Some(self.lifecycle.manager()?.store().view())
    }

    /// Sends the records, and reports failures to the cluster, until the future is dropped.
    pub(crate) async fn run(self) {
        tokio::join!(self.send_all(), self.report());
    }

    /// Runs one sender for each receiver. A demoted manager keeps its existing senders, so that
    /// they deliver its last records.
    async fn send_all(&self) {
        let mut senders = BTreeMap::new();
        loop {
            beat::pause(PERIOD).await;
            let Ok((manager, node_id)) = self.lifecycle.state().require_manager() else { continue };
            let state = manager.store().view();
            let (Some(cluster), Some(node)) = (state.cluster(), state.node(node_id)) else {
                continue;
            };
            let now = Instant::now();
            for receiver in &cluster.audit.receivers {
                let (_, wanted_at) = senders.entry(receiver.id).or_insert_with(|| {
                    let sender = Sender {
                        log: self.log.clone(),
                        receiver: receiver.clone(),
                        node_id: node_id.to_string(),
                        node_name: node.display_name(),
                    };
                    (AbortOnDropHandle::new(shoal_spawn::spawn(sender.run())), now)
                });
                *wanted_at = now;
            }
            senders.retain(|id, (_, wanted_at)| {
                let stays = now - *wanted_at < FAREWELL;
                if !stays {
                    self.log.deliveries().lock().remove(id);
                    let cursor = cursor_path(&self.log, *id);
                    // The error is ignored, because a receiver that has accepted no batch has no
                    // cursor file.
                    drop(shoal_spawn::spawn_blocking(move || fs::remove_file(cursor)));
                }
                stays
            });
        }
    }

    /// Keeps this node's audit status in the store up to date. It writes only when the status has
    /// changed.
    async fn report(&self) {
        let mut backoff = Backoff::new(PERIOD, RETRY_PAUSE_MAX);
        loop {
            beat::pause(PERIOD).await;
            let Some((manager, node_id)) =
                self.lifecycle.state().require_manager().ok().filter(|_| self.log.exists())
            else {
                backoff.reset();
                continue;
            };
            let report = {
                let state = manager.store().view();
                let cluster = state.cluster().filter(|_| state.feature_level() >= level::V0_2);
                cluster.and_then(|cluster| {
                    let stored = cluster.audit.keepers.get(&node_id);
                    let trouble = self.trouble(stored.and_then(Option::as_ref));
                    (stored != Some(&trouble)).then_some(ReportAudit(trouble))
                })
            };
            let Some(report) = report else {
                backoff.reset();
                continue;
            };
            if let Err(err) = manager.control().answer(node_id, report.into()).await {
                tracing::debug!(%err, "failed to report this node's audit log status");
            }
            sleep(backoff.next_pause()).await;
        }
    }

    fn trouble(&self, stored: Option<&AuditTrouble>) -> Option<AuditTrouble> {
        let now = Timestamp::from(SystemTime::now());
        let is_failing = |delivery: &Delivery| {
            delivery
                .trouble
                .as_ref()
                .is_some_and(|trouble| now.since(trouble.since) >= FAILURE_GRACE)
        };
        let deliveries = self.log.deliveries().lock().clone();
        let failing = deliveries.iter().filter(|(_, delivery)| is_failing(delivery));
        let receivers: Vec<_> = failing.map(|(id, _)| *id).collect();
        let is_disk_failing = self.log.is_failing();
        let since = stored.map_or(now, |stored| stored.since);
        (is_disk_failing || !receivers.is_empty()).then_some(AuditTrouble {
            since,
            is_disk_failing,
            receivers,
        })
    }
}

/// Why a batch was not delivered to a receiver. No variant contains the path of a URL.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error(transparent)]
    Read(#[from] RpcError),
    #[error(transparent)]
    Http(#[from] SendError),
    #[error("the syslog server can't be reached: {0}")]
    Syslog(io::Error),
}

/// Sends this manager's records to one receiver.
struct Sender {
    log: AuditLog,
    receiver: AuditReceiver,
    node_id: String,
    node_name: String,
}

impl Sender {
    async fn run(self) {
        let cursor = cursor_path(&self.log, self.receiver.id);
        let path = cursor.clone();
        // If the cursor file can't be read, delivery starts from the beginning, so the receiver
        // gets all records in the journals.
        let bytes = shoal_spawn::blocking(move || shoal_atomic_file::state::read(&path)).await;
        let text = String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default();
        let mut delivery = Delivery { sent: Timestamp(text.parse().unwrap_or(0)), trouble: None };
        let mut newest = self.log.newest();
        let mut backoff = Backoff::new(PERIOD, RETRY_PAUSE_MAX);
        loop {
            self.log.deliveries().lock().insert(self.receiver.id, delivery.clone());
            let sent = delivery.sent;
            if delivery.trouble.is_some() {
                sleep(backoff.next_pause()).await;
            } else if *newest.borrow() <= sent {
                if newest.wait_for(|newest| *newest > sent).await.is_err() {
                    return;
                }
                sleep(PERIOD).await;
            }
            match self.send_batch(sent).await {
                Ok(sent) => {
                    delivery = Delivery { sent, trouble: None };
                    backoff.reset();
                    save_cursor(cursor.clone(), sent).await;
                }
                Err(err) => {
                    let since = delivery.trouble.map(|trouble| trouble.since);
                    if since.is_none() {
                        tracing::warn!(%err, receiver = self.receiver.name, "failed to send audit records");
                    }
                    let since = since.unwrap_or_else(|| SystemTime::now().into());
                    delivery.trouble = Some(Trouble { since, message: chain(&err) });
                }
            }
        }
    }

    /// Sends the next page of records after `sent`. Returns the serial number up to which the
    /// receiver now has all records.
    async fn send_batch(&self, sent: Timestamp) -> Result<Timestamp, DeliveryError> {
        let page = self.log.read(Query { after: Some(sent), ..Query::default() }).await?;
        let until = page.next.unwrap_or(page.newest).max(sent);
        if page.records.is_empty() {
            return Ok(until);
        }
        match &self.receiver.destination {
            Destination::Http { url, key } => {
                let lines = page.records.into_iter().map(|record| self.json(record) + "\n");
                let body = ("application/x-ndjson", lines.collect::<String>().into_bytes());
                let id = format!("msg_{}_{}_{}", self.node_id, sent.0, until.0);
                post_signed((&url.0, &key.0), id, body, SystemTime::now().into()).await?;
            }
            Destination::Syslog { address } => {
                self.send_to_syslog(address, page.records).await.map_err(DeliveryError::Syslog)?;
            }
        }
        Ok(until)
    }

    async fn send_to_syslog(&self, address: &str, records: Vec<Record>) -> io::Result<()> {
        let server = SyslogServer::at(address).ok_or(io::ErrorKind::InvalidInput)?;
        let host = self.node_name.replace(|letter: char| !letter.is_ascii_graphic(), "_");
        let mut messages = Vec::new();
        for record in records {
            let priority = SYSLOG_PRIORITIES[usize::from(record.outcome == AuditOutcome::Refused)];
            let (time, text) = (record.time, self.json(record));
            messages.push(SyslogMessage { priority, time, host: &host, tag: "shoal-audit", text });
        }
        timeout(SYSLOG_TIMEOUT, server.send(&messages)).await?
    }

    /// The record as JSON. Serializing can't fail, because a record contains no map.
    fn json(&self, record: Record) -> String {
        serde_json::to_string(&record.published(&self.node_id, &self.node_name)).unwrap_or_default()
    }
}

fn cursor_path(log: &AuditLog, id: ReceiverId) -> PathBuf {
    log.directory().join(format!("sent-{id}"))
}

/// Saves the cursor without syncing it, because a stale or lost cursor only causes duplicate
/// deliveries.
async fn save_cursor(path: PathBuf, sent: Timestamp) {
    let text = sent.0.to_string();
    let write =
        move || shoal_atomic_file::state::write(&path, text.as_bytes(), 0o600, Durability::Cached);
    if let Err(err) = shoal_spawn::blocking(write).await {
        tracing::debug!(%err, "failed to save the position of the last audit record sent");
    }
}
