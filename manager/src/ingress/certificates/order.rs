//! One attempt at an order (RFC 8555). Each step is stored before the CA learns of it, so that any
//! leader can take the next one.

use super::authority::{disowns, is_final, is_gone, is_kind, may_be_due_to_the_request, words};
use super::dns::{Proof, ProofRecord, RecordError};
use super::objects::write;
use super::plan::{self, Setback};
use super::rotation::replace_account;
use super::settings::issuers_write;
use super::web::{self, Web};
use crate::context::Context;
use crate::dns_providers::{roots, secret_key};
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeStatus, ChallengeType, Error,
    ExternalAccountKey, Identifier, NewAccount, NewOrder, OrderStatus, RetryPolicy,
    RevocationReason, RevocationRequest,
};
use rustls_pki_types::{CertificateDer, Der, PrivatePkcs8KeyDer};
use shoal_http::Trust;
use shoal_model::cluster::Redacted;
use shoal_model::ingress::certificate::{
    self, AcmeSettings, Certificate, Challenge, DnsSettings, Issued, Issuers, Order,
};
use shoal_model::primitives::error;
use shoal_model::{Timestamp, Version};
use shoal_store::State;
use shoal_transport::ca::site::{self, Site};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// How long ingress nodes may take to acknowledge a challenge.
const ACKNOWLEDGE_WAIT_MAX: Duration = Duration::from_secs(30);
/// The policy for polling the CA. If the CA takes longer than the timeout, a later attempt polls it
/// again.
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(Duration::from_secs(90));
const STORE_PAUSE: Duration = Duration::from_secs(1);
const FAILED_REVOCATION_PAUSE: Duration = Duration::from_secs(30);
const FAILED_ADVICE_PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The work on one certificate.
pub(super) struct Attempt {
    context: Context,
    /// The certificate as it was last read or written.
    certificate: Certificate,
    settings: AcmeSettings,
    web: Web,
    /// Held while the ACME account is created, so that the cluster has only one account.
    registration: Arc<Mutex<()>>,
}

impl Attempt {
    pub(super) fn new(
        context: Context,
        certificate: Certificate,
        settings: AcmeSettings,
        registration: Arc<Mutex<()>>,
    ) -> Self {
        let web = Web::new(Trust::Authorities(roots(&settings).unwrap_or_default()));
        Self { context, certificate, settings, web, registration }
    }

    /// Advances the ACME order as far as possible, and stores the result. Returns a retry delay,
    /// which this leader keeps only in memory.
    pub(super) async fn order(mut self) -> Duration {
        let setback = match self.advance().await {
            Ok(()) => return Duration::ZERO,
            Err(Setback::Store) => return STORE_PAUSE,
            Err(setback) => setback,
        };
        if matches!(setback, Setback::Refused(_)) {
            self.remove_record().await;
        }
        let asked_wait = self.web.asked_wait();
        let now = self.context.clock.now();
        let before = self.certificate.trouble.clone();
        let saved = self.save(|it| plan::record(it, &setback, asked_wait, now)).await;
        if saved.is_ok() && before != self.certificate.trouble {
            warn!(quote = self.certificate.problem(now), "failed to get a certificate");
        }
        match setback {
            Setback::Unreachable(_) => plan::check_pause(&self.certificate, now),
            _ => STORE_PAUSE,
        }
    }

    /// Asks the CA when to renew (RFC 9773). Returns the delay before the next query.
    pub(super) async fn advise(mut self) -> Duration {
        let Some(issued) = self.certificate.issued.clone() else { return STORE_PAUSE };
        let usual = plan::advice_pause(&issued, None);
        let Some(id) = renewal_id(&issued) else { return usual };
        let Ok(account) = self.account().await else { return usual.min(FAILED_ADVICE_PAUSE_MAX) };
        let (advice, asked) = match account.renewal_info(&id).await {
            Ok(answer) => answer,
            Err(Error::Unsupported(_)) => return usual,
            Err(err) => {
                debug!(name = self.certificate.name, err = error::chain(&err), "no renewal advice");
                return usual.min(FAILED_ADVICE_PAUSE_MAX);
            }
        };
        let [start, end] = [advice.suggested_window.start, advice.suggested_window.end]
            .map(|time| Timestamp::from_seconds(time.unix_timestamp().clamp(0, 1 << 33)));
        let moment = plan::moment_in(&issued, start, end);
        let now = self.context.clock.now();
        // A renewal that is due already, perhaps because the user asked for it, stays due.
        let is_open = |it: &&mut Issued| it.serial == issued.serial && now < it.renew_at;
        let adopt = |certificate: &mut Certificate| {
            certificate.issued.iter_mut().filter(is_open).for_each(|it| it.renew_at = moment);
        };
        let saved = self.save(adopt).await;
        saved.map_or(STORE_PAUSE, |()| plan::advice_pause(&issued, Some(asked)))
    }

    /// Revokes a certificate whose key was exposed, once it has been replaced. Returns the delay
    /// before the next revocation.
    pub(super) async fn revoke(mut self) -> Duration {
        let Some(leaf) = self.certificate.revocable().cloned() else { return STORE_PAUSE };
        // First wait until the ingress nodes have the newest version of every certificate. Other
        // hosts may have had copies of this one, and no client may be served a revoked certificate.
        let state = self.context.store.view();
        let newest = state.certificates().map(|stored| stored.meta.version).max();
        let newest = newest.unwrap_or(self.certificate.meta.version);
        let ready = async { self.await_ingress(newest).await.and(self.account().await) };
        let Ok(account) = ready.await else { return FAILED_REVOCATION_PAUSE };
        let certificate = CertificateDer::from(leaf.as_slice());
        let reason = Some(RevocationReason::KeyCompromise);
        let name = &self.certificate.name;
        let mut is_refused = false;
        match account.revoke(&RevocationRequest { certificate: &certificate, reason }).await {
            Ok(()) => info!(name, "revoked an exposed certificate"),
            Err(Error::Api(problem)) if is_kind(&problem, "alreadyRevoked") => {}
            Err(err) if is_final(&err) || matches!(err, Error::Str(_)) => {
                is_refused = true;
                warn!(name, quote = words(&err), "the CA did not revoke an exposed certificate");
            }
            Err(_) => return FAILED_REVOCATION_PAUSE,
        }
        let settle = |stored: &mut Certificate| {
            stored.exposed.retain(|exposed| *exposed != leaf);
            stored.has_unrevoked |= is_refused;
        };
        self.save(settle).await.map_or(STORE_PAUSE, |()| Duration::ZERO)
    }

    async fn advance(&mut self) -> Result<(), Setback> {
        // A write with an unknown outcome may have changed the certificate since it was chosen.
        let chosen = self.certificate.meta.version;
        self.save(|_| {}).await?;
        if self.certificate.meta.version != chosen {
            return Err(Setback::Store);
        }
        if self.certificate.trouble.as_ref().is_some_and(|trouble| trouble.retry_at.is_none())
            && self.dns().is_none()
        {
            self.check().await?;
        }
        if self.certificate.name.starts_with("*.") && self.dns().is_none() {
            return Err(Setback::Passing(
                "a wildcard certificate needs access to DNS: set it with `shoal cert config \
                 --dns-cloudflare`, `--dns-hetzner`, `--dns-server` or `--dns-hook`, or provide a \
                 certificate in a secret"
                    .to_owned(),
            ));
        }
        let account = self.account().await?;
        let opened = match &self.certificate.order {
            Some(order) => account.order(order.url.clone()).await,
            None => self.place(&account).await?,
        };
        let mut order = match opened {
            Ok(order) => order,
            Err(err) => return Err(self.lost(&err).await),
        };
        let issued = match self.complete(&mut order).await {
            Err(Setback::Passing(why)) if order.state().status == OrderStatus::Invalid => {
                return Err(Setback::Refused(why));
            }
            completed => completed?,
        };
        self.remove_record().await;
        let now = self.context.clock.now();
        // A rotation drops the order, because its key is exposed too.
        let adopt = |stored: &mut Certificate| {
            if stored.order.take_if(|order| order.key_der == issued.key_der).is_some() {
                stored.supersede(issued.clone(), now);
                stored.trouble = None;
            }
        };
        self.save(adopt).await?;
        info!(name = self.certificate.name, serial = issued.serial, "got a certificate");
        Ok(())
    }

    /// Creates a new ACME order. The inner error is the one that the CA returned.
    async fn place(
        &mut self,
        account: &Account,
    ) -> Result<Result<instant_acme::Order, Error>, Setback> {
        let key_der = Redacted(site::new_key().map_err(passing)?);
        let now = self.context.clock.now();
        let before = (self.certificate.orders, self.certificate.ordered_at);
        let orders = if plan::has_lived(&self.certificate, now) { 0 } else { before.0 };
        self.save(|it| (it.orders, it.ordered_at) = (orders.saturating_add(1), now)).await?;
        let names = [Identifier::Dns(self.certificate.name.clone())];
        let plain = || match &self.settings.profile {
            Some(profile) => NewOrder::new(&names).profile(profile),
            None => NewOrder::new(&names),
        };
        let current = self.certificate.issued.as_ref();
        let replaced =
            current.filter(|issued| issued.source == self.certificate.source).and_then(renewal_id);
        let placed = match replaced {
            None => account.new_order(&plain()).await,
            // A CA may not support the `replaces` field, or may treat an order that we have lost as
            // the certificate's replacement. A CA that can't find the replaced certificate may
            // return an internal error every time.
            Some(id) => match account.new_order(&plain().replaces(id)).await {
                Err(err) if may_be_due_to_the_request(&err) => account.new_order(&plain()).await,
                placed => placed,
            },
        };
        match &placed {
            Ok(order) => {
                let order = Order { url: order.url().to_owned(), key_der, challenge: None };
                self.save(|it| it.order = Some(order.clone())).await?;
            }
            // The CA is busy and has created no order, so the delay that it requests is enough.
            Err(err @ Error::Api(_)) if !is_final(err) && !is_gone(err) => {
                self.save(|it| (it.orders, it.ordered_at) = before).await?;
            }
            Err(_) => {}
        }
        Ok(placed)
    }

    async fn complete(&mut self, order: &mut instant_acme::Order) -> Result<Issued, Setback> {
        let key = self.certificate.order.as_ref().ok_or(Setback::Store)?.key_der.0.clone();
        if order.state().status == OrderStatus::Pending {
            self.prove(order).await?;
            let polled = order.poll_ready(&POLLING).await;
            if order.state().status != OrderStatus::Invalid {
                polled?;
            }
        }
        if order.state().status == OrderStatus::Invalid {
            return Err(Setback::Refused(why_invalid(order).await));
        }
        if order.state().status == OrderStatus::Ready {
            let request = site::signing_request(&key, &self.certificate.name).map_err(passing)?;
            order.finalize_csr(&request).await?;
        }
        let chain = order.poll_certificate(&POLLING).await?;
        let unusable = |why| Setback::Refused(format!("the CA's response is unusable: {why}"));
        let site = Site::from_chain(chain.as_bytes(), &key, self.certificate.source.clone());
        let site = site.map_err(|err| unusable(err.to_string()))?;
        if !site.names.contains(&self.certificate.name) {
            return Err(unusable("it is for another name".to_owned()));
        }
        if site.issued.not_after <= self.context.clock.now() {
            return Err(unusable("it has expired, or the leader's clock is wrong".to_owned()));
        }
        Ok(site.issued)
    }

    /// Publishes the challenge, and notifies the CA once the challenge is visible.
    async fn prove(&mut self, order: &mut instant_acme::Order) -> Result<(), Setback> {
        let mut authorizations = order.authorizations();
        let Some(mut authorization) = authorizations.next().await.transpose()? else {
            return Ok(());
        };
        if authorization.status != AuthorizationStatus::Pending {
            return Ok(());
        }
        let dns = self.dns().cloned();
        let kind = if dns.is_some() { ChallengeType::Dns01 } else { ChallengeType::Http01 };
        let missing = || Setback::Refused(format!("the CA offers no challenge {kind:?}"));
        let mut offered = authorization.challenge(kind.clone()).ok_or_else(missing)?;
        if offered.status != ChallengeStatus::Pending {
            return Ok(());
        }
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=256).contains(&offered.token.len()) || !offered.token.bytes().all(is_plain) {
            return Err(Setback::Refused("the CA's token is malformed".to_owned()));
        }
        let proof = offered.key_authorization();
        let value = proof.dns_value();
        let challenge = match dns {
            Some(_) => Challenge::Dns { value: value.clone() },
            None => Challenge::Http { token: offered.token.clone(), answer: proof.as_str().into() },
        };
        self.save(|it| it.order.iter_mut().for_each(|it| it.challenge = Some(challenge.clone())))
            .await?;
        match dns {
            Some(dns) => self.publish(&dns, &value).await.map_err(passing)?,
            None => {
                self.await_ingress(self.certificate.meta.version).await?;
                self.check().await?;
            }
        }
        Ok(offered.set_ready().await?)
    }

    /// Writes the record, and waits until all of the zone's servers should have it.
    async fn publish(&self, dns: &DnsSettings, value: &str) -> Result<(), RecordError> {
        let place = self.edit_record(dns, value, true).await?;
        tokio::time::sleep(dns.wait).await;
        // If the value was written to a wildcard, write it again, because the host of a new route
        // may have gained its own records during the wait.
        if place == ProofRecord::Wildcard
            && self.edit_record(dns, value, true).await? == ProofRecord::Own
        {
            tokio::time::sleep(dns.wait).await;
        }
        Ok(())
    }

    async fn await_ingress(&self, version: Version) -> Result<(), Setback> {
        let deadline = Instant::now() + ACKNOWLEDGE_WAIT_MAX;
        let Err(late) = self.context.netfeeds.wait_confirmed(version, deadline).await else {
            return Ok(());
        };
        if late.nodes.is_empty() {
            return Err(Setback::Store);
        }
        let state = self.context.store.view();
        let nodes = late.nodes.iter().filter_map(|id| state.node(*id));
        match nodes.into_iter().find(|node| crate::netfeed::is_ingress_node(node)) {
            None => Ok(()),
            Some(node) => Err(Setback::Passing(format!(
                "the ingress node `{}` has not acknowledged the challenge",
                node.display_name()
            ))),
        }
    }

    /// Checks the challenge as the CA will, because each failed validation at the CA counts towards
    /// a rate limit.
    async fn check(&self) -> Result<(), Setback> {
        let is_heeded = !self.settings.skips_check
            && plan::heeds_check(&self.certificate, self.context.clock.now());
        let Some((token, answer)) = self.certificate.http_challenge().filter(|_| is_heeded) else {
            return Ok(());
        };
        web::check(&self.certificate.name, token, answer).await.map_err(|why| {
            let nodes = ingress_addresses(&self.context.store.view());
            Setback::Unreachable(format!(
                "{why}; point it to the ingress nodes ({nodes}) and open their port 80"
            ))
        })
    }

    /// Returns the DNS settings, if this name is validated with DNS-01.
    fn dns(&self) -> Option<&DnsSettings> {
        let is_wildcard = self.certificate.name.starts_with("*.");
        self.settings.dns.as_ref().filter(|dns| dns.is_for_all || is_wildcard)
    }

    async fn edit_record(
        &self,
        dns: &DnsSettings,
        value: &str,
        adds: bool,
    ) -> Result<ProofRecord, RecordError> {
        let proof = Proof { host: &self.certificate.name, value, adds };
        let applied = proof.apply(&dns.provider, &self.context, &self.web.client).await;
        applied.inspect_err(|err| self.web.ask_wait(err.retry_after()))
    }

    async fn remove_record(&self) {
        let challenge = self.certificate.order.as_ref().and_then(|order| order.challenge.as_ref());
        if let (Some(Challenge::Dns { value }), Some(dns)) = (challenge, &self.settings.dns)
            && let Err(err) = self.edit_record(dns, value, false).await
        {
            warn!(%err, "failed to remove the DNS record of a challenge");
        }
    }

    /// Returns the cluster's account with the CA, and creates it if there is none.
    async fn account(&self) -> Result<Account, Setback> {
        let alone = self.registration.lock().await;
        let state = self.context.fresh_view().await.map_err(|_| Setback::Store)?;
        let directory = self.settings.directory().to_owned();
        let email = &self.settings.email;
        let stored = state.issuers().and_then(|issuers| issuers.account.clone());
        let contact = email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<_> = contact.as_deref().into_iter().collect();
        let builder = Account::builder_with_http(Box::new(self.web.clone()));
        let failed =
            |err| Setback::Passing(format!("no account at `{directory}`: {}", words(&err)));
        let (account, key_der) = match stored.filter(|account| account.directory == directory) {
            Some(stored) => {
                let key = PrivatePkcs8KeyDer::from(stored.key_der.0.clone());
                let opening = builder.from_parts(stored.url, key, directory.clone());
                if stored.email == *email {
                    drop(alone);
                    return opening.await.map_err(|err| Setback::Passing(words(&err)));
                }
                let account = opening.await.map_err(|err| Setback::Passing(words(&err)))?;
                // A contact address that the CA refuses must not make a certificate expire.
                if let Err(err) = account.update_contacts(&contact).await {
                    warn!(err = words(&err), "the CA did not accept the email address");
                    return Ok(account);
                }
                (account, stored.key_der)
            }
            None => {
                let binding = self.settings.binding.as_ref().map(|key| {
                    secret_key(&state, &key.secret)
                        .map(|it| ExternalAccountKey::new(key.id.clone(), &it))
                });
                let binding =
                    binding.transpose().map_err(|err| Setback::Passing(err.to_string()))?;
                let new = NewAccount {
                    contact: &contact,
                    terms_of_service_agreed: true,
                    only_return_existing: false,
                };
                let made = builder.create(&new, directory.clone(), binding.as_ref()).await;
                let (account, credentials) = made.map_err(failed)?;
                (account, Redacted(credentials.private_key().secret_pkcs8_der().to_vec()))
            }
        };
        let url = account.id().to_owned();
        self.save_account(certificate::Account { directory, url, key_der, email: email.clone() })
            .await?;
        Ok(account)
    }

    /// Returns the error for an order that can't be created or read. An account that the CA has
    /// dropped is forgotten. So is an account whose key was replaced, for example after restoring a
    /// backup from before a key rotation.
    async fn lost(&self, err: &Error) -> Setback {
        let state = self.context.store.view();
        let account = state.issuers().and_then(|issuers| issuers.account.as_ref());
        if let Some(account) = account.filter(|_| is_final(err) || is_gone(err))
            && Box::pin(disowns(&self.web, account)).await
            && replace_account(&self.context, account, None).await.is_err()
        {
            return Setback::Store;
        }
        evaluated(err)
    }

    async fn save_account(&self, account: certificate::Account) -> Result<(), Setback> {
        let decide = |state: &State| {
            let before = state.issuers().map(|it| Issuers::clone(it)).unwrap_or_default();
            Ok((vec![issuers_write(Issuers { account: Some(account.clone()), ..before })], ()))
        };
        let state = self.context.store.view();
        self.context.propose_decided(&state, decide).await.map_err(|_| Setback::Store)
    }

    /// Changes the newest version of the certificate, unless its source has changed.
    async fn save(
        &mut self,
        change: impl Fn(&mut Certificate) + Send + Sync,
    ) -> Result<(), Setback> {
        let id = self.certificate.id;
        let source = self.certificate.source.clone();
        let read = |state: &State| {
            let stored = state.certificate(id).filter(|certificate| certificate.source == source);
            stored.map(|certificate| Certificate::clone(certificate))
        };
        let decide = |state: &State| {
            let changed = read(state).and_then(|before| {
                let mut after = before.clone();
                change(&mut after);
                (after != before).then(|| write(after))
            });
            Ok((changed.into_iter().collect(), ()))
        };
        let state = self.context.fresh_view().await.map_err(|_| Setback::Store)?;
        self.context.propose_decided(&state, decide).await.map_err(|_| Setback::Store)?;
        self.certificate = read(&self.context.store.view()).ok_or(Setback::Store)?;
        Ok(())
    }
}

fn renewal_id(issued: &Issued) -> Option<CertificateIdentifier<'static>> {
    let (issuer, serial) = site::renewal_id(issued)?;
    Some(CertificateIdentifier::new(Der::from(issuer), Der::from(serial)).into_owned())
}

/// Why the CA has made the order invalid. The challenge's error is preferred, because the order
/// itself only sometimes has one.
async fn why_invalid(order: &mut instant_acme::Order) -> String {
    let mut problem = order.state().error.clone();
    if let Some(Ok(mut authorization)) = order.authorizations().next().await
        && let Ok(state) = authorization.refresh().await
    {
        problem = state.challenges.iter().find_map(|challenge| challenge.error.clone()).or(problem);
    }
    problem
        .map_or_else(|| "the order has expired".to_owned(), |problem| words(&Error::Api(problem)))
}

fn ingress_addresses(state: &State) -> String {
    let nodes = state.nodes().filter(|node| crate::netfeed::is_ingress_node(node)).take(5);
    let named: Vec<_> =
        nodes.map(|it| format!("{} at {}", it.display_name(), it.status.addr)).collect();
    if named.is_empty() { "there is none".to_owned() } else { named.join(", ") }
}

fn evaluated(err: &Error) -> Setback {
    if is_final(err) || is_gone(err) {
        Setback::Refused(words(err))
    } else {
        Setback::Passing(words(err))
    }
}

fn passing(err: impl std::error::Error) -> Setback {
    Setback::Passing(error::chain(&err))
}

impl From<Error> for Setback {
    fn from(err: Error) -> Self {
        evaluated(&err)
    }
}
