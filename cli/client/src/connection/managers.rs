//! Sends cluster requests to a reachable manager, and fails over to another when that manager is
//! lost.
//!
//! *Invariants:* no response is used, and no write is sent, until the manager has proved that it
//! belongs to the context's cluster. A request that may change something is sent only once, and
//! this module never cancels it. `ssh` may prompt about a host key only for the context's own
//! machine.

use super::dial::Dialer;
use super::pool::Body;
use super::probe::{News, cluster_id, ping, probe, stranger};
use super::race::{Race, race};
use super::roster::{self, Entry, Roster};
use crate::error::{CliError, Result};
use futures_util::future::{BoxFuture, Shared, WeakShared, join, maybe_done};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use parking_lot::Mutex;
use shoal_model::primitives::error::chain;
use shoal_wire::docker::node::Node;
use shoal_wire::v1::limit::Limit;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;

/// A manager that has sent nothing for this long is probed to check that it is still reachable.
const QUIET_MAX: Duration = Duration::from_millis(1_500);
/// Maximum interval at which a long-running command refreshes the list of managers.
const REFRESH_PERIOD: Duration = Duration::from_secs(30);
const REFRESH_MAX: Duration = Duration::from_secs(3);
/// A machine-scoped command warns after twice this time without a response from its machine.
const PATIENCE: Duration = Duration::from_millis(2_500);
const REASON_LINES_MAX: usize = 2;
const LOOK_PERIOD: Duration = Duration::from_millis(250);
const IF_IT_IS_DEAD: &str = "\nIf a manager's machine is dead, containers on your other servers keep running. \
    The guide \"My first server is dead\" has the steps: docs/guides/first-server-is-dead.md";

type Finding = BoxFuture<'static, std::result::Result<Arc<Dialer>, Unanswered>>;
type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// Why a search found no manager. Every request that is waiting for the search gets a copy.
#[derive(Clone)]
struct Unanswered(String);

/// The managers of one context.
pub(crate) struct Managers {
    context: String,
    /// The context's own machine.
    home: Arc<Dialer>,
    /// Whether the context's own machine turned out to belong to another cluster.
    is_home_foreign: OnceCell<bool>,
    /// The manager that requests are sent to. `None` until the first search has succeeded.
    current: watch::Sender<Option<Arc<Dialer>>>,
    state: Mutex<State>,
}

struct State {
    roster: Roster,
    /// The dialers by address. They are cached, because each owns a login.
    dialers: HashMap<String, Arc<Dialer>>,
    search: Option<WeakShared<Finding>>,
    /// When the last search has ended.
    searched: Instant,
    /// When the current manager last responded successfully. `None` after a request to it has
    /// failed.
    heard: Option<Instant>,
}

/// Identifies the manager that served a read. It is stored in the response's extensions.
#[derive(Clone)]
pub(crate) struct Origin {
    managers: Arc<Managers>,
    manager: Arc<Dialer>,
}

impl Managers {
    /// Returns `None` unless `home` is reached through `ssh` or at an access port. For other kinds
    /// of address, the other managers' addresses can't be derived.
    pub(crate) fn of(context: &str, home: &Arc<Dialer>) -> Option<Arc<Self>> {
        if !home.is_access_port() {
            roster::split(&home.host)?;
        }
        let state = State {
            roster: Roster::load(context, &home.host),
            dialers: HashMap::from([(home.host.clone(), Arc::clone(home))]),
            search: None,
            searched: Instant::now(),
            heard: None,
        };
        Some(Arc::new(Self {
            context: context.to_owned(),
            home: Arc::clone(home),
            is_home_foreign: OnceCell::new(),
            current: watch::Sender::new(None),
            state: Mutex::new(state),
        }))
    }

    /// Whether there is another manager to fail over to.
    pub(crate) fn has_others(&self) -> bool {
        self.state.lock().roster.others().next().is_some()
    }

    /// Like [`Dialer::send`]. A read is repeated at another manager if this one is lost.
    pub(crate) async fn send(
        self: &Arc<Self>,
        request: Request<Body>,
        limit: Option<Limit>,
    ) -> Result<Response<Incoming>> {
        let only_reads = matches!(*request.method(), Method::GET | Method::HEAD);
        if only_reads && request.body().is_end_stream() {
            let head = request.into_parts().0;
            return self.read(&head, limit).await;
        }
        // A write that was sent to a dead manager can't be retried, so probe the manager first if
        // it has been quiet.
        let manager = if self.is_quiet() { self.search().await? } else { self.manager().await? };
        let answer = manager.send(request, limit).await;
        self.hear(&manager, !is_trouble(&answer));
        answer.map_err(|error| match error {
            CliError::Protocol(cause) => CliError::Protocol(format!(
                "{cause}\n\
                 The connection to {} broke. The change may have been made: check before you \
                 repeat it.",
                manager.host
            )),
            other => other,
        })
    }

    /// Like [`Dialer::send`], for a machine-scoped request. If the machine is the context's own,
    /// and has become a manager of another cluster, writes are refused. Reads only get a warning,
    /// so that the user can investigate.
    pub(crate) async fn send_to_machine(
        &self,
        machine: &Arc<Dialer>,
        request: Request<Body>,
        limit: Option<Limit>,
    ) -> Result<Response<Incoming>> {
        let is_foreign = async {
            Arc::ptr_eq(machine, &self.home)
                && *self.is_home_foreign.get_or_init(|| self.examine_home()).await
        };
        let only_reads = matches!(*request.method(), Method::GET | Method::HEAD);
        let answer = if only_reads {
            join(is_foreign, machine.send(request, limit)).await.1
        } else if is_foreign.await {
            return Err(CliError::refused(
                "this machine belongs to another cluster, so nothing was changed",
            ));
        } else {
            machine.send(request, limit).await
        };
        answer.map_err(|error| self.explain(error))
    }

    /// Returns whether the context's own machine reports a different cluster, and warns if it does.
    async fn examine_home(&self) -> bool {
        let ours = self.state.lock().roster.cluster_id.clone();
        if ours.is_empty() {
            return false;
        }
        let is_foreign = cluster_id(&self.home).await.is_some_and(|theirs| theirs != ours);
        if is_foreign {
            eprintln!("WARNING: {}", stranger(&self.home.host, &self.context));
        }
        is_foreign
    }

    /// The manager that requests go to now.
    pub(crate) async fn manager(self: &Arc<Self>) -> Result<Arc<Dialer>> {
        match self.current() {
            Some(manager) => Ok(manager),
            None => self.search().await,
        }
    }

    /// Searches for a manager again, and returns whether requests have switched away from
    /// `manager`.
    pub(crate) async fn has_replaced(self: &Arc<Self>, manager: &Arc<Dialer>) -> bool {
        self.has_others() && self.search().await.is_ok_and(|found| !Arc::ptr_eq(&found, manager))
    }

    /// Detects a manager that stops responding, and keeps the manager list up to date. It runs
    /// concurrently with a command, and never returns.
    pub(crate) async fn attend(self: &Arc<Self>) -> ! {
        loop {
            tokio::time::sleep(LOOK_PERIOD).await;
            let idle = self.state.lock().searched.elapsed();
            let is_due = idle > REFRESH_PERIOD || (idle > QUIET_MAX && self.is_quiet());
            if is_due && self.current().is_some() {
                // If no manager responds, the command's own requests report that to the user.
                drop(self.search().await);
            }
        }
    }

    /// Refreshes the manager list after the set of managers has changed. If that is slow, it is
    /// left to the next command.
    pub(crate) async fn refresh(self: &Arc<Self>) {
        drop(tokio::time::timeout(REFRESH_MAX, self.search()).await);
    }

    /// Updates the manager list from a list of all nodes.
    pub(crate) fn note_nodes(&self, nodes: &[Node]) {
        self.revise(|roster| roster.note_nodes(nodes));
    }

    /// Returns a hint for a command about the context's own machine: why there is no failover, and
    /// how to select another machine.
    pub(crate) fn way_out(&self) -> Option<String> {
        let other = self.state.lock().roster.others().next().cloned();
        let Entry { name, host, .. } = other?;
        if self.home.is_access_port() {
            return (self.context != super::context::DEFAULT).then(|| format!(
                "This command applies to one machine, so no other manager is tried. To point the \
                 context at another manager, run `shoal context update {} --docker host={host}`.",
                self.context
            ));
        }
        Some(format!(
            "This command applies to one machine, so no other manager is tried. Use `--host \
             {host}` to run it on `{name}`, or `shoal context update {} --docker host={host}` to \
             point the context at that manager.",
            self.context
        ))
    }

    /// Adds [the suggested fix](Self::way_out) to an error that says that the context's own machine
    /// was not reached.
    fn explain(&self, mut error: CliError) -> CliError {
        if let (
            CliError::Connect { cause, .. } | CliError::WrongServer { cause, .. },
            Some(way_out),
        ) = (&mut error, self.way_out())
        {
            cause.push('\n');
            cause.push_str(&way_out);
        }
        error
    }

    /// Warns if the context's own machine does not respond, because `ssh` takes up to half a minute
    /// to time out. `has_answered` is set once any request of the command has received a response.
    pub(crate) async fn mind_home(&self, has_answered: &AtomicBool) {
        let Some(way_out) = self.way_out() else { return };
        tokio::time::sleep(PATIENCE).await;
        // Ping the machine before warning, because the request may just be a slow one, such as
        // `stop`.
        if !has_answered.load(Ordering::Relaxed)
            && tokio::time::timeout(PATIENCE, ping(&self.home)).await.is_err()
        {
            eprintln!("WARNING: still waiting for {}. {way_out}", self.home.host);
        }
    }

    async fn read(
        self: &Arc<Self>,
        head: &Parts,
        limit: Option<Limit>,
    ) -> Result<Response<Incoming>> {
        loop {
            let began = Instant::now();
            let manager = match self.current() {
                Some(manager) => manager,
                None if self.is_home_first() => Arc::clone(&self.home),
                None => self.search().await?,
            };
            let request = Request::from_parts(head.clone(), Body::default());
            // The first request is sent concurrently with the search, so the search adds no round
            // trip.
            let mut sent = pin!(maybe_done(manager.send(request, limit)));
            let travelling = async {
                sent.as_mut().await;
                std::future::pending::<!>().await
            };
            let checked = tokio::select! {
                biased;
                checked = self.manager() => checked?,
                never = travelling => match never {},
            };
            if !Arc::ptr_eq(&checked, &manager) {
                continue;
            }
            tokio::select! {
                biased;
                () = sent.as_mut() => {}
                () = self.left(&manager) => {}
            }
            let Some(answer) = sent.as_mut().take_output() else { continue };
            let is_fine = !is_trouble(&answer);
            self.hear(&manager, is_fine);
            let is_checked = answer.is_ok() && self.state.lock().searched > began;
            if is_fine || is_checked || !self.has_others() {
                return self.marked(answer, &manager);
            }
            match self.search().await {
                Ok(found) if !Arc::ptr_eq(&found, &manager) => {}
                Err(error) if answer.is_err() => return Err(error),
                _ => return self.marked(answer, &manager),
            }
        }
    }

    fn marked(
        self: &Arc<Self>,
        answer: Result<Response<Incoming>>,
        manager: &Arc<Dialer>,
    ) -> Result<Response<Incoming>> {
        let mut response = answer?;
        let origin = Origin { managers: Arc::clone(self), manager: Arc::clone(manager) };
        response.extensions_mut().insert(origin);
        Ok(response)
    }

    fn current(&self) -> Option<Arc<Dialer>> {
        self.current.borrow().clone()
    }

    fn is_home_first(&self) -> bool {
        self.state.lock().roster.hosts().first() == Some(&self.home.host)
    }

    fn is_quiet(&self) -> bool {
        self.has_others() && self.state.lock().heard.is_none_or(|heard| heard.elapsed() > QUIET_MAX)
    }

    fn hear(&self, manager: &Arc<Dialer>, works: bool) {
        if self.current().is_some_and(|current| Arc::ptr_eq(&current, manager)) {
            self.state.lock().heard = works.then(Instant::now);
        }
    }

    /// Returns once requests have switched from `manager` to another manager.
    async fn left(&self, manager: &Arc<Dialer>) {
        let mut changes = self.current.subscribe();
        while self.current().is_none_or(|current| Arc::ptr_eq(&current, manager)) {
            // `changed` fails only if the sender is dropped, and `self` owns the sender.
            drop(changes.changed().await);
        }
    }

    async fn search(self: &Arc<Self>) -> Result<Arc<Dialer>> {
        self.join_search().await.map_err(|Unanswered(text)| CliError::NoManager(text))
    }

    /// Returns the search in progress, or starts a new one. The search runs only while a caller
    /// awaits it.
    fn join_search(self: &Arc<Self>) -> Shared<Finding> {
        let mut state = self.state.lock();
        let known = state.search.as_ref().and_then(WeakShared::upgrade);
        if let Some(search) = known.filter(|search| search.peek().is_none()) {
            return search;
        }
        let search = Arc::clone(self).find().boxed().shared();
        state.search = search.downgrade();
        search
    }

    async fn find(self: Arc<Self>) -> std::result::Result<Arc<Dialer>, Unanswered> {
        let roster = self.state.lock().roster.clone();
        let candidates = self.candidates(&roster);
        let mut attempts = Vec::new();
        for dialer in &candidates {
            attempts.push(probe(Arc::clone(dialer), roster.clone(), self.context.clone()).boxed());
        }
        let Race { winner, failures } = race(attempts).await;
        self.state.lock().searched = Instant::now();
        let Some((index, news)) = winner else {
            return Err(self.unanswered(&roster, &candidates, &failures));
        };
        let manager = Arc::clone(&candidates[index]);
        if index > 0 {
            let why =
                failures.get(&0).map_or_else(|| "it does not respond in time".to_owned(), reason);
            let first = roster.name_of(&candidates[0].host);
            // Keep only the last lines of the reason. The message of `ssh` about a changed host key
            // is long, and its last line has the result.
            let lines = Vec::from_iter(why.lines());
            let why = lines[lines.len().saturating_sub(REASON_LINES_MAX)..].join("\n");
            let second = roster.name_of(&manager.host);
            eprintln!("WARNING: using the manager {second} instead of {first}: {why}");
        }
        match news {
            Some(News::Daemon { info, managers }) => self.revise(|roster| {
                roster.note_answer(&manager.host, &info);
                if let Some(nodes) = &managers {
                    roster.note_nodes(nodes);
                }
            }),
            Some(News::Port(addresses)) => self.revise(|roster| roster.note_addresses(&addresses)),
            None => {}
        }
        self.current.send_replace(Some(Arc::clone(&manager)));
        self.hear(&manager, true);
        Ok(manager)
    }

    /// Returns the managers to try. The current manager comes first, so that a command keeps using
    /// it for as long as it works.
    fn candidates(&self, roster: &Roster) -> Vec<Arc<Dialer>> {
        let mut candidates = Vec::from_iter(self.current());
        let mut state = self.state.lock();
        for host in roster.hosts() {
            if candidates.iter().any(|known| known.host == host) {
                continue;
            }
            if !state.dialers.contains_key(&host) {
                let Ok(dialer) = self.home.beside(&host) else { continue };
                state.dialers.insert(host.clone(), Arc::new(dialer));
            }
            candidates.extend(state.dialers.get(&host).cloned());
        }
        candidates
    }

    fn revise(&self, change: impl FnOnce(&mut Roster)) {
        let mut state = self.state.lock();
        let before = state.roster.clone();
        change(&mut state.roster);
        if state.roster != before {
            state.roster.save(&self.context);
        }
    }

    fn unanswered(
        &self,
        roster: &Roster,
        candidates: &[Arc<Dialer>],
        failures: &BTreeMap<usize, CliError>,
    ) -> Unanswered {
        let if_it_has_moved = format!(
            "\nIf the server has a new address, run `shoal context update {} --docker host={}` with \
             that address in place of the old one.",
            self.context, self.home.host
        );
        let is_stored = self.context != super::context::DEFAULT;
        let if_it_has_moved = if is_stored { if_it_has_moved.as_str() } else { "" };
        if let ([_], Some(error)) = (candidates, failures.get(&0)) {
            let is_silent = matches!(error, CliError::Connect { .. });
            let advice = format!("{if_it_has_moved}{IF_IT_IS_DEAD}");
            return Unanswered(chain(error) + if is_silent { advice.as_str() } else { "" });
        }
        let mut text = format!("no manager of the context `{}` can be used:", self.context);
        for (index, error) in failures {
            let name = roster.name_of(&candidates[*index].host);
            text += &format!("\n  {name}: {}", reason(error).replace('\n', "\n    "));
            if reason(error).contains("Host key verification failed")
                && let Some((machine, _)) = roster::split(&candidates[*index].host)
            {
                text += &format!("\n    To check its key, run `ssh {}`.", machine.url());
            }
        }
        text += if_it_has_moved;
        if self.home.is_access_port() {
            return Unanswered(text + "\nAn admin can check the port with `shoal access show`.");
        }
        Unanswered(
            text + "\n\
                 If a machine is running, try to `ssh` to it manually. Only the context's own \
                 host may prompt for a host key or a passphrase: for the others, `ssh` must know \
                 the host, and have the key in an agent."
                + IF_IT_IS_DEAD,
        )
    }
}

impl Origin {
    /// Ends a stream with an error once requests fail over to another manager. Detecting the dead
    /// connection itself would take much longer.
    pub(crate) fn attend(self, chunks: Chunks) -> Chunks {
        stream::unfold(Some((self, chunks)), Self::next).fuse().boxed()
    }

    async fn next(
        open: Option<(Self, Chunks)>,
    ) -> Option<(io::Result<Bytes>, Option<(Self, Chunks)>)> {
        let (origin, mut chunks) = open?;
        let chunk = tokio::select! {
            biased;
            () = origin.managers.left(&origin.manager) => {
                return Some((Err(io::Error::other("the manager has stopped responding")), None));
            }
            chunk = chunks.next() => chunk?,
        };
        origin.managers.hear(&origin.manager, chunk.is_ok());
        Some((chunk, Some((origin, chunks))))
    }
}

/// Whether the request might succeed on another manager. A daemon that has no leader, or runs no
/// manager, responds with status 503.
fn is_trouble(answer: &Result<Response<Incoming>>) -> bool {
    match answer {
        Ok(response) => response.status() == StatusCode::SERVICE_UNAVAILABLE,
        Err(error) => matches!(
            error,
            CliError::Connect { .. } | CliError::WrongServer { .. } | CliError::Protocol(_)
        ),
    }
}

/// The error without the machine's address and without advice.
fn reason(error: &CliError) -> String {
    match error {
        CliError::Connect { cause, .. } | CliError::WrongServer { cause, .. } => cause.clone(),
        other => chain(other),
    }
}
