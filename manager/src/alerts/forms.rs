//! Formats a message for each kind of receiver. Pure.
//!
//! Names, reasons, log excerpts, releases and commands are untrusted input. They never go into a
//! header, and a chat gets them only inside a single code block that they can't close.

use super::digest::{self, Background};
use http::header::{CONTENT_TYPE, HeaderName};
use serde::Serialize;
use shoal_model::Timestamp;
use shoal_model::monitoring::alert::{Alert, Form, Message, Transition};
use shoal_model::monitoring::condition::{ConditionKind, Severity};
use shoal_model::primitives::quote::Quote;
use shoal_rules::conditions::meaning;
use std::time::Duration;

/// The maximum number of kinds of conditions in each half of a title.
const TITLE_KINDS_MAX: usize = 3;
/// Alertmanager ends an alert that is not repeated within this time.
const ALERTMANAGER_LIFE: Duration = Duration::from_secs(3600);
/// How long Alertmanager shows a test alert. This is longer than its usual `group_wait`.
const ALERTMANAGER_TEST_LIFE: Duration = Duration::from_secs(120);
/// Discord's flag that suppresses link previews.
const DISCORD_SUPPRESS_EMBEDS: u32 = 1 << 2;
const TEST_TEXT: &str = "This is a test. Alerts of this cluster arrive here.";

/// The parts of a request that depend on the kind of receiver.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub(super) headers: Vec<(HeaderName, String)>,
    pub(super) body: Vec<u8>,
}

/// How a message identifies its cluster.
#[derive(Clone, Copy)]
pub(super) enum Sender<'a> {
    /// A valid name that the user has chosen.
    Named(&'a str),
    /// A prefix of the cluster's id. Programs use it to distinguish clusters, but titles, which are
    /// for people, omit it.
    Id(&'a str),
}

/// The request for `message`, which is sent `now`.
pub(super) fn content(
    form: Form,
    sender: Sender<'_>,
    message: &Message,
    background: Background<'_>,
    now: Timestamp,
) -> Content {
    let alerts = &message.alerts;
    let entries = digest::entries(alerts, background);
    let kinds: Vec<_> = if form == Form::Webhook {
        alerts.iter().map(|alert| (alert.condition.kind, ended_at(alert).is_some())).collect()
    } else {
        entries.iter().map(|entry| (entry.kind, entry.is_end)).collect()
    };
    let (cluster, title) = match sender {
        Sender::Named(name) => (name, title(name, gravest(alerts), &kinds)),
        Sender::Id(id) => (id, title("Shoal", gravest(alerts), &kinds)),
    };
    let text = |escape: fn(&str) -> String| {
        if alerts.is_empty() { format!("{TEST_TEXT}\n") } else { digest::text(&entries, escape) }
    };
    let chat = |escape: fn(&str) -> String| format!("{title}\n```\n{}```", text(escape));
    match form {
        Form::Webhook => json(&Webhook {
            r#type: if alerts.is_empty() { "test" } else { "alerts" },
            timestamp: message.at.rfc3339(),
            data: WebhookData { cluster, title: &title, alerts: alerts.iter().map(item).collect() },
        }),
        Form::Slack => json(&Slack { text: chat(for_slack), parse: "none", unfurl_links: false }),
        Form::Discord => json(&Discord {
            content: chat(for_code_block),
            allowed_mentions: AllowedMentions { parse: [] },
            flags: DISCORD_SUPPRESS_EMBEDS,
        }),
        Form::Ntfy => ntfy(title, text(str::to_owned), alerts),
        Form::Alertmanager => json(&alertmanager(cluster, alerts, now)),
        Form::Heartbeat => Content::default(),
    }
}

fn json(value: &impl Serialize) -> Content {
    let body = serde_json::to_vec(value).expect("structs of texts and numbers are always JSON");
    Content { headers: vec![(CONTENT_TYPE, "application/json".to_owned())], body }
}

const fn ended_at(alert: &Alert) -> Option<Timestamp> {
    if let Transition::Ended { at } = alert.transition { Some(at) } else { None }
}

/// Returns the `meaning` text of the alert's condition. It is empty if the condition has ended,
/// because the reason then describes the recovery.
const fn lasting_meaning(alert: &Alert) -> &'static str {
    if ended_at(alert).is_some() { "" } else { meaning(&alert.condition) }
}

/// Returns the highest severity among the conditions that are still active.
fn gravest(alerts: &[Alert]) -> Option<Severity> {
    alerts
        .iter()
        .filter(|alert| ended_at(alert).is_none())
        .map(|alert| alert.condition.severity)
        .max()
}

/// Returns the one-line title that a phone shows, with no untrusted text: `[shop] critical: node
/// down; resolved: crash loop`. Each kind in `all` is paired with whether it has ended.
fn title(cluster: &str, gravest: Option<Severity>, all: &[(ConditionKind, bool)]) -> String {
    let half = |word: &str, is_end: bool| {
        let mut kinds = Vec::new();
        for (kind, _) in all.iter().filter(|(_, has_ended)| *has_ended == is_end) {
            let kind = kind.as_str().replace('_', " ");
            if !kinds.contains(&kind) {
                kinds.push(kind);
            }
        }
        let more = if kinds.len() > TITLE_KINDS_MAX { " and more" } else { "" };
        kinds.truncate(TITLE_KINDS_MAX);
        (!kinds.is_empty()).then(|| format!("{word}: {}{more}", kinds.join(", ")))
    };
    let lasting = gravest.and_then(|severity| half(severity.as_str(), false));
    let halves: Vec<_> = lasting.into_iter().chain(half("resolved", true)).collect();
    format!("[{cluster}] {}", if halves.is_empty() { "test".to_owned() } else { halves.join("; ") })
}

fn for_code_block(text: &str) -> String {
    text.replace('`', "'")
}

/// Slack interprets `<!channel>` and `<URL|words>` even inside a code block.
fn for_slack(text: &str) -> String {
    for_code_block(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[derive(Serialize)]
struct Slack {
    text: String,
    parse: &'static str,
    unfurl_links: bool,
}

#[derive(Serialize)]
struct Discord {
    content: String,
    allowed_mentions: AllowedMentions,
    flags: u32,
}

#[derive(Serialize)]
struct AllowedMentions {
    parse: [&'static str; 0],
}

fn ntfy(title: String, text: String, alerts: &[Alert]) -> Content {
    let (priority, tag) = match gravest(alerts) {
        Some(Severity::Critical) => ("urgent", "rotating_light"),
        Some(Severity::Warning) => ("default", "warning"),
        Some(Severity::Notice) => ("low", "information_source"),
        None => ("default", "white_check_mark"),
    };
    let headers = vec![
        (CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (HeaderName::from_static("x-title"), title),
        (HeaderName::from_static("x-priority"), priority.to_owned()),
        (HeaderName::from_static("x-tags"), tag.to_owned()),
    ];
    Content { headers, body: text.into_bytes() }
}

/// The envelope that Standard Webhooks recommends.
#[derive(Serialize)]
struct Webhook<'a> {
    r#type: &'static str,
    timestamp: String,
    data: WebhookData<'a>,
}

#[derive(Serialize)]
struct WebhookData<'a> {
    cluster: &'a str,
    title: &'a str,
    alerts: Vec<WebhookAlert<'a>>,
}

#[derive(Serialize)]
struct WebhookAlert<'a> {
    change: &'static str,
    key: String,
    kind: &'static str,
    severity: &'static str,
    subject: WebhookSubject<'a>,
    since: String,
    until: Option<String>,
    reason: &'a str,
    quote: Quote,
    meaning: &'static str,
    command: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<&'a str>,
}

#[derive(Serialize)]
struct WebhookSubject<'a> {
    kind: &'static str,
    id: String,
    name: &'a str,
    stack: Option<&'a str>,
}

fn item(alert: &Alert) -> WebhookAlert<'_> {
    let condition = &alert.condition;
    WebhookAlert {
        change: match alert.transition {
            Transition::Began => "began",
            Transition::Worsened { .. } => "worsened",
            Transition::Ended { .. } => "ended",
        },
        key: condition.key(),
        kind: condition.kind.as_str(),
        severity: condition.severity.as_str(),
        subject: WebhookSubject {
            kind: condition.subject.kind(),
            id: condition.subject.to_string(),
            name: &condition.name,
            stack: condition.stack.as_deref(),
        },
        since: condition.since.rfc3339(),
        until: ended_at(alert).map(Timestamp::rfc3339),
        reason: condition.reason(),
        quote: condition.quote(),
        meaning: lasting_meaning(alert),
        command: &condition.command,
        release: condition.release.as_deref(),
    }
}

/// An alert of `POST /api/v2/alerts`. Its labels are its identity.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PostableAlert<'a> {
    labels: Labels<'a>,
    annotations: Annotations<'a>,
    starts_at: String,
    ends_at: String,
}

/// The labels of an alert for Alertmanager, which drops those that are empty.
#[derive(Default, Serialize)]
struct Labels<'a> {
    alertname: &'static str,
    cluster: &'a str,
    severity: &'static str,
    subject: &'static str,
    id: String,
    name: &'a str,
    stack: &'a str,
}

#[derive(Default, Serialize)]
struct Annotations<'a> {
    summary: &'a str,
    description: &'static str,
    /// The log excerpt. Alertmanager drops this field if it is empty.
    quote: Quote,
    command: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<&'a str>,
}

fn alertmanager<'a>(
    cluster: &'a str,
    alerts: &'a [Alert],
    now: Timestamp,
) -> Vec<PostableAlert<'a>> {
    let postable = |alert: &'a Alert, severity: Severity, end: Timestamp| {
        let it = &alert.condition;
        PostableAlert {
            labels: Labels {
                alertname: it.kind.as_str(),
                cluster,
                severity: severity.as_str(),
                subject: it.subject.kind(),
                id: it.subject.to_string(),
                name: &it.name,
                stack: it.stack.as_deref().unwrap_or_default(),
            },
            annotations: Annotations {
                summary: it.reason(),
                description: lasting_meaning(alert),
                quote: it.quote(),
                command: &it.command,
                release: it.release.as_deref(),
            },
            // Alertmanager refuses an alert that ends before it starts, which another leader's
            // clock could cause.
            starts_at: it.since.min(end).rfc3339(),
            ends_at: end.rfc3339(),
        }
    };
    let mut all = Vec::new();
    for alert in alerts {
        if let Transition::Worsened { from } = alert.transition {
            all.push(postable(alert, from, now));
        }
        let end = ended_at(alert).unwrap_or(now.plus(ALERTMANAGER_LIFE));
        all.push(postable(alert, alert.condition.severity, end));
    }
    if alerts.is_empty() {
        let severity = Severity::Warning.as_str();
        all.push(PostableAlert {
            labels: Labels { alertname: "test", cluster, severity, ..Labels::default() },
            annotations: Annotations { summary: TEST_TEXT, ..Annotations::default() },
            starts_at: now.rfc3339(),
            ends_at: now.plus(ALERTMANAGER_TEST_LIFE).rfc3339(),
        });
    }
    all
}
