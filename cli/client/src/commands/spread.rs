//! `image push --cluster`.

use crate::args::image::TransferArgs;
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::json::{items, number, text};
use crate::render::human::size;
use hyper::Method;
use serde_json::{Value, json};

/// Brings an image to every node, and prints what each has lacked.
pub(super) async fn push(client: &Client, args: TransferArgs) -> Result<()> {
    let TransferArgs { image: name, quiet, platform, .. } = args;
    if platform.is_some() {
        return Err(CliError::refused(
            "--platform and DOCKER_DEFAULT_PLATFORM can't be used with --cluster",
        ));
    }
    let call = client.own(Method::POST, "/images/push").query(&json!({ "name": name }));
    let (answer, mut failed) = (call.json::<Value>().await?, Vec::new());
    for row in items(&answer["nodes"]) {
        let node = text(&row["node"]);
        match (row["error"].as_str(), number(&row["bytes"])) {
            (Some(error), _) => {
                failed.push(format!("node `{node}` did not get the image: {error}"))
            }
            _ if quiet => {}
            (None, 0) => print(&format!("{node}: Already exists\n"))?,
            (None, bytes) => print(&format!("{node}: {} sent\n", size(bytes)))?,
        }
    }
    if !failed.is_empty() {
        return Err(CliError::Refused(failed.join("\n")));
    }
    print(&format!("{name}: digest: {}\n", text(&answer["digest"])))
}
