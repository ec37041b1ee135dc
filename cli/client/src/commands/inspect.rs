//! `inspect` of any kind of object.

use crate::args::container::InspectArgs;
use crate::client::Client;
use crate::commands::inspect_each;
use crate::error::{CliError, Result};
use hyper::StatusCode;
use serde_json::Value;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::identity::Role;

/// The kinds of objects that `inspect` tries, in Docker's order.
const KINDS: [&str; 9] =
    ["container", "image", "network", "volume", "service", "task", "node", "secret", "config"];

pub(crate) async fn any(client: &Client, args: InspectArgs, kind: Option<&str>) -> Result<()> {
    if let Some(kind) = kind.filter(|kind| !KINDS.contains(kind)) {
        let known = KINDS.join(", ");
        return Err(CliError::Refused(format!("unknown type '{kind}': expected one of {known}")));
    }
    let role = if kind.is_none() { client.role_in(None).await? } else { None };
    let is_tried =
        |tried: &&str| kind.map_or_else(|| is_open_to(role, tried), |kind| kind == *tried);
    let kinds: Vec<_> = KINDS.into_iter().filter(is_tried).collect();
    let first = async |name: &str| first(client, name, (kind, &kinds), args.size).await;
    inspect_each(&args.names, &args.format, first).await
}

/// Whether `role` may inspect this kind of object. Only admins can see a machine's containers and
/// volumes, and viewers can't see images.
fn is_open_to(role: Option<Role>, kind: &str) -> bool {
    match kind {
        "container" | "volume" => role == Some(Role::Admin),
        "image" => matches!(role, Some(Role::Admin | Role::Deployer)),
        _ => true,
    }
}

/// Returns the first object named `name`, trying each of `kinds` in order. `kind` is the object
/// kind that the user has requested, if any.
async fn first(
    client: &Client,
    name: &str,
    (kind, kinds): (Option<&str>, &[&str]),
    size: bool,
) -> Result<Value> {
    for &tried in kinds {
        let call = match tried {
            "container" => client.get(&["containers", name, "json"]).query(&[("size", size)]),
            "image" => client.get(&["images", name, "json"]),
            _ => client.get(&[&format!("{tried}s"), name]),
        };
        // The JSON is kept as the daemon wrote it, because a type would drop the fields that it
        // lacks.
        match call.json().await {
            Err(error) if kind.is_none() && error.is_not_found() => {}
            // Try the next kind if this daemon has no access to cluster objects.
            Err(CliError::Daemon {
                code: ErrorCode::NotAManager | ErrorCode::Unavailable | ErrorCode::OutcomeUnknown,
                ..
            }) if kind.is_none() => {}
            // Try the next kind if access is denied, as it is for images on the read-only socket.
            Err(CliError::Daemon { code: ErrorCode::PermissionDenied, .. }) if kind.is_none() => {}
            // Try the next kind if the name is not a valid image reference.
            Err(CliError::Daemon { code: ErrorCode::InvalidArgument, .. })
                if kind.is_none() && tried == "image" => {}
            outcome => return outcome,
        }
    }
    Err(CliError::daemon(StatusCode::NOT_FOUND, format!("No such object: {name}")))
}
