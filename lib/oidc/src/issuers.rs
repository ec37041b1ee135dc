//! Caches what providers publish, so that unauthenticated requests can't make a manager flood a
//! provider.

use crate::discovery::{Published, discover};
use crate::error::{LoginError, ProviderError, TokenError};
use crate::token::{Expected, Recipient, verify};
use crate::web::Web;
use parking_lot::Mutex;
use shoal_model::access::oidc::{Provider, ProviderSpec, Purpose, VerifiedToken};
use shoal_model::primitives::error::ReportedError;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// Keys older than this are fetched again, so that a key which the provider has withdrawn is no
/// longer accepted.
const FRESH_FOR: Duration = Duration::from_secs(300);
/// While the provider is unreachable, its cached keys are accepted up to this age.
const USABLE_FOR: Duration = Duration::from_secs(3600);
/// The least time between two attempts to read the keys.
const READ_PAUSE: Duration = Duration::from_secs(10);
/// Rate limit for the login requests that one manager forwards to one provider.
const STEPS_PER_SECOND_MAX: u32 = 20;
/// Maximum number of logins that may wait for one provider concurrently. Each keeps an
/// unauthenticated client's connection open.
const WAITING_MAX: usize = 16;

/// This manager's cache of the providers that have been used for logins.
#[derive(Default)]
pub struct Issuers(Mutex<Vec<Arc<Issuer>>>);

impl Issuers {
    /// Returns the first of the cluster's `providers` that is `wanted`. Cached providers that the
    /// cluster no longer has are dropped.
    pub fn find(
        &self,
        providers: &[Provider],
        wanted: impl Fn(&Provider) -> bool,
    ) -> Option<Arc<Issuer>> {
        let mut known = self.0.lock();
        known.retain(|issuer| providers.contains(&issuer.provider));
        let provider = providers.iter().find(|provider| wanted(provider))?;
        if let Some(issuer) = known.iter().find(|issuer| issuer.provider == *provider) {
            return Some(Arc::clone(issuer));
        }
        let issuer = Arc::new(Issuer {
            provider: provider.clone(),
            web: Web::new(&provider.spec),
            published: Mutex::new(None),
            last_read: Arc::default(),
            steps: Mutex::new((Instant::now(), 0)),
            turns: Semaphore::new(WAITING_MAX),
        });
        known.push(Arc::clone(&issuer));
        Some(issuer)
    }
}

/// One provider, with its keys and its connections.
pub struct Issuer {
    pub(crate) provider: Provider,
    pub(crate) web: Web,
    published: Mutex<Option<(Instant, Arc<Published>)>>,
    /// Locked while the keys are read.
    last_read: Arc<tokio::sync::Mutex<Option<Read>>>,
    /// The start of the current one-second window, and the number of login steps in it.
    steps: Mutex<(Instant, u32)>,
    turns: Semaphore,
}

struct Read {
    ended_at: Instant,
    outcome: Result<Arc<Published>, ReportedError>,
}

impl Issuer {
    /// The name that the admin has given the provider.
    pub fn name(&self) -> &str {
        &self.provider.spec.name
    }

    /// Verifies the token that a CI job has presented.
    ///
    /// # Errors
    /// Fails if the token is not valid for this `audience`, or if the provider's keys can't be
    /// read.
    pub async fn verify_job(
        self: &Arc<Self>,
        token: &str,
        audience: &str,
    ) -> Result<VerifiedToken, LoginError> {
        let _turn = self.turn()?;
        match self.provider.spec.purpose {
            Purpose::Jobs(_) => self.verify(token, Recipient::Cluster { audience }).await,
            Purpose::People(_) => Err(LoginError::OtherPurpose),
        }
    }

    pub(crate) async fn verify(
        self: &Arc<Self>,
        token: &str,
        recipient: Recipient<'_>,
    ) -> Result<VerifiedToken, LoginError> {
        let Provider { id, spec, .. } = &self.provider;
        let check = |published: Arc<Published>| {
            let now = SystemTime::now().into();
            let expected = Expected { provider_id: *id, issuer: &spec.issuer, recipient, now };
            verify(token, &published.keys, expected)
        };
        let first = check(self.published().await?);
        if first != Err(TokenError::UnknownKey) {
            return Ok(first?);
        }
        // The signing key is unknown. Fetch the keys again, because the provider may have added
        // one.
        Ok(check(self.read().await?)?)
    }

    pub(crate) async fn published(self: &Arc<Self>) -> Result<Arc<Published>, ProviderError> {
        if let Some(published) = self.younger_than(FRESH_FOR) {
            return Ok(published);
        }
        self.read().await.or_else(|err| self.younger_than(USABLE_FOR).ok_or(err))
    }

    /// Takes the permit that every step of a login must hold. It fails at once if none is free,
    /// because a provider that hangs would make a queue endless.
    pub(crate) fn turn(&self) -> Result<SemaphorePermit<'_>, ProviderError> {
        self.turns.try_acquire().map_err(|_| ProviderError::Busy)
    }

    /// Counts a request that is about to be sent for a login.
    pub(crate) fn count_step(&self) -> Result<(), ProviderError> {
        let mut steps = self.steps.lock();
        if steps.0.elapsed() >= Duration::from_secs(1) {
            *steps = (Instant::now(), 0);
        }
        if steps.1 >= STEPS_PER_SECOND_MAX {
            return Err(ProviderError::Busy);
        }
        steps.1 += 1;
        Ok(())
    }

    fn younger_than(&self, age: Duration) -> Option<Arc<Published>> {
        let (read_at, published) = self.published.lock().clone()?;
        (read_at.elapsed() < age).then_some(published)
    }

    /// Fetches the keys again, or returns the outcome of an attempt that has just ended.
    async fn read(self: &Arc<Self>) -> Result<Arc<Published>, ProviderError> {
        let mut last = Arc::clone(&self.last_read).lock_owned().await;
        if let Some(read) = last.as_ref().filter(|read| read.ended_at.elapsed() < READ_PAUSE) {
            return read.outcome.clone().map_err(ProviderError::Earlier);
        }
        // Run in a separate task, so that a caller that disconnects does not cancel the attempt.
        let issuer = Arc::clone(self);
        let reading = shoal_spawn::spawn(async move {
            let outcome = discover(&issuer.web, &issuer.provider.spec.issuer).await;
            let outcome = outcome.map(Arc::new).map_err(|err| ReportedError::of(&err));
            let ended_at = Instant::now();
            if let Ok(published) = &outcome {
                *issuer.published.lock() = Some((ended_at, Arc::clone(published)));
            }
            *last = Some(Read { ended_at, outcome: outcome.clone() });
            outcome
        });
        let outcome = reading.await.unwrap_or_else(|err| Err(ReportedError::of(&err)));
        outcome.map_err(ProviderError::Earlier)
    }
}

/// Which interactive login flows a provider supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Abilities {
    pub has_browser_flow: bool,
    pub has_device_flow: bool,
}

/// Fetches a provider's published configuration, to check the provider before it is added.
///
/// # Errors
/// Fails if no login through this provider could work.
pub async fn probe(spec: &ProviderSpec) -> Result<Abilities, ProviderError> {
    let published = discover(&Web::new(spec), &spec.issuer).await?;
    let has_browser_flow = published.authorization.is_some();
    let has_device_flow = published.device_authorization.is_some();
    match spec.purpose {
        Purpose::People(_) if published.token.is_none() => {
            Err(ProviderError::Lacks("token_endpoint"))
        }
        Purpose::People(_) if !has_browser_flow && !has_device_flow => {
            Err(ProviderError::Lacks("authorization_endpoint"))
        }
        Purpose::People(_) | Purpose::Jobs(_) => {
            Ok(Abilities { has_browser_flow, has_device_flow })
        }
    }
}
