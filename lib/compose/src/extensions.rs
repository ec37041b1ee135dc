//! Checks the extension keys, which begin with `x-`. Any such key is valid, so a mistyped key that
//! was meant for Shoal would be silently ignored.
//!
//! A key gets a warning if it is a Shoal key in the wrong place, a misspelling of one, or a guess
//! at one. All other extension keys belong to the user.

use crate::keys::{self, Key};
use crate::node::Node;

/// The top-level key that selects the compatibility mode: Compose's defaults or Swarm's.
pub(crate) const DIALECT: &str = "x-dialect";
pub(crate) const PATHS: &str = "x-paths";
const ROUTES: &str = "x-routes";
const ROUTES_ADVICE: &str = "set host names and their options with `x-routes`, under a service";

/// Shoal's own `x-` keys, grouped by the kind of object on which they are valid.
const EXTENSIONS: [(&str, &[Key]); 5] = [
    ("service", keys::SERVICE),
    ("service", keys::DEPLOY),
    ("service", keys::SERVICE_LABELS),
    ("volume", keys::VOLUME),
    ("secret or a config", keys::SECRET),
];

/// Hints for unknown `x-` keys. Each row has words that suggest what the user meant, and the
/// correct way to express it. The first row that contains one of the key's words is used.
const GUESSES: [(&str, &str); 19] = [
    ("backup restic", "configure backups with `x-backup`, under a volume"),
    (
        "copy copies standby replicate replication failover",
        "configure standby copies with `x-copies`, under a volume",
    ),
    ("snapshot", "configure snapshots with `x-snapshots`, under a volume"),
    (
        "timezone tz zone overlap",
        "write `x-schedule: {cron: …, time_zone: …, overlap: …}` under a service",
    ),
    (
        "schedule scheduled scheduler cron crontab cronjob every interval periodic timer",
        "schedule a job with `x-schedule`, under a service",
    ),
    (
        "job once oneshot migrate migration",
        "define a job with `deploy.mode: replicated-job`, and make other services wait for it \
         with `depends_on`",
    ),
    (
        "stopped maintenance",
        "write `stopped-page=CONFIG` in a route of `x-routes`, under a service",
    ),
    (
        "route routing domain host hostname url ingress proxy tls ssl http certificate redirect port expose sticky auth",
        ROUTES_ADVICE,
    ),
    (
        "autoscale autoscaling autoscaler scale scaling hpa",
        "configure autoscaling with `x-autoscale`, under a service",
    ),
    ("replica", "use `deploy.replicas`, or `x-autoscale`"),
    (
        "follow autoupdate watchtower",
        "configure automatic image updates with `x-follow-image`, under a service",
    ),
    (
        "near apart affinity antiaffinity colocate spread placement rebalance",
        "use `x-near`, `x-apart`, `x-rebalance` or `deploy.placement`, under a service",
    ),
    (
        "health healthcheck ready readiness liveness probe",
        "use `healthcheck`, or `x-readiness` and `x-liveness` under a service",
    ),
    (
        "canary promote",
        "start a canary with `shoal deploy --canary`; use `x-promote-after` to promote it \
         automatically",
    ),
    (
        "update rollback rollout strategy deadline",
        "use `deploy.update_config`, or `x-update-deadline` under a service",
    ),
    (
        "partition metadata limit",
        "use `deploy.resources`, or `x-on-partition`, `x-down-limit` or `x-cloud-metadata`",
    ),
    ("secret", "pass a secret as an environment variable with `x-secret-env`, under a service"),
    ("drain", "configure connection draining with `x-drain-timeout`, under a service"),
    ("shoal", "Shoal's keys use only the prefix `x-`, as in `x-routes` and `x-schedule`"),
];

/// The mappings in a service that accept any key. A Shoal key that is indented too far silently
/// becomes an entry of such a mapping.
const OPEN_MAPPINGS: [&[&str]; 5] = [
    &["environment"],
    &["labels"],
    &["deploy", "labels"],
    &["build", "args"],
    &["build", "labels"],
];

/// Whether the key begins with `x-` and is not one of Shoal's keys.
pub(crate) fn is_users_own(key: &str) -> bool {
    key.starts_with("x-")
        && !EXTENSIONS.iter().any(|(_, keys)| keys.iter().any(|own| own.name == key))
}

/// Warns about an unconsumed key if it was probably meant for Shoal. `known` lists the valid keys
/// of its mapping.
pub(crate) fn warn_if_mistaken(key: &str, node: &Node, known: &[&str]) {
    let place = Node { key: key.into(), ..node.with_text("") };
    let mut beside = known.iter().filter(|own| own.starts_with("x-"));
    if let Some(meant) = beside.find(|own| is_close(key, own)) {
        note_routes(node, meant);
        place.warn(format!("it has no effect; did you mean `{meant}`?"));
    } else if let Some(advice) = misplaced(key) {
        note_routes(node, key);
        place.disregard(&advice);
    } else if let Some(advice) = guessed(key).filter(|_| !node.has_anchor()) {
        if advice == ROUTES_ADVICE {
            note_routes(node, ROUTES);
        }
        place.disregard(advice);
    }
}

/// If `key` is `x-routes` or a near miss, records that a key meant for routes was ignored.
fn note_routes(node: &Node, key: &str) {
    if is_close(key, ROUTES) {
        node.source.report.has_ignored_routes.set(true);
    }
}

/// Warns if `key` is a Shoal key or a near miss, in a place where Shoal has no keys.
pub(crate) fn warn_if_misplaced(key: &str, node: &Node) {
    if let Some(advice) = misplaced(key) {
        note_routes(node, key);
        Node { key: key.into(), ..node.with_text("") }.disregard(&advice);
    }
}

/// Warns of Shoal's keys among the variables and labels of a service.
pub(crate) fn check_open_mappings(service: &Node) {
    for path in OPEN_MAPPINGS {
        let mapping = path.iter().try_fold(service, |node, key| node.get(key));
        let entries = mapping.and_then(|node| node.entries().ok()).unwrap_or_default();
        for (key, node) in entries.into_iter().filter(|(key, _)| key.starts_with("x-")) {
            warn_if_misplaced(key, node);
        }
    }
}

/// If `key` is a Shoal key or a near miss, returns where it belongs.
fn misplaced(key: &str) -> Option<String> {
    if let Some(own) = keys::TOP.iter().map(|own| own.name).find(|own| is_close(key, own)) {
        return Some(format!("write `{own}` at the top level of the file"));
    }
    let mut all =
        EXTENSIONS.iter().flat_map(|(owner, keys)| keys.iter().map(move |own| (*owner, own.name)));
    let (owner, own) = all.find(|(_, own)| is_close(key, own))?;
    let what = if own == key { "it".to_owned() } else { format!("`{own}`") };
    Some(format!("write {what} directly under a {owner}"))
}

fn is_close(key: &str, own: &str) -> bool {
    // A short key may differ by only one letter, or a user's own `x-notes` would be taken for a
    // misspelt `x-routes`.
    let slips_max = if key.len() <= "x-routes".len() { 1 } else { 2 };
    key.starts_with("x-")
        && own.len().abs_diff(key.len()) <= slips_max
        && strsim::damerau_levenshtein(&key.to_lowercase(), own) <= slips_max
}

/// Returns the correct way to express what the key seems to ask for.
fn guessed(key: &str) -> Option<&'static str> {
    let key = key.to_lowercase();
    let has_word = |word: &str| {
        key.split(['-', '_', '.']).any(|own| own == word || own.strip_suffix('s') == Some(word))
    };
    let row = GUESSES.iter().find(|(words, _)| words.split(' ').any(has_word));
    row.map(|(_, advice)| *advice)
}
