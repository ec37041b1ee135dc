//! Traffic polls: how the leader learns which requests fail, while it analyses a release or
//! suspects a route.
//!
//! The leader repeatedly sends each proxy a [`TrafficPoll`]. The proxy responds with its counts
//! since the previous poll, so the numbers for two versions always cover the same period. A
//! response contains no address or URL, and its size does not depend on what clients send.

use crate::codec::Added;
use crate::route::RouteKey;
use crate::{ServiceId, TaskId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Clients and paths are each hashed into this many buckets, in the same way on all nodes.
pub const BUCKETS: usize = 16;

/// Tells a proxy which requests to count from this point on. The proxy stops counting anything that
/// is not listed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "Survey")]
pub struct TrafficPoll {
    /// The routes, and whether the proxy is to [probe](Tally::probes) each.
    pub routes: BTreeMap<RouteKey, bool>,
    pub services: BTreeMap<ServiceId, Comparison>,
}

/// Two versions of a service whose requests are counted separately.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Comparison {
    /// Identifies the set of compared tasks. When that set changes, so does this number, and
    /// counting restarts.
    pub serial: u64,
    pub tasks: Versions<BTreeSet<TaskId>>,
    /// The route by which the proxy is to [probe](Tally::probes) both versions.
    pub probe: Option<RouteKey>,
}

/// A proxy's counts since the previous poll, with one entry for each entry of the poll.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "SurveyAnswer")]
pub struct TrafficPollAnswer {
    pub routes: BTreeMap<RouteKey, Tally>,
    pub services: BTreeMap<ServiceId, Compared>,
}

/// The answer to a [`Comparison`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Compared {
    pub serial: u64,
    /// Whether the service has had a client in the last few seconds, including the time before the
    /// first poll.
    pub is_visited: bool,
    /// The request counts of each version. Every attempt is counted, so a request that was retried
    /// on another task still counts against the task that failed it.
    pub tallies: Versions<Tally>,
    /// The requests that each version has accepted and refused. They are also counted while only
    /// one version serves.
    #[serde(default, with = "Added::<10, 780>")]
    pub receptions: Versions<Receptions>,
    /// Every new task is serving a download that is waiting for its client, which may tie up one of
    /// the task's workers.
    #[serde(default, with = "Added::<10, 981>")]
    pub is_held: bool,
}

/// Which requests a version has accepted, and which it has refused.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Receptions {
    /// Accepted client requests count as `served`, and refused ones as `failed`. Requests for
    /// static files are excluded, because they often don't reach the application.
    #[serde(rename = "visitors")]
    pub users: Tally,
    /// The refused requests of `users`, counted by the kind of response.
    pub refusals: BTreeMap<Refusal, u64>,
    /// How the version responded to the last probe request.
    pub front: Option<Reception>,
}

/// What a response means for the client that sent the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reception {
    /// The response was a success, a redirect, or a request to log in.
    Accepted,
    Refused(Refusal),
    /// The task has failed or is overloaded, so it is not known whether it would accept the
    /// request.
    Unknown,
}

/// A response that reports no server error, but still does not give the client the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Refusal {
    /// A status of 4xx.
    Status(u16),
    /// A redirect to the requested URL itself, or an endless chain of redirects.
    Loop,
}

/// A pair of values: one for the old version of a service, and one for the new.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Versions<T> {
    pub old: T,
    pub new: T,
}

/// Request counts for a route or a version. Each client request is counted twice: in one bucket of
/// `clients`, and in one bucket of `paths`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tally {
    pub clients: [Counts; BUCKETS],
    pub paths: [Counts; BUCKETS],
    /// The probes: `GET` requests for the route's path that the proxy itself sends.
    pub probes: Counts,
}

/// Request counters. A request is counted when it is sent and again when it ends, which may be in a
/// later poll. Sums saturate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Counts {
    pub sent: u64,
    /// The number of responses with a status below 500.
    pub served: u64,
    /// The number of 5xx responses, plus the requests whose connection broke or could not be
    /// established.
    pub failed: u64,
}

/// The numbers on which a release analysis is based.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Score {
    #[serde(rename = "visitors")]
    pub users: Versions<Counts>,
    pub probes: Versions<Counts>,
    /// The new version's most common refusal, if this score counts refused requests as failures.
    #[serde(default, with = "Added::<10, 781>")]
    pub refusal: Option<Refusal>,
}

impl Refusal {
    /// Whether the refusal may be intended: a page that was removed, or put behind a login, gives
    /// the same status.
    pub const fn may_be_meant(self) -> bool {
        matches!(self, Self::Status(403..=405 | 410))
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => write!(f, "status {status}"),
            Self::Loop => f.write_str("a loop of redirects"),
        }
    }
}

impl<T> Versions<T> {
    /// Applies `part` to the values of both the old and the new version.
    pub fn map<U>(&self, part: impl Fn(&T) -> U) -> Versions<U> {
        Versions { old: part(&self.old), new: part(&self.new) }
    }
}

impl Tally {
    /// All client requests.
    pub fn users(&self) -> Counts {
        self.clients.iter().copied().sum()
    }

    /// Adds the counts from another period or another node.
    pub fn merge(&mut self, other: &Self) {
        let own = self.clients.iter_mut().chain(&mut self.paths);
        for (sum, more) in own.zip(other.clients.iter().chain(&other.paths)) {
            *sum = sum.plus(*more);
        }
        self.probes = self.probes.plus(other.probes);
    }
}

impl Counts {
    /// Returns the sum of both sets of counters.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            sent: self.sent.saturating_add(other.sent),
            served: self.served.saturating_add(other.served),
            failed: self.failed.saturating_add(other.failed),
        }
    }

    /// The requests that have ended.
    pub const fn ended(self) -> u64 {
        self.served.saturating_add(self.failed)
    }

    /// Returns the number of all requests: finished, still waiting for a response, or abandoned by
    /// their client.
    pub fn total(self) -> u64 {
        self.sent.max(self.ended())
    }
}

impl std::iter::Sum for Counts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Self::plus)
    }
}

/// Formats as `the new version failed 9 of 9 requests, while the old one failed 0 of 11`, followed
/// by the same for probes if there were any.
impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |counts: &Counts| format!("{} of {}", counts.failed, counts.ended());
        if let Some(refusal) = self.refusal {
            let refused = match self.users.new.failed {
                0 => "Shoal's test requests for the front page".to_owned(),
                _ => format!("{} requests", shown(&self.users.new)),
            };
            return write!(
                f,
                "the new version refused {refused} with {refusal}, unlike the old one (if this is \
                 intended, set `x-judge: off` in the service, or use `svc update --judge off`)"
            );
        }
        if self.users.new.sent == 0 && self.probes.new.ended() > 0 {
            let Versions { old, new } = self.probes.map(shown);
            return write!(
                f,
                "the new version failed {new} test requests that Shoal sent to its route, while the old one failed {old}"
            );
        }
        let Versions { old, new } = self.users.map(shown);
        write!(f, "the new version failed {new} requests, while the old one failed {old}")?;
        if self.probes.new.ended() == 0 {
            return Ok(());
        }
        let Versions { old, new } = self.probes.map(shown);
        write!(
            f,
            " (of Shoal's own test requests, the new version failed {new}, and the old one failed \
             {old})"
        )
    }
}
