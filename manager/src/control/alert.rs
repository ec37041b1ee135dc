//! Alert receivers and silences. No response contains a key, or any part of a URL other than its
//! server.

use super::handler::{Call, Handler};
use crate::alerts::send;
use shoal_model::Meta;
use shoal_model::control::only_match;
use shoal_model::control::request::{
    AddReceiver, AddSilence, ListReceivers, ListSilences, RemoveReceiver, RemoveSilence,
    TestReceiver,
};
use shoal_model::monitoring::alert::{Message, Receiver, Silence};
use shoal_model::primitives::id::MessageId;
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{ObjectKey, StoreAction};
use shoal_rules::requests::alert::{add_receiver, add_silence};
use shoal_rules::{Failure, validate};
use shoal_store::State;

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
        validate::receiver(&self.spec)?;
        let decide = |state: &State| Ok((add_receiver(state, &self)?, ()));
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
                "receiver `{name}` did not accept the test alert: {err}; check its URL, and that the leader can reach it"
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
        let decide = |state: &State| Ok((add_silence(state, &silence, now)?, ()));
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
