//! Tests identities and credentials against a standalone store.

use super::credentials::{self, DAY};
use super::grants::{changed, keeps_roles};
use super::lifecycle::{self, KEPT_EXPIRED};
use shoal_model::access::{
    Access, CredentialDigest, CredentialKind, Grant, GrantChange, IdentityKind, LoginRefusal,
    NewCredential, Role,
};
use shoal_model::cluster::level;
use shoal_model::control::request::CreateIdentity;
use shoal_model::store::command::{Command, Outcome, StoreAction};
use shoal_model::{IdentityId, Timestamp};
use shoal_store::State;
use std::time::Duration;

struct World {
    state: State,
    now: Timestamp,
    index: u64,
}

fn grant(role: Role, stacks: &[&str]) -> Grant {
    Grant::new(role, stacks.iter().map(|stack| stack.parse().unwrap()).collect())
}

fn first(kind: CredentialKind, digest: CredentialDigest) -> NewCredential {
    NewCredential { kind, digest, lifetime: None, subject: None }
}

fn invitation(text: &str) -> CredentialDigest {
    CredentialDigest::of_invitation(text)
}

fn certificate(text: &str) -> CredentialDigest {
    CredentialDigest::of_certificate(text.as_bytes())
}

impl World {
    /// Creates a store that contains the person `anna` and her invitation `first`.
    fn new() -> Self {
        let now = Timestamp::from_seconds(1_800_000_000);
        let mut world = Self { state: State::new(), now, index: 0 };
        assert!(world.applies(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]));
        let invited = first(CredentialKind::Invitation, invitation("first"));
        world.create("anna", IdentityKind::Person, invited, None);
        world
    }

    fn applies(&mut self, actions: Vec<StoreAction>) -> bool {
        self.index += 1;
        let command = Command { time: self.now, author: None, actions };
        matches!(self.state.apply(self.index, &command).0, Outcome::Applied { .. })
    }

    fn create(
        &mut self,
        name: &str,
        kind: IdentityKind,
        credential: NewCredential,
        lifetime: Option<Duration>,
    ) {
        let request = CreateIdentity {
            id: IdentityId::from_bits(self.index.into()),
            name: name.to_owned(),
            kind,
            grants: vec![grant(Role::Viewer, &["shop"])],
            lifetime,
            credential: Some(credential),
        };
        let actions = lifecycle::create(&self.state, &request, None, self.now).unwrap();
        assert!(self.applies(actions));
        assert_eq!(lifecycle::create(&self.state, &request, None, self.now), Ok(Vec::new()));
    }

    fn token(&mut self, text: &str, lifetime: Duration) -> CredentialDigest {
        let digest = CredentialDigest::of_token(text);
        self.create(
            "ci",
            IdentityKind::Token,
            first(CredentialKind::Token, digest),
            Some(lifetime),
        );
        digest
    }

    fn trade(&self, handed_in: &str, wanted: &str) -> Option<Vec<StoreAction>> {
        let (handed_in, wanted) = (invitation(handed_in), certificate(wanted));
        Some(credentials::redeem_invitation(&self.state, &handed_in, wanted, "", self.now).ok()?.0)
    }

    fn log_in(&mut self) -> CredentialDigest {
        let actions = self.trade("first", "laptop").unwrap();
        assert!(self.applies(actions));
        certificate("laptop")
    }

    fn session(&mut self, parent: CredentialDigest, text: &str) -> CredentialDigest {
        let (link, session) = (CredentialDigest::of_link(text), CredentialDigest::of_token(text));
        let actions = credentials::create_link(&self.state, parent.id(), link, self.now).unwrap();
        assert!(self.applies(actions));
        let (actions, _) = credentials::redeem_link(&self.state, &link, session, self.now).unwrap();
        assert!(self.applies(actions));
        session
    }

    fn refusal(&self, digest: CredentialDigest) -> Option<LoginRefusal> {
        self.state.authenticate(&digest, self.now).err()
    }

    fn clean_up(&mut self) {
        let actions = lifecycle::clean_up(&self.state, self.now).actions;
        assert!(self.applies(actions));
    }
}

#[test]
fn of_two_trades_that_were_decided_together_the_store_takes_one() {
    let mut world = World::new();
    let [mine, theirs] = ["mine", "theirs"].map(|wanted| world.trade("first", wanted).unwrap());
    assert!(world.applies(mine));
    assert!(!world.applies(theirs));
    assert_eq!(world.refusal(certificate("mine")), None);
    assert_eq!(world.refusal(certificate("theirs")), Some(LoginRefusal::Unknown));
    assert_eq!(world.trade("first", "theirs"), None);
    assert_eq!(world.trade("first", "mine"), Some(Vec::new()));
}

#[test]
fn invitation_is_no_login_and_ends_with_its_time_or_its_successor() {
    let mut world = World::new();
    assert_eq!(world.refusal(invitation("first")), Some(LoginRefusal::Unknown));
    let second = first(CredentialKind::Invitation, invitation("second"));
    let actions = lifecycle::invite_again(&world.state, "anna", &second, None, world.now).unwrap();
    assert!(world.applies(actions));
    assert_eq!(world.trade("first", "laptop"), None);
    assert!(world.trade("second", "laptop").is_some());
    world.now = world.now.plus(DAY);
    assert_eq!(world.trade("second", "laptop"), None);
}

#[test]
fn removing_an_identity_takes_its_credentials_in_the_same_entry() {
    let mut world = World::new();
    let laptop = world.log_in();
    world.session(laptop, "browser");
    let late = credentials::create_link(&world.state, laptop.id(), invitation("x"), world.now);
    let id = world.state.identity_by_name("anna").unwrap().id;
    assert!(world.applies(vec![lifecycle::removal(id)]));
    assert!(!world.applies(late.unwrap()));
    assert_eq!(world.state.credentials().count(), 0);
}

#[test]
fn session_neither_outlasts_its_parent_nor_makes_another() {
    let mut world = World::new();
    let token = world.token("token", Duration::from_secs(600));
    let session = world.session(token, "browser");
    let link = CredentialDigest::of_link("more");
    assert!(credentials::create_link(&world.state, session.id(), link, world.now).is_err());
    let end = world.state.credential(session.id()).unwrap().expires_at;
    assert_eq!(end, Some(world.now.plus(Duration::from_secs(600))));
    assert!(world.applies(vec![credentials::removal(token.id())]));
    assert_eq!(world.refusal(session), Some(LoginRefusal::Unknown));
}

#[test]
fn sessions_of_one_login_are_bounded() {
    let mut world = World::new();
    let laptop = world.log_in();
    let sessions: Vec<_> =
        (0..30).map(|number| world.session(laptop, &number.to_string())).collect();
    assert_eq!(world.state.credentials().count(), 11);
    assert_eq!(world.refusal(sessions[29]), None);
}

#[test]
fn expired_token_is_listed_for_a_while_and_a_certificate_stays() {
    let mut world = World::new();
    let laptop = world.log_in();
    world.session(laptop, "browser");
    let token = world.token("token", DAY);
    world.now = world.now.plus(DAY);
    world.clean_up();
    assert_eq!(world.refusal(token), Some(LoginRefusal::Expired));
    world.now = world.now.plus(KEPT_EXPIRED);
    world.clean_up();
    assert_eq!(world.state.identities().count(), 1);
    assert_eq!(world.state.credentials().count(), 1);
    assert_eq!(world.refusal(laptop), None);
}

#[test]
fn revoking_takes_only_what_is_named() {
    let shop = grant(Role::Deployer, &["shop", "blog"]);
    let with_port = Grant { ports: vec!["8080".parse().unwrap()], ..shop.clone() };
    let viewer = grant(Role::Viewer, &["*"]);
    let before = [shop, viewer.clone()];
    let granted = changed(&before, &GrantChange::Add(with_port.clone())).unwrap();
    assert_eq!(granted, [with_port.clone(), viewer.clone()]);
    let without = |role, stacks, ports| {
        let change = GrantChange::Remove { role, stacks, hosts: Vec::new(), ports };
        changed(&granted, &change).unwrap()
    };
    assert_eq!(without(None, Vec::new(), with_port.ports), before);
    assert_eq!(without(Some(Role::Deployer), Vec::new(), Vec::new()), [viewer]);
    let rest = without(None, vec!["shop".parse().unwrap()], Vec::new());
    assert!(!rest[0].covers("shop") && rest[0].covers("blog") && rest.len() == 2);
}

#[test]
fn streams_outlast_a_new_grant_but_not_a_lost_one() {
    let access = |grants: &[Grant]| Access::new("anna", grants);
    let [viewer, deployer] = [Role::Viewer, Role::Deployer].map(|role| grant(role, &["shop"]));
    let both = access(&[viewer.clone(), deployer]);
    assert!(keeps_roles(&access(std::slice::from_ref(&viewer)), &both));
    assert!(!keeps_roles(&both, &access(&[viewer])));
    assert!(!keeps_roles(&Access::root(), &both));
}

#[test]
fn trade_can_be_repeated_only_for_a_short_time() {
    let mut world = World::new();
    let laptop = world.log_in();
    assert_eq!(world.trade("first", "laptop"), Some(Vec::new()));
    world.now = world.now.plus(credentials::REPEAT_MAX);
    assert_eq!(world.trade("first", "laptop"), None);
    assert_eq!(world.refusal(laptop), None);
}

/// Sets up a token `ci` that is an admin and expires in an hour. Its browser session has created
/// the invitation `second` for `anna`.
fn invited_by_admin() -> (World, CredentialDigest) {
    let mut world = World::new();
    let token = world.token("token", DAY / 24);
    change_admin(&mut world, &GrantChange::Add(grant(Role::Admin, &[])));
    let session = world.session(token, "browser");
    let actions = invite(&world, session, "second");
    assert!(world.applies(actions));
    assert_eq!(world.trade("first", "laptop"), None);
    assert!(world.trade("second", "laptop").is_some());
    (world, token)
}

fn invite(world: &World, maker: CredentialDigest, text: &str) -> Vec<StoreAction> {
    let new = first(CredentialKind::Invitation, invitation(text));
    lifecycle::invite_again(&world.state, "anna", &new, Some(maker.id()), world.now).unwrap()
}

fn change_admin(world: &mut World, change: &GrantChange) {
    let write = lifecycle::change_grants(world.state.identity_by_name("ci").unwrap(), change);
    assert!(world.applies(Vec::from_iter(write.unwrap())));
}

fn remove_admin(world: &mut World) {
    let id = world.state.identity_by_name("ci").unwrap().id;
    assert!(world.applies(vec![lifecycle::removal(id)]));
}

#[test]
fn invitation_ends_with_its_maker_or_its_makers_login() {
    let (mut world, _) = invited_by_admin();
    remove_admin(&mut world);
    assert_eq!(world.state.credentials().count(), 0);

    let (mut world, token) = invited_by_admin();
    assert!(world.applies(vec![credentials::removal(token.id())]));
    assert_eq!(world.state.credentials().count(), 0);

    let (mut world, _) = invited_by_admin();
    world.now = world.now.plus(DAY / 24);
    assert_eq!(world.trade("second", "laptop"), None);
}

#[test]
fn invitation_ends_with_its_makers_role() {
    let (mut world, token) = invited_by_admin();
    let (stacks, hosts, ports) = (Vec::new(), Vec::new(), Vec::new());
    change_admin(
        &mut world,
        &GrantChange::Remove { role: Some(Role::Admin), stacks, hosts, ports },
    );
    assert_eq!(world.trade("second", "laptop"), None);
    assert_eq!(world.refusal(token), None);
    let late = invite(&world, token, "third");
    assert!(!world.applies(late));
}

#[test]
fn login_outlasts_the_admin_who_has_invited() {
    let (mut world, _) = invited_by_admin();
    let actions = world.trade("second", "laptop").unwrap();
    assert!(world.applies(actions));
    remove_admin(&mut world);
    assert_eq!(world.refusal(certificate("laptop")), None);
}

#[test]
fn invitation_and_its_expired_maker_are_forgotten_in_one_pass() {
    let (mut world, token) = invited_by_admin();
    let actions = invite(&world, token, "third");
    assert!(world.applies(actions));
    world.now = world.now.plus(KEPT_EXPIRED + DAY);
    let actions = lifecycle::clean_up(&world.state, world.now).actions;
    assert_eq!(actions.len(), 1);
    assert!(world.applies(actions));
    assert_eq!(world.state.credentials().count(), 0);
}
