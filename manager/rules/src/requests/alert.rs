//! Adding receivers of alerts, and silences.

use crate::Failure;
use shoal_model::control::request::AddReceiver;
use shoal_model::monitoring::alert::{Outbox, Receiver, Silence};
use shoal_model::rpc::ErrorCode;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{Meta, Timestamp};
use shoal_store::State;

const RECEIVERS_MAX: usize = 16;

const SILENCES_MAX: usize = 100;

/// Adds a receiver, unless an earlier attempt of the request has already added it.
pub fn add_receiver(state: &State, request: &AddReceiver) -> Result<Vec<StoreAction>, Failure> {
    let AddReceiver { id, ref spec } = *request;
    if state.receiver(id).is_some() {
        return Ok(Vec::new());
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
    let spec = (**spec).clone();
    let outbox = Outbox::default();
    let receiver = Object::Receiver(Box::new(Receiver { id, meta, spec, outbox }));
    Ok(vec![StoreAction::Create(receiver)])
}

/// Adds a silence, and removes those that have ended.
pub fn add_silence(
    state: &State,
    silence: &Silence,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    if state.silence(silence.id).is_some() {
        return Ok(Vec::new());
    }
    // Silences that have ended do no harm, so they need no timer and are removed here.
    let ended = state.silences().filter(|it| it.until <= now);
    let mut actions: Vec<_> = ended
        .map(|it| StoreAction::Remove { key: ObjectKey::Silence(it.id), version: None })
        .collect();
    if state.silences().count() - actions.len() >= SILENCES_MAX {
        return Err(full(SILENCES_MAX, "silences", "unsilence"));
    }
    actions.push(StoreAction::Create(Object::Silence(Box::new(silence.clone()))));
    Ok(actions)
}

fn full(bound: usize, objects: &str, verb: &str) -> Failure {
    Failure::precondition(format!(
        "a cluster has at most {bound} {objects}: remove one with `shoal alert {verb}`"
    ))
}
