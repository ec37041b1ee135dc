//! Tests providers, their users and logins against a standalone store.

use super::{login, settings};
use crate::Failure;
use crate::access::identities::lifecycle;
use shoal_model::access::oidc::{
    CiSystem, Claims, GITHUB_ISSUER, OidcRule, ProviderSpec, Purpose, VerifiedToken,
};
use shoal_model::access::{CredentialDigest, Grant, IdentityKind, Role};
use shoal_model::cluster::level;
use shoal_model::control::request::{AddProvider, CreateIdentity, LogInByProvider};
use shoal_model::primitives::id::{ProviderId, SpentTokenId};
use shoal_model::store::command::{Command, Outcome, StoreAction};
use shoal_model::{IdentityId, Timestamp};
use shoal_store::State;
use std::time::Duration;

const PROVIDER: ProviderId = ProviderId::from_bits(1);
const OTHER_PROVIDER: ProviderId = ProviderId::from_bits(2);
const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn token_of_a_job_works_once_and_is_forgotten_only_after_its_end() {
    let mut world = World::new();
    world.add_user("ci", PROVIDER, &[("team", "shop")]).unwrap();
    let first = world.request(&[("team", "shop")]);
    assert_eq!(world.log_in(&first).unwrap(), "ci");
    assert_eq!(world.log_in(&first).unwrap(), "ci", "a manager may repeat its request");
    let replay = LogInByProvider { session: CredentialDigest::of_token("thief"), ..first };
    assert!(refusal(world.log_in(&replay)).contains("used already"));

    world.now = world.now.plus(MINUTE * 20);
    world.log_in(&world.request(&[("team", "shop")])).unwrap();
    assert_eq!(world.state.spent_tokens().count(), 1);
    assert!(refusal(world.log_in(&replay)).contains("expired"));
}

#[test]
fn same_subject_at_another_provider_is_somebody_else() {
    let mut world = World::new();
    world.add_user("anna", OTHER_PROVIDER, &[("sub", "anna")]).unwrap();
    let told = refusal(world.log_in(&world.request(&[("sub", "anna")])));
    assert!(told.contains("--provider p1 --subject anna --role"), "{told}");
    let told = refusal(world.log_in(&world.request(&[("sub", "a';$(id)")])));
    assert!(told.contains(r"--subject 'a'\'';$(id)' --role"), "{told}");
}

#[test]
fn login_that_fits_several_users_must_choose_unless_one_names_its_subject() {
    let mut world = World::new();
    world.add_user("devs", PROVIDER, &[("groups", "devs")]).unwrap();
    world.add_user("ops", PROVIDER, &[("groups", "ops")]).unwrap();
    world.add_user("boss", PROVIDER, &[("sub", "boss")]).unwrap();
    assert!(world.add_user("twin", PROVIDER, &[("groups", "ops")]).is_err());
    let both = |world: &World, subject: &str, user: Option<&str>| LogInByProvider {
        user: user.map(str::to_owned),
        ..world.request(&[("sub", subject), ("groups", "devs"), ("groups", "ops")])
    };
    assert!(refusal(world.log_in(&both(&world, "anna", None))).contains("(devs, ops)"));
    assert!(world.log_in(&both(&world, "anna", Some("boss"))).is_err());
    assert_eq!(world.log_in(&both(&world, "anna", Some("ops"))).unwrap(), "ops");
    assert_eq!(world.log_in(&both(&world, "boss", None)).unwrap(), "boss");
}

#[test]
fn removing_a_provider_ends_its_sessions_and_no_others() {
    let mut world = World::new();
    world.add_user("anna", PROVIDER, &[("sub", "anna")]).unwrap();
    world.add_user("bob", OTHER_PROVIDER, &[("sub", "bob")]).unwrap();
    let request = world.request(&[("sub", "anna")]);
    world.log_in(&request).unwrap();
    assert!(world.state.credential(request.session.id()).is_some());
    world.apply(settings::removal(&world.state, PROVIDER));
    assert!(world.state.credential(request.session.id()).is_none());
    assert_eq!(world.state.identities().count(), 1);
    assert!(world.log_in(&world.request(&[("sub", "anna")])).is_err());
}

#[test]
fn removing_a_provider_warns_only_if_it_has_the_last_admins() {
    let mut world = World::new();
    let warns = |world: &World| settings::removal_warning(&world.state, PROVIDER, world.now);
    assert_eq!(warns(&world), None);
    world.add_user("anna", PROVIDER, &[("sub", "anna")]).unwrap();
    assert!(warns(&world).unwrap().contains("the last admins"));
    world.add_user("bob", OTHER_PROVIDER, &[("sub", "bob")]).unwrap();
    assert_eq!(warns(&world), None);
}

#[test]
fn provider_can_not_get_around_the_rules_of_its_issuer() {
    let world = World::new();
    for (name, issuer, system, is_good) in [
        ("github", GITHUB_ISSUER, CiSystem::GitHub, true),
        ("github", GITHUB_ISSUER, CiSystem::Other, false),
        ("plain", "http://ci.example", CiSystem::Other, false),
        ("second", "https://p1.example", CiSystem::GitHub, false),
        ("p1", "https://p1.example", CiSystem::Other, true),
        ("p1", "https://p1.example", CiSystem::GitHub, false),
        ("p1", "https://thief.example", CiSystem::Other, false),
    ] {
        let request = provider(ProviderId::MAX, name, issuer, system);
        assert_eq!(settings::add(&world.state, &request).is_ok(), is_good, "{request:?}");
    }
}

struct World {
    state: State,
    entries: u64,
    now: Timestamp,
}

impl World {
    fn new() -> Self {
        let now = Timestamp::from_seconds(1_800_000_000);
        let mut world = Self { state: State::new(), entries: 0, now };
        world.apply(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]);
        for (id, name) in [(PROVIDER, "p1"), (OTHER_PROVIDER, "p2")] {
            let request = provider(id, name, &format!("https://{name}.example"), CiSystem::Other);
            world.apply(Vec::from_iter(settings::add(&world.state, &request).unwrap()));
        }
        world
    }

    fn apply(&mut self, actions: Vec<StoreAction>) {
        self.entries += 1;
        let command = Command { time: self.now, author: None, actions };
        let (outcome, _) = self.state.apply(self.entries, &command);
        assert!(matches!(outcome, Outcome::Applied { .. }), "{outcome:?}");
    }

    fn add_user(
        &mut self,
        name: &str,
        provider_id: ProviderId,
        claims: &[(&str, &str)],
    ) -> Result<(), Failure> {
        let claims = claims.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let request = CreateIdentity {
            id: IdentityId::from_bits(self.entries.into()),
            name: name.to_owned(),
            kind: IdentityKind::Oidc(OidcRule { provider_id, claims, lifetime: MINUTE }),
            grants: vec![Grant::new(Role::Admin, Vec::new())],
            lifetime: None,
            credential: None,
        };
        settings::check_user(&self.state, &request, self.now)?;
        self.apply(lifecycle::create(&self.state, &request, None, self.now)?);
        Ok(())
    }

    /// Returns a login request with a new token from the first provider.
    fn request(&self, pairs: &[(&str, &str)]) -> LogInByProvider {
        let mut claims = Claims::default();
        for &(name, value) in pairs {
            claims.0.entry(name.to_owned()).or_default().push(value.to_owned());
        }
        let id = SpentTokenId::from_bits(self.entries.into());
        let valid_until = self.now.plus(MINUTE * 5);
        LogInByProvider {
            token: Box::new(VerifiedToken { provider_id: PROVIDER, id, valid_until, claims }),
            user: None,
            session: CredentialDigest::of_token(&self.entries.to_string()),
        }
    }

    fn log_in(&mut self, request: &LogInByProvider) -> Result<String, Failure> {
        let (actions, outcome) = login::log_in(&self.state, request, self.now)?;
        if !actions.is_empty() {
            self.apply(actions);
        }
        Ok(outcome.name)
    }
}

fn provider(id: ProviderId, name: &str, issuer: &str, system: CiSystem) -> AddProvider {
    let spec = ProviderSpec {
        name: name.to_owned(),
        issuer: issuer.to_owned(),
        authorities_der: Vec::new(),
        purpose: Purpose::Jobs(system),
    };
    AddProvider { id, spec: Box::new(spec), replace: true }
}

fn refusal(outcome: Result<String, Failure>) -> String {
    outcome.unwrap_err().error.message
}
