//! The canary output of `shoal service ps` and `shoal service update`.

use crate::client::Client;
use crate::commands::{print, tasks};
use crate::error::Result;
use crate::render::list::{self, Column, ListStyle};
use serde_json::json;
use shoal_wire::v1::progress::{PROGRESS, VersionProgress};

const COLUMNS: &[Column] = &[
    ("SERVICE", "Service"),
    ("VERSION", "Version"),
    ("IMAGE", "Image"),
    ("TASKS", "Tasks"),
    ("SHARE", "Share"),
    ("REQUESTS", "Requests"),
    ("5XX", "Errors"),
];

/// Prints a table of the two versions of each of these services that has a canary.
pub(super) async fn print_versions(client: &Client, services: &[String]) -> Result<()> {
    let mut rows = Vec::new();
    for name in services {
        let versions = client.v1(&PROGRESS, &[name]).send().await?.versions;
        rows.extend(versions.iter().map(|version| {
            let role = if version.canary { "canary" } else { "stable" };
            json!({
                "Service": name,
                "Version": format!("{} ({role})", version.version),
                "Image": tasks::without_digest(&version.image),
                "Tasks": format!("{}/{}", version.ready_tasks, version.desired_tasks),
                "Share": format!("{}%", version.percent),
                "Requests": version.requests,
                "Errors": errors(version),
            })
        }));
    }
    if rows.is_empty() {
        return Ok(());
    }
    let style = ListStyle { format: None, quiet: None };
    print(&format!("\n{}", list::render(&list::rows(rows.into_iter()), COLUMNS, &[], &style)?))
}

/// The version's error count, with its error rate. The versions get different numbers of requests,
/// so only their rates are comparable.
fn errors(version: &VersionProgress) -> String {
    match version.errors.saturating_mul(1_000).checked_div(version.requests) {
        Some(permille) if version.errors > 0 => {
            format!("{} ({}.{}%)", version.errors, permille / 10, permille % 10)
        }
        Some(_) | None => version.errors.to_string(),
    }
}
