//! Tests which alerts a receiver gets and when, in each message format.

use super::digest::Background;
use super::forms::{self, Content, Sender};
use super::outbox::{
    ANNOUNCED_CRITICAL_RESERVE, ANNOUNCED_MAX, Inputs, QUEUED_MESSAGES_MAX, compose, settle,
};
use super::send::{SendError, send, signature};
use super::sightings::{Sightings, key};
use crate::testing::CountingIds;
use base64::Engine as _;
use http::StatusCode;
use serde_json::Value;
use shoal_model::cluster::Redacted;
use shoal_model::monitoring::alert::{
    Alert, Form, Message, Outbox, ReceiverSpec, Silence, SilenceSpec, Transition,
};
use shoal_model::monitoring::condition::{Cause, Condition, ConditionKind, Severity, Subject};
use shoal_model::primitives::id::{MessageId, SilenceId};
use shoal_model::{Meta, NodeId, ServiceId, Timestamp};
use shoal_store::State;
use std::time::Duration;

#[test]
fn a_change_is_sent_once_it_has_lasted() {
    check("0:a 29:", "");
    check("0:a 100:", "30:+a 130:-a");
    check("0:a 100: 120:a 200:", "30:+a 230:-a");
}

#[test]
fn the_wait_counts_from_the_start_of_a_condition_and_not_from_the_end_of_its_grace() {
    let mut run = Run::default();
    run.pass(&[], Timestamp(0));
    let mut late = [condition("a", 1)];
    late[0].since = Timestamp::from_seconds(100);
    late[0].meta.created_at = Timestamp::from_seconds(115);
    run.pass(&late, Timestamp::from_seconds(115));
    run.pass(&late, Timestamp::from_seconds(129));
    assert!(run.outbox.queue.is_empty());
    run.pass(&late, Timestamp::from_seconds(130));
    assert_eq!(run.outbox.queue.len(), 1);
}

#[test]
fn changes_that_are_close_share_a_message_and_messages_keep_their_distance() {
    check("0:a 10:aB 100:", "30:+B+a 130:-B-a");
    check("0:a 20:ab 21:abc", "30:+a 60:+b+c");
}

#[test]
fn a_condition_that_flaps_ends_only_when_it_has_calmed_down() {
    check(
        "0:a 100: 200:a 300: 400:a 500: 600:a 700: 800:a 900:",
        "30:+a 130:-a 230:+a 330:-a 430:+a 1500:-a",
    );
}

#[test]
fn only_a_lasting_rise_of_the_severity_is_sent() {
    check("0:a 100:A 110:a 200:A 300:a 400:A 500:", "30:+a 230:^A 530:-A");
    check("0:a 10:A 20:a 25:A", "30:+A");
}

#[test]
fn a_receiver_gets_only_its_severities_but_each_end() {
    let mut run = Run::default();
    run.spec.severity = Severity::Critical;
    assert_eq!(run.play("0:ab 100:Ab 200:ab 300:"), "130:+A 330:-A");
}

#[test]
fn a_silence_delays_a_beginning_and_never_an_end() {
    let mut run = Run::default();
    let spec = SilenceSpec { subject: Some("b*".to_owned()), ..SilenceSpec::default() };
    let id = SilenceId::from_bits(1);
    let until = Timestamp::from_seconds(40);
    run.silences.push(Silence { id, meta: Meta::default(), spec, until, author: None });
    assert_eq!(run.play("0:ab"), "30:+a 60:+b");
    run.silences[0].until = Timestamp::from_seconds(100_000);
    assert_eq!(run.play("10000:a 10100:ab 10200:a"), "10030:-b");
}

#[test]
fn a_silence_covers_by_kind_name_and_stack() {
    let mut condition = condition("shop_web", 1);
    condition.stack = Some("shop".to_owned());
    for (kind, subject, is_covered) in [
        (None, None, true),
        (Some(ConditionKind::CrashLoop), Some("shop"), true),
        (Some(ConditionKind::NodeDown), Some("shop"), false),
        (None, Some("shop_web"), true),
        (None, Some("shop_w"), false),
        (None, Some("shop_w*"), true),
    ] {
        let spec =
            SilenceSpec { kind, subject: subject.map(str::to_owned), comment: String::new() };
        assert_eq!(spec.covers(&condition), is_covered, "{spec:?}");
    }
}

#[test]
fn a_new_leader_repeats_nothing_and_counts_the_time_under_the_old_one() {
    let mut run = Run::default();
    assert_eq!(run.play("0:ab"), "30:+a+b");
    run.sightings = Sightings::default();
    assert_eq!(run.play("10000:ac"), "10000:+c 10030:-b");
}

#[test]
fn a_receiver_that_is_down_gets_a_bounded_past_and_then_the_present() {
    let mut run = Run { is_down: true, ..Run::default() };
    run.spec.period = Duration::ZERO;
    let script: String = (0..50).map(|at| format!("{}:a {}: ", 2 * at, 2 * at + 1)).collect();
    run.play(&(script + "100:b"));
    assert_eq!(run.outbox.queue.len(), QUEUED_MESSAGES_MAX);
    run.is_down = false;
    let sent = run.play("200:b");
    assert!(sent.starts_with("200:+a 200:-a ") && sent.ends_with(" 200:-a 200:+b"), "{sent}");
}

#[test]
fn a_flood_of_warnings_leaves_capacity_for_what_is_critical() {
    let mut run = Run::default();
    run.spec.period = Duration::ZERO;
    let mut flood: Vec<_> = (0..1_000).map(|id| condition("w", id)).collect();
    run.pass(&flood, Timestamp(0));
    assert_eq!(run.outbox.announced.len(), ANNOUNCED_MAX - ANNOUNCED_CRITICAL_RESERVE);
    assert_eq!(run.pass(&flood, Timestamp(0)), None);
    flood.push(condition("C", 1_000));
    run.pass(&flood, Timestamp(0));
    assert_eq!(run.outbox.announced.last().unwrap().name, "C");
}

#[test]
fn only_an_old_message_that_is_called_invalid_gives_way_and_is_told_again() {
    for (status, seconds, next) in [
        (400, 700, "1000:+b 1000:+a"),
        (400, 500, "1000:+a 1000:+b"),
        (503, 700, "1000:+a 1000:+b"),
    ] {
        let mut run = Run { is_down: true, ..Run::default() };
        run.play("0:a 100:ab");
        let status = StatusCode::from_u16(status).unwrap();
        let sent = Some(run.outbox.queue[0].id);
        let now = Timestamp::from_seconds(seconds);
        settle(&mut run.outbox, sent, &Err(SendError::Status { status, retry_after: None }), now);
        assert!(run.outbox.trouble.is_some());
        run.is_down = false;
        assert_eq!(run.play("1000:ab"), next);
        assert_eq!(run.outbox.trouble, None);
    }
}

#[test]
fn the_signature_is_that_of_the_example_of_standard_webhooks() {
    let key = base64::engine::general_purpose::STANDARD.decode("MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw");
    let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
    let body = br#"{"test": 2432232314}"#;
    let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
    assert_eq!(signature(&key.unwrap(), id, "1614265330", body), expected);
}

#[test]
fn only_a_receiver_that_has_asked_for_quotes_gets_them() {
    for gets_quotes in [false, true] {
        let mut run = Run { is_down: true, ..Run::default() };
        run.spec.period = Duration::ZERO;
        run.spec.gets_quotes = gets_quotes;
        run.pass(&[condition("a", 1).quoting("hunter2")], Timestamp(0));
        run.pass(&[], Timestamp::from_seconds(1));
        assert_eq!(run.outbox.queue.len(), 2);
        for message in &run.outbox.queue {
            for form in [Form::Webhook, Form::Slack, Form::Discord, Form::Ntfy, Form::Alertmanager]
            {
                let sent = String::from_utf8(
                    content(form, Sender::Named("shop"), message, Timestamp(0)).body,
                )
                .unwrap();
                let has_quote = gets_quotes && message.alerts[0].transition == Transition::Began;
                assert_eq!(sent.contains("hunter2"), has_quote, "{sent}");
            }
        }
    }
}

#[test]
fn a_beginning_has_its_meaning_and_next_step_and_an_end_gives_no_order() {
    let mut run = Run { is_down: true, ..Run::default() };
    run.play("0:A 100:");
    let text = |number: usize| {
        let sent =
            content(Form::Ntfy, Sender::Named("shop"), &run.outbox.queue[number], Timestamp(0));
        String::from_utf8(sent.body).unwrap()
    };
    let (began, ended) = (text(0), text(1));
    assert!(began.contains(": why\n    No replica stays up, so users"), "{began}");
    assert!(began.ends_with("\n    Next step: how\n"), "{began}");
    assert_eq!(ended, "RESOLVED after about a minute: service `A` was removed\n");
    let end = &body(Form::Webhook, &run.outbox.queue[1].alerts)["data"]["alerts"][0];
    assert_eq!([&end["meaning"], &end["command"]], ["", ""]);
}

#[test]
fn a_chat_gets_a_cause_once_and_its_effects_push_out_no_other_problem() {
    let mut all = Vec::from_iter((0..200).map(|id| condition("A", id)));
    (all[7].kind, all[7].subject) = (ConditionKind::NodeDown, Subject::Node(NodeId::MIN));
    all.iter_mut().for_each(|it| it.cause = Some(Cause::NodeDown(NodeId::MIN)));
    all.push(condition("b", 200).quoting("independent"));
    let began = |condition| Alert { condition, transition: Transition::Began };
    let alerts = Vec::from_iter(all.into_iter().map(began));
    let chat = body(Form::Discord, &alerts);
    let text = chat["content"].as_str().unwrap();
    assert!(text.starts_with("[shop] critical: node down, crash loop\n"), "{text}");
    assert_eq!(text.matches("Next step").count(), 2, "{text}");
    assert!(text.contains("- and ") && text.contains("independent") && text.len() < 2_000);
    assert_eq!(body(Form::Webhook, &alerts)["data"]["alerts"].as_array().unwrap().len(), 201);
}

#[test]
fn hostile_text_stays_in_one_block_of_bounded_size_and_mentions_nobody() {
    let attack = "``` <!channel> <http://x|y> @everyone\r\nX-Evil: 1 ";
    for text in [attack.to_owned(), attack.repeat(99), "&".repeat(999), "\u{10000}".repeat(999)] {
        let mut hostile = condition(&text, 1).quoting(&text);
        hostile.command.clone_from(&text);
        let alerts = vec![Alert { condition: hostile, transition: Transition::Began }; 300];
        let slack = body(Form::Slack, &alerts);
        let discord = body(Form::Discord, &alerts);
        assert_eq!(discord["allowed_mentions"].to_string(), r#"{"parse":[]}"#);
        assert!(!slack["text"].as_str().unwrap().contains(['<', '>']));
        for text in [&slack["text"], &discord["content"]].map(|it| it.as_str().unwrap()) {
            assert!(text.starts_with("[shop] warning: crash loop\n```\nWARNING since "), "{text}");
            assert!(text.ends_with(" more: see shoal status\n```"), "{text}");
            assert!(text.matches('`').count() == 6 && text.len() < 2_000, "{text}");
        }
        let ntfy = content(Form::Ntfy, Sender::Named("shop"), &message(&alerts), Timestamp(0));
        assert!(ntfy.headers.iter().all(|(_, it)| !it.contains("Evil")) && ntfy.body.len() < 4_096);
    }
}

#[test]
fn a_cluster_without_a_name_has_its_id_only_in_the_field_for_programs() {
    let sent = content(Form::Webhook, Sender::Id("4gqb0yl7wn1s"), &message(&[]), Timestamp(0));
    let body: Value = serde_json::from_slice(&sent.body).unwrap();
    assert_eq!(body["data"]["title"], "[Shoal] test");
    assert_eq!(body["data"]["cluster"], "4gqb0yl7wn1s");
}

#[test]
fn alertmanager_is_told_to_end_the_alert_with_the_former_severity() {
    let transition = Transition::Worsened { from: Severity::Warning };
    let sent = body(Form::Alertmanager, &[Alert { condition: condition("A", 1), transition }]);
    let brief = |value: &Value| format!("{} {}", value["labels"]["severity"], value["endsAt"]);
    assert_eq!(brief(&sent[0]), r#""warning" "1970-01-01T00:00:00.000000000Z""#);
    assert_eq!(brief(&sent[1]), r#""critical" "1970-01-01T01:00:00.000000000Z""#);
}

#[tokio::test]
async fn an_error_names_the_cause_and_no_secret_of_the_url() {
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://me:hush@{}/hush?hush", closed.local_addr().unwrap());
    let spec = ReceiverSpec { url: Redacted(url), ..Run::default().spec };
    let err = send(&State::default(), &spec, &message(&[]), Timestamp(0)).await.unwrap_err();
    let text = format!("{err} {err:?}");
    assert!(text.contains("Connection refused") && !text.contains("hush"), "{text}");
}

/// `script` lists the conditions that are active from each given second on. Each condition is a
/// letter, capital if it is critical. `expected` lists the messages with their times in seconds:
/// `+` began, `^` worsened, `-` ended.
fn check(script: &str, expected: &str) {
    assert_eq!(Run::default().play(script), expected, "{script}");
}

struct Run {
    spec: ReceiverSpec,
    outbox: Outbox,
    sightings: Sightings,
    silences: Vec<Silence>,
    ids: CountingIds,
    is_down: bool,
}

impl Default for Run {
    fn default() -> Self {
        let spec = ReceiverSpec {
            name: "team".to_owned(),
            url: Redacted(String::new()),
            key: Redacted(Vec::new()),
            form: Form::Webhook,
            cluster: None,
            severity: Severity::Warning,
            period: Duration::from_secs(30),
            gets_quotes: false,
        };
        let (outbox, sightings, silences, ids) = Default::default();
        Self { spec, outbox, sightings, silences, ids, is_down: false }
    }
}

impl Run {
    /// Runs the script, with a pass only when the real loop would make one, so that a missing timer
    /// shows as a missing message.
    fn play(&mut self, script: &str) -> String {
        let steps = script.split(' ').map(|step| step.split_once(':').unwrap());
        let mut steps =
            steps.map(|(at, it)| (Timestamp::from_seconds(at.parse().unwrap()), it)).peekable();
        let mut sent = Vec::new();
        while let Some((mut now, letters)) = steps.next() {
            let of = |it: char| condition(&it.to_string(), it.to_ascii_lowercase().into());
            let conditions: Vec<_> = letters.chars().map(of).collect();
            let end = steps.peek().map_or(now.plus(Duration::from_secs(5_000)), |it| it.0);
            while now < end {
                let wait = self.pass(&conditions, now);
                match self.outbox.queue.first().filter(|_| !self.is_down).cloned() {
                    Some(message) => {
                        sent.push(format!("{}:{}", now.seconds(), brief(&message)));
                        settle(&mut self.outbox, Some(message.id), &Ok(()), now);
                    }
                    None => now = wait.map_or(end, |wait| now.plus(wait)),
                }
            }
        }
        sent.join(" ")
    }

    fn pass(&mut self, conditions: &[Condition], now: Timestamp) -> Option<Duration> {
        let conditions = conditions.iter().map(|condition| (key(condition), condition)).collect();
        self.sightings.observe(&conditions, now);
        let silences = self.silences.iter().collect();
        let state = &State::default();
        let inputs = Inputs { state, conditions, silences, sightings: &self.sightings, now };
        compose(&mut self.outbox, &self.spec, &inputs, &self.ids)
    }
}

fn brief(message: &Message) -> String {
    let sign = |alert: &Alert| match alert.transition {
        Transition::Began => "+",
        Transition::Worsened { .. } => "^",
        Transition::Ended { .. } => "-",
    };
    let letter = |condition: &Condition| match condition.severity {
        Severity::Critical => condition.name.to_uppercase(),
        Severity::Notice | Severity::Warning => condition.name.to_lowercase(),
    };
    message.alerts.iter().map(|alert| sign(alert).to_owned() + &letter(&alert.condition)).collect()
}

fn condition(name: &str, id: u128) -> Condition {
    let is_critical = name.starts_with(char::is_uppercase);
    let severity = if is_critical { Severity::Critical } else { Severity::Warning };
    let subject = (Subject::Service(ServiceId::from_bits(id)), name);
    Condition::new(ConditionKind::CrashLoop, subject, severity, Timestamp(0), "why", "how")
}

fn message(alerts: &[Alert]) -> Message {
    Message { id: MessageId::from_bits(1), at: Timestamp(0), alerts: alerts.to_vec() }
}

fn content(form: Form, sender: Sender<'_>, message: &Message, now: Timestamp) -> Content {
    let background = Background { state: &State::default(), announced: &[] };
    forms::content(form, sender, message, background, now)
}

fn body(form: Form, alerts: &[Alert]) -> Value {
    serde_json::from_slice(
        &content(form, Sender::Named("shop"), &message(alerts), Timestamp(0)).body,
    )
    .unwrap()
}
