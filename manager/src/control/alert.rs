//! The receivers of alerts, and silences. No answer holds a key, or more of a URL than its server.

use super::handler::{Call, Handler};
use crate::alerts::send;
use shoal_model::Meta;
use shoal_model::alert::{Message, Outbox, Receiver, Silence};
use shoal_model::command::{Object, ObjectKey, StoreAction};
use shoal_model::control::only_match;
use shoal_model::control::request::{
    AddReceiver, AddSilence, ListReceivers, ListSilences, RemoveReceiver, RemoveSilence,
    TestReceiver,
};
use shoal_model::id::MessageId;
use shoal_model::rpc::ErrorCode;
use shoal_rules::{Failure, validate};
use shoal_store::State;

const RECEIVERS_MAX: usize = 16;
const SILENCES_MAX: usize = 100;

impl Handler for ListReceivers {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Receiver>, Failure> {
        let mut all: Vec<_> =
            call.state.receivers().map(|receiver| Receiver::clone(receiver)).collect();
        for Receiver { spec, .. } in &mut all {
            let server = shoal_http::parse_url(&spec.url.0).map(|it| it.origin());
            spec.url.0 = server.map(|server| server.ascii_serialization()).unwrap_or_default();
            spec.key.0.clear();
        }
        Ok(all)
    }
}

impl Handler for AddReceiver {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, spec } = self;
        validate::receiver(&spec)?;
        let decide = |state: &State| {
            if state.receiver(id).is_some() {
                return Ok((Vec::new(), ()));
            }
            if state.receiver_by_name(&spec.name).is_some() {
                let message = format!(
                    "receiver `{}` exists already: choose another name with `--name`, or remove it",
                    spec.name
                );
                return Err(Failure::new(ErrorCode::AlreadyExists, message));
            }
            if state.receivers().count() >= RECEIVERS_MAX {
                return Err(full(RECEIVERS_MAX, "receivers", "rm"));
            }
            let meta = Meta::default();
            let spec = (*spec).clone();
            let outbox = Outbox::default();
            let receiver = Object::Receiver(Box::new(Receiver { id, meta, spec, outbox }));
            Ok((vec![StoreAction::Create(receiver)], ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveReceiver {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        match call.state.receiver_by_name(&self.0) {
            Some(found) => call.context.propose(vec![remove(ObjectKey::Receiver(found.id))]).await,
            None if call.repeated => Ok(()),
            None => Err(Failure::not_found("receiver", &self.0)),
        }
    }
}

impl Handler for TestReceiver {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(name) = self;
        let at = call.context.clock.now();
        let found = call.state.receiver_by_name(&name);
        let receiver = found.ok_or_else(|| Failure::not_found("receiver", &name))?;
        let id = MessageId::from_bits(call.context.ids.bits());
        let message = Message { id, at, alerts: Vec::new() };
        send(call.state, &receiver.spec, &message, at).await.map_err(|err| {
            Failure::precondition(format!(
                "receiver `{name}` did not take the test: {err}; check its URL, and that the leader can reach it"
            ))
        })
    }
}

impl Handler for ListSilences {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Silence>, Failure> {
        let now = call.context.clock.now();
        Ok(call.state.silences().filter(|it| now < it.until).map(|it| Silence::clone(it)).collect())
    }
}

impl Handler for AddSilence {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self { id, spec, duration } = self;
        let now = call.context.clock.now();
        validate::silence(&spec, duration)?;
        let author = call.context.author.as_deref().cloned();
        let silence =
            Silence { id, meta: Meta::default(), spec, until: now.plus(duration), author };
        let decide = |state: &State| {
            if state.silence(id).is_some() {
                return Ok((Vec::new(), ()));
            }
            // Those that have ended do no harm, so they need no timer and go here.
            let ended = state.silences().filter(|it| it.until <= now);
            let mut actions: Vec<_> = ended.map(|it| remove(ObjectKey::Silence(it.id))).collect();
            if state.silences().count() - actions.len() >= SILENCES_MAX {
                return Err(full(SILENCES_MAX, "silences", "unsilence"));
            }
            actions.push(StoreAction::Create(Object::Silence(Box::new(silence.clone()))));
            Ok((actions, ()))
        };
        call.context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveSilence {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let ids = call.state.silences().map(|it| it.id);
        let named = ids.filter(|id| !self.0.is_empty() && id.to_string().starts_with(&self.0));
        match only_match("silence", &self.0, named) {
            Ok(id) => call.context.propose(vec![remove(ObjectKey::Silence(id))]).await,
            Err(err) if call.repeated && err.code == ErrorCode::NotFound => Ok(()),
            Err(err) => Err(err.into()),
        }
    }
}

const fn remove(key: ObjectKey) -> StoreAction {
    StoreAction::Remove { key, version: None }
}

fn full(bound: usize, objects: &str, verb: &str) -> Failure {
    Failure::precondition(format!(
        "a cluster has at most {bound} {objects}: remove one with `shoal alert {verb}`"
    ))
}
