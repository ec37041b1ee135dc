//! The receivers of alerts, and silences.

use crate::caller::Permission::{Read, ReadSensitive, Write};
use crate::cluster::ask;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use shoal_http::Url;
use shoal_model::Timestamp;
use shoal_model::cluster::Redacted;
use shoal_model::control::request::{
    AddReceiver, AddSilence, ListReceivers, ListSilences, RemoveReceiver, RemoveSilence,
    TestReceiver,
};
use shoal_model::monitoring::alert::{Form, Receiver, ReceiverSpec, Silence, SilenceSpec};
use shoal_model::monitoring::condition::{ConditionKind, Severity};
use shoal_model::primitives::id::{ReceiverId, SilenceId};
use shoal_wire::v1::alert::{self as wire, ReceiverType};
use shoal_wire::v1::status;
use std::time::Duration;

const WAIT_SECONDS: u64 = 30;
const INTERVAL_SECONDS: u64 = 60;
const KEY_BYTES: usize = 32;
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";

pub(super) fn routes() -> Vec<Route> {
    vec![
        // The list needs `ReadSensitive`, because an alert receiver may be protected only by its
        // host name being secret.
        v1(&wire::RECEIVERS, ReadSensitive.admin(), receivers),
        v1(&wire::ADD_RECEIVER, Write.admin(), add_receiver),
        v1(&wire::REMOVE_RECEIVER, Write.admin(), remove_receiver),
        v1(&wire::TEST_RECEIVER, Write.admin(), test_receiver),
        v1(&wire::SILENCES, Read.admin(), silences),
        v1(&wire::ADD_SILENCE, Write.admin(), add_silence),
        v1(&wire::REMOVE_SILENCE, Write.admin(), remove_silence),
    ]
}

async fn receivers(api: Api, _: V1) -> ApiResult<Vec<wire::Receiver>> {
    let mut all = ask(&api, ListReceivers).await?;
    all.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    Ok(all.into_iter().map(receiver_out).collect())
}

async fn add_receiver(api: Api, call: V1<(), wire::NewReceiver>) -> ApiResult<wire::AddedReceiver> {
    let spec = Box::new(receiver_in(call.body, rand::random())?);
    let added = wire::AddedReceiver {
        name: spec.name.clone(),
        r#type: form_out(spec.form),
        key: format!("whsec_{}", STANDARD.encode(&spec.key.0)),
    };
    ask(&api, AddReceiver { id: ReceiverId::from_bits(rand::random()), spec }).await?;
    Ok(added)
}

async fn remove_receiver(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, RemoveReceiver(call.name)).await
}

async fn test_receiver(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, TestReceiver(call.name)).await
}

async fn silences(api: Api, _: V1) -> ApiResult<Vec<wire::Silence>> {
    let mut all = ask(&api, ListSilences).await?;
    all.sort_by_key(|it| it.until);
    Ok(all.into_iter().map(silence_out).collect())
}

async fn add_silence(api: Api, call: V1<(), wire::NewSilence>) -> ApiResult<wire::AddedSilence> {
    let wire::NewSilence { kind, subject, seconds, comment } = call.body;
    let spec = SilenceSpec { kind: kind.as_deref().map(kind_in).transpose()?, subject, comment };
    let id = SilenceId::from_bits(rand::random());
    ask(&api, AddSilence { id, spec, duration: Duration::from_secs(seconds) }).await?;
    Ok(wire::AddedSilence { id: id.to_string() })
}

async fn remove_silence(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, RemoveSilence(call.name)).await
}

fn receiver_in(new: wire::NewReceiver, key: [u8; KEY_BYTES]) -> ApiResult<ReceiverSpec> {
    let wire::NewReceiver {
        url,
        name,
        r#type,
        cluster,
        severity,
        wait_seconds,
        interval_seconds,
        quotes,
    } = new;
    let mut url = shoal_http::parse_url(&url)
        .map_err(|_| ApiError::field("URL", "expected a URL with https:// or http://"))?;
    let kind = r#type.unwrap_or_else(|| type_of(&url));
    if kind == ReceiverType::Alertmanager && url.path() == "/" {
        url.set_path(ALERTMANAGER_PATH);
    }
    let seconds = match (kind, interval_seconds) {
        (ReceiverType::Heartbeat, _)
            if wait_seconds.is_some() || severity.is_some() || cluster.is_some() || quotes =>
        {
            return Err(ApiError::bad_request(
                "a heartbeat receiver gets no alerts: leave out `--wait`, `--severity`, \
                 `--cluster` and `--quotes`",
            ));
        }
        (ReceiverType::Heartbeat, seconds) => seconds.unwrap_or(INTERVAL_SECONDS),
        (_, None) => wait_seconds.unwrap_or(WAIT_SECONDS),
        (_, Some(_)) => {
            let problem = "only a heartbeat receiver has an interval: add `--type heartbeat`";
            return Err(ApiError::field("IntervalSeconds", problem));
        }
    };
    Ok(ReceiverSpec {
        name: name.unwrap_or_else(|| kind.to_string()),
        url: Redacted(url.into()),
        key: Redacted(key.to_vec()),
        form: form_in(kind),
        cluster,
        severity: match severity {
            Some(status::Severity::Notice) => Severity::Notice,
            Some(status::Severity::Warning) | None => Severity::Warning,
            Some(status::Severity::Critical) => Severity::Critical,
        },
        period: Duration::from_secs(seconds),
        gets_quotes: quotes,
    })
}

/// Detects the receiver's type by recognizing the URLs of hosted services.
fn type_of(url: &Url) -> ReceiverType {
    match url.host_str().unwrap_or_default() {
        "hooks.slack.com" => ReceiverType::Slack,
        "discord.com" | "discordapp.com" => ReceiverType::Discord,
        "ntfy.sh" => ReceiverType::Ntfy,
        "hc-ping.com" => ReceiverType::Heartbeat,
        _ if url.path().ends_with(ALERTMANAGER_PATH) => ReceiverType::Alertmanager,
        _ => ReceiverType::Webhook,
    }
}

const fn form_in(kind: ReceiverType) -> Form {
    match kind {
        ReceiverType::Webhook => Form::Webhook,
        ReceiverType::Slack => Form::Slack,
        ReceiverType::Discord => Form::Discord,
        ReceiverType::Ntfy => Form::Ntfy,
        ReceiverType::Alertmanager => Form::Alertmanager,
        ReceiverType::Heartbeat => Form::Heartbeat,
    }
}

const fn form_out(form: Form) -> ReceiverType {
    match form {
        Form::Webhook => ReceiverType::Webhook,
        Form::Slack => ReceiverType::Slack,
        Form::Discord => ReceiverType::Discord,
        Form::Ntfy => ReceiverType::Ntfy,
        Form::Alertmanager => ReceiverType::Alertmanager,
        Form::Heartbeat => ReceiverType::Heartbeat,
    }
}

fn receiver_out(Receiver { spec, outbox, .. }: Receiver) -> wire::Receiver {
    let has_alerts = spec.form != Form::Heartbeat;
    let seconds = spec.period.as_secs();
    let severity = match spec.severity {
        Severity::Notice => status::Severity::Notice,
        Severity::Warning => status::Severity::Warning,
        Severity::Critical => status::Severity::Critical,
    };
    wire::Receiver {
        name: spec.name,
        r#type: form_out(spec.form),
        server: spec.url.0,
        cluster: spec.cluster,
        severity: has_alerts.then_some(severity),
        wait_seconds: has_alerts.then_some(seconds),
        interval_seconds: (!has_alerts).then_some(seconds),
        quotes: spec.gets_quotes,
        queued: outbox.queue.len() as u64,
        delivered_at: outbox.delivered_at.map(Timestamp::rfc3339),
        failing_since: outbox.trouble.as_ref().map(|trouble| trouble.since.rfc3339()),
        problem: outbox.trouble.map(|trouble| trouble.message),
    }
}

fn kind_in(word: &str) -> ApiResult<ConditionKind> {
    ConditionKind::ALL.iter().copied().find(|it| it.as_str() == word).ok_or_else(|| {
        let words: Vec<_> = ConditionKind::ALL.iter().map(|it| it.as_str()).collect();
        ApiError::field("Kind", format!("expected one of {}", words.join(", ")))
    })
}

fn silence_out(Silence { id, spec, until, author, .. }: Silence) -> wire::Silence {
    wire::Silence {
        id: id.to_string(),
        kind: spec.kind.map(|kind| kind.to_string()),
        subject: spec.subject,
        until: until.rfc3339(),
        comment: spec.comment,
        author: author.map(|author| author.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_follows_from_the_host_and_not_from_a_part_of_it() {
        for (url, form) in [
            ("https://hooks.slack.com/services/T/B/x", Form::Slack),
            ("https://discord.com/api/webhooks/1/x", Form::Discord),
            ("https://:token@ntfy.sh/topic", Form::Ntfy),
            ("https://hc-ping.com/x", Form::Heartbeat),
            ("http://10.0.0.1:9093/api/v2/alerts", Form::Alertmanager),
            ("https://ntfy.sh.example.com/ntfy.sh", Form::Webhook),
        ] {
            let new = wire::NewReceiver { url: url.to_owned(), ..Default::default() };
            assert_eq!(receiver_in(new, [0; KEY_BYTES]).unwrap().form, form, "{url}");
        }
    }
}
