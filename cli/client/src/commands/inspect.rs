//! `inspect` of any kind of object.

use crate::args::container::InspectArgs;
use crate::client::Client;
use crate::commands::inspect_each;
use crate::error::{CliError, Result};
use hyper::StatusCode;
use serde_json::Value;
use shoal_wire::v1::ErrorCode;

/// The kinds of objects that `inspect` tries, in Docker's order.
const KINDS: [&str; 9] =
    ["container", "image", "network", "volume", "service", "task", "node", "secret", "config"];

pub(crate) async fn any(client: &Client, args: InspectArgs, kind: Option<&str>) -> Result<()> {
    if let Some(kind) = kind.filter(|kind| !KINDS.contains(kind)) {
        let known = KINDS.join(", ");
        return Err(CliError::Refused(format!("unknown type '{kind}': expected one of {known}")));
    }
    inspect_each(&args.names, &args.format, async |name| first(client, name, kind, args.size).await)
        .await
}

/// The first object of that name.
async fn first(client: &Client, name: &str, kind: Option<&str>, size: bool) -> Result<Value> {
    for tried in KINDS.into_iter().filter(|tried| kind.is_none_or(|kind| kind == *tried)) {
        let call = match tried {
            "container" => client.get(&["containers", name, "json"]).query(&[("size", size)]),
            "image" => client.get(&["images", name, "json"]),
            _ => client.get(&[&format!("{tried}s"), name]),
        };
        // The JSON is kept as the daemon wrote it, because a type would drop the fields that it lacks.
        match call.json().await {
            Err(error) if kind.is_none() && error.is_not_found() => {}
            // The objects of a cluster are out of this daemon's reach.
            Err(CliError::Daemon {
                code: ErrorCode::NotAManager | ErrorCode::Unavailable | ErrorCode::OutcomeUnknown,
                ..
            }) if kind.is_none() => {}
            // Only admins see the objects of a machine.
            Err(CliError::Daemon { code: ErrorCode::PermissionDenied, .. }) if kind.is_none() => {}
            // Not every name can be that of an image.
            Err(CliError::Daemon { code: ErrorCode::InvalidArgument, .. })
                if kind.is_none() && tried == "image" => {}
            outcome => return outcome,
        }
    }
    Err(CliError::daemon(StatusCode::NOT_FOUND, format!("No such object: {name}")))
}
