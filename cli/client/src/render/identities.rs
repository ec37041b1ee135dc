//! Users, tokens, their grants and their logins.

use super::human;
use super::list::{self, Column, ListStyle};
use crate::error::Result;
use serde_json::json;
use shoal_model::Timestamp;
use shoal_wire::v1::identity::{Grant, Identity, IdentityKind, LoginKind, Whoami};
use std::time::SystemTime;

const USER_COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("KIND", "Kind"),
    ("GRANTS", "Grants"),
    ("LOGINS", "Logins"),
    ("EXPIRES", "Expires"),
];

const TOKEN_COLUMNS: &[Column] =
    &[("NAME", "Name"), ("GRANTS", "Grants"), ("CREATED", "Created"), ("EXPIRES", "Expires")];

const LOGIN_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("KIND", "Kind"),
    ("FROM", "From"),
    ("CREATED", "Created"),
    ("EXPIRES", "Expires"),
];

/// The separator between grants, which aligns each one below the first.
const NEXT_GRANT: &str = "\n         ";

pub(crate) fn users(all: &[Identity], style: &ListStyle<'_>) -> Result<String> {
    list::render(&rows(all), USER_COLUMNS, &[], style)
}

pub(crate) fn tokens(all: &[Identity], style: &ListStyle<'_>) -> Result<String> {
    list::render(&rows(all), TOKEN_COLUMNS, &[], style)
}

fn rows(all: &[Identity]) -> Vec<list::Row> {
    list::rows(all.iter().map(|one| {
        json!({
            "Name": one.name,
            "Kind": one.kind,
            "Grants": grants(&one.grants, "; "),
            "Logins": logins(one),
            "Created": ago(&one.created_at),
            "Expires": expiry(one.expires_at.as_deref()),
            "ExpiresAt": one.expires_at.as_deref().unwrap_or_default(),
        })
    }))
}

/// Formats the number of logins, and whether an invitation is pending, such as `2, and invited`.
fn logins(identity: &Identity) -> String {
    let count = |kind| identity.logins.iter().filter(|login| login.kind == kind).count();
    let is_person = identity.kind == IdentityKind::Person;
    let used = count(if is_person { LoginKind::Certificate } else { LoginKind::Session });
    match (used, count(LoginKind::Invitation)) {
        (_, 0) => used.to_string(),
        (0, _) => "invited".to_owned(),
        _ => format!("{used}, and invited"),
    }
}

/// Formats one identity, followed by a table of its logins. With a custom output style, only the
/// table is returned.
pub(crate) fn details(identity: &Identity, style: &ListStyle<'_>) -> Result<String> {
    let rows = list::rows(identity.logins.iter().map(|login| {
        json!({
            "ID": login.id,
            "Kind": login.kind,
            "From": login.device.as_deref().or(login.subject.as_deref()).unwrap_or_default(),
            "Created": ago(&login.created_at),
            "Expires": expiry(login.expires_at.as_deref()),
        })
    }));
    let table = list::render(&rows, LOGIN_COLUMNS, &[], style)?;
    if style.format.is_some() || style.quiet.is_some() {
        return Ok(table);
    }
    let mut text = format!("Name:    {}\nKind:    {}\n", identity.name, identity.kind);
    for (claim, value) in &identity.claims {
        text += &format!("Claim:   {claim}={value}\n");
    }
    let (grants, expiry) =
        (grants(&identity.grants, NEXT_GRANT), expiry(identity.expires_at.as_deref()));
    Ok(format!("{text}Grants:  {grants}\nExpires: {expiry}\n\n{table}"))
}

/// The answer to `whoami`.
pub(crate) fn caller(me: &Whoami) -> String {
    let subject = me.subject.as_ref().map(|subject| format!(" ({subject})")).unwrap_or_default();
    format!(
        "Name:    {}{subject}\nLogin:   {}\nGrants:  {}\nExpires: {}\n",
        me.name,
        me.login.map_or("the daemon's own socket", LoginKind::as_str),
        grants(&me.grants, NEXT_GRANT),
        expiry(me.expires_at.as_deref()),
    )
}

/// Formats grants, such as `deployer in shop*, with shop.example.com, 8080`.
pub(crate) fn grants(all: &[Grant], separator: &str) -> String {
    let one = |Grant { role, stacks, hosts, ports }: &Grant| {
        let mut text = role.to_string();
        if !stacks.is_empty() {
            text += &format!(" in {}", stacks.join(", "));
        }
        let claims = [hosts.as_slice(), ports.as_slice()].concat();
        if !claims.is_empty() {
            text += &format!(", with {}", claims.join(", "));
        }
        text
    };
    if all.is_empty() {
        return "none".to_owned();
    }
    all.iter().map(one).collect::<Vec<_>>().join(separator)
}

/// Formats an expiry time, such as `never`, `in 3 days` or `expired`.
pub(crate) fn expiry(at: Option<&str>) -> String {
    let now = Timestamp::from(SystemTime::now());
    match at.and_then(human::parse) {
        None => "never".to_owned(),
        Some(at) if at <= now => "expired".to_owned(),
        Some(at) => format!("in {}", human::since(now, at).to_lowercase()),
    }
}

fn ago(at: &str) -> String {
    let now = Timestamp::from(SystemTime::now());
    human::parse(at).map(|at| human::since(at, now) + " ago").unwrap_or_default()
}
