//! What the people of the shop do in the course of the year.

use super::day::STRETCH_MIN;
use super::evening::{DAY, NODES, OWNER, TOKEN_DAYS, token_name};
use super::shop::{Release, SHOP, unique};
use crate::api::Api;
use crate::world::World;
use shoal_model::access::{
    CredentialDigest, CredentialKind, Grant, IdentityKind, NewCredential, Role,
};
use shoal_model::cluster::Redacted;
use shoal_model::control::Request;
use shoal_model::control::request::{
    AddSilence, CreateIdentity, CreateJoinToken, DeployStack, InviteAgain, RedeemInvitation,
    UpdateCluster,
};
use shoal_model::monitoring::alert::SilenceSpec;
use shoal_model::primitives::id::SilenceId;
use shoal_model::stack::{DeployOptions, Item};
use shoal_model::{Cluster, DeploymentId, IdentityId, NodeRole, NodeState};
use shoal_store::State;
use std::time::Duration;

const PREVIEW_LIFETIME_MS: u64 = 3 * 24 * 3_600 * 1_000;

pub(super) struct Team {
    api: Api,
    day: u64,
}

impl Team {
    pub(super) fn new(world: World) -> Self {
        Self { api: Api::new(world), day: 0 }
    }

    pub(super) async fn work(&mut self, day: u64) {
        if day == 0 {
            self.begin().await;
        }
        self.release(day).await;
        self.leave_things_to_expire().await;
        if day.is_multiple_of(7) {
            let stack = &format!("preview{day:03}");
            self.deploy(stack, Release { stack, day }.preview(), Some(PREVIEW_LIFETIME_MS)).await;
            self.create_token().await;
        }
        if day % 90 == 5 {
            self.rotate_keys().await;
        }
        // Rotate the root CA rarely, so that every node must renew its certificate automatically
        // several times in between.
        if day % 300 == 10 {
            self.update_cluster(|request| request.spec.force_rotate += 1).await;
        }
        if day % 30 == 6 {
            self.restart(day / 30 % NODES + 1).await;
        }
    }

    /// Deploys that day's version of the shop, and waits for the end.
    pub(super) async fn release(&mut self, day: u64) {
        self.day = day;
        self.deploy(SHOP, Release { stack: SHOP, day }.shop(), None).await;
    }

    async fn begin(&mut self) {
        let ready = |state: &State| {
            state.nodes().filter(|node| node.status.state == NodeState::Ready).count() as u64
        };
        self.api.wait_for(|state| (ready(state) == NODES).then_some(())).await;
        let first = self.invitation();
        let invitation = first.digest;
        self.create_identity(OWNER.to_owned(), IdentityKind::Person, None, first).await;
        let certificate = CredentialDigest::of_token("the owner's certificate");
        self.must(RedeemInvitation { invitation, certificate, device: "laptop".to_owned() }).await;
    }

    async fn deploy(&mut self, stack: &str, items: Vec<Item>, expires_after_ms: Option<u64>) {
        let id = DeploymentId::from_bits(unique(self.day, stack));
        let newest = |state: &State| state.stack_by_name(stack).map(|stack| stack.current.clone());
        let before = self.api.wait_for(|state| Some(newest(state))).await;
        self.must(DeployStack {
            name: stack.to_owned(),
            id,
            follows: before.map(|version| version.deployment_id),
            staged: 0,
            items,
            // There is no repository in which to look for earlier backups, so
            // `ignore_existing_data` is set.
            options: DeployOptions {
                prune: true,
                ignore_existing_data: true,
                expires_after_ms,
                ..DeployOptions::default()
            },
            restores: None,
            plan: false,
            release: Default::default(),
            build_log: Some(Redacted("the log of a build".to_owned())),
            dialect: Default::default(),
            from_backups: None,
            lists: Default::default(),
            guessed_paths: Vec::new(),
            variables: None,
            spared: Vec::new(),
            accepted_losses: None,
            volume_sharers: Vec::new(),
        })
        .await;
        let ended = |state: &State| {
            newest(state)
                .filter(|version| version.deployment_id == id && !version.state.is_running())
        };
        self.api.wait_for(ended).await;
    }

    /// Creates things that expire, such as guests and invitations, which nobody then uses or
    /// removes.
    async fn leave_things_to_expire(&mut self) {
        let day = self.day;
        let guest = format!("guest{day:03}");
        let invitation =
            NewCredential { digest: CredentialDigest::of_invitation(&guest), ..self.invitation() };
        self.create_identity(guest, IdentityKind::Person, Some(DAY * 2), invitation).await;
        if day % 7 == 1 {
            let invitation = self.invitation();
            self.must(InviteAgain { name: OWNER.to_owned(), invitation }).await;
        }
        let secret = Redacted(format!("{day:025}"));
        self.must(CreateJoinToken { role: NodeRole::Worker, secret }).await;
        let spec =
            SilenceSpec { kind: None, subject: Some("lab*".to_owned()), comment: String::new() };
        let id = SilenceId::from_bits(unique(day, "silence"));
        self.must(AddSilence { id, spec, duration: DAY / 12 }).await;
    }

    fn invitation(&self) -> NewCredential {
        let digest = CredentialDigest::of_invitation(&self.day.to_string());
        NewCredential { kind: CredentialKind::Invitation, digest, lifetime: None, subject: None }
    }

    async fn create_token(&mut self) {
        let name = token_name(self.day);
        let digest = CredentialDigest::of_token(&name);
        let token =
            NewCredential { kind: CredentialKind::Token, digest, lifetime: None, subject: None };
        self.create_identity(name, IdentityKind::Token, Some(DAY * TOKEN_DAYS), token).await;
    }

    async fn create_identity(
        &mut self,
        name: String,
        kind: IdentityKind,
        lifetime: Option<Duration>,
        credential: NewCredential,
    ) {
        let id = IdentityId::from_bits(unique(self.day, &name));
        let grants = vec![Grant::new(Role::Admin, Vec::new())];
        self.must(CreateIdentity {
            id,
            name,
            kind,
            grants,
            lifetime,
            credential: Some(credential),
        })
        .await;
    }

    /// The first time, this also turns autolock on.
    async fn rotate_keys(&mut self) {
        self.update_cluster(|request| {
            request.spec.autolock = true;
            request.rotate_unlock_key = true;
            request.rotate_worker_token = true;
            request.rotate_manager_token = true;
        })
        .await;
        let key = self.api.wait_for(|state| state.cluster()?.next_unlock_key.clone()).await;
        self.update_cluster(|request| request.received_unlock_key = Some(key.clone())).await;
        self.api.world.with_plan(|plan| plan.unlock_key = Some(key));
    }

    async fn update_cluster(&mut self, change: impl FnOnce(&mut UpdateCluster)) {
        let cluster = self.api.wait_for(|state| Some(Cluster::clone(state.cluster()?))).await;
        let mut request = UpdateCluster::of(&cluster);
        change(&mut request);
        self.must(request).await;
    }

    /// Restarts a daemon, as an upgrade does. It must start with only the certificate and the keys
    /// on its disk.
    async fn restart(&self, number: u64) {
        // The leader must have noticed the new date. Otherwise the restart would hide a whole day
        // from its schedules.
        tokio::time::sleep(STRETCH_MIN).await;
        let world = &self.api.world;
        world.machine(number).restart.notify_waiters();
        self.api.pause().await;
        self.api.wait_for(|_| world.agent(number)?.lease()).await;
    }

    /// Sends a request that must succeed, because this run has no faults.
    async fn must<R: Request + Clone>(&mut self, request: R) {
        if let Err(err) = self.api.decide(request).await {
            let (day, name) = (self.day, std::any::type_name::<R>());
            self.api.world.trace().violation(format!("on day {day}, {name} was refused: {err}"));
        }
    }
}
