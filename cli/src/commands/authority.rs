//! `shoal swarm update|unlock|unlock-key|ca`

use crate::args::cluster::{CaArgs, SwarmUpdateArgs};
use crate::client::Client;
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::spec::parse;
use crate::terminal;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Time between two looks at a rotation.
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

async fn inspect(client: &Client) -> Result<Value> {
    client.get(&["swarm"]).json().await
}

/// Sends the settings of `swarm` back.
async fn write(client: &Client, swarm: &Value, rotate_unlock_key: bool) -> Result<()> {
    let query = json!({ "version": swarm["Version"]["Index"], "rotateManagerUnlockKey": rotate_unlock_key });
    client.post(&["swarm", "update"]).query(&query).body(&swarm["Spec"]).send().await
}

pub(super) async fn update(client: &Client, args: SwarmUpdateArgs) -> Result<()> {
    let duration =
        |flag, text: &Option<String>| text.as_ref().map(|it| parse::duration(flag, it)).transpose();
    let changes = [
        ("EncryptionConfig", "AutoLockManagers", json!(args.autolock)),
        ("CAConfig", "NodeCertExpiry", json!(duration("--cert-expiry", &args.cert_expiry)?)),
        (
            "Dispatcher",
            "HeartbeatPeriod",
            json!(duration("--dispatcher-heartbeat", &args.dispatcher_heartbeat)?),
        ),
        ("Raft", "SnapshotInterval", json!(args.snapshot_interval)),
        ("Orchestration", "TaskHistoryRetentionLimit", json!(args.task_history_limit)),
    ];
    let mut swarm = inspect(client).await?;
    for (section, name, value) in changes.into_iter().filter(|change| !change.2.is_null()) {
        swarm["Spec"][section][name] = value;
    }
    write(client, &swarm, false).await?;
    print("Swarm updated.\n")?;
    if args.autolock == Some(true) {
        unlock_key(client, false, false).await?;
    }
    Ok(())
}

pub(super) async fn unlock(client: &Client) -> Result<()> {
    let key = terminal::read_secret("Enter unlock key: ")?;
    client.post(&["swarm", "unlock"]).body(&json!({ "UnlockKey": key })).send().await
}

pub(super) async fn unlock_key(client: &Client, rotate: bool, quiet: bool) -> Result<()> {
    if rotate {
        write(client, &inspect(client).await?, true).await?;
        if !quiet {
            print("Successfully rotated manager unlock key.\n\n")?;
        }
    }
    // The key is in force once the response ends. It is shown first, in case the daemon dies in between.
    let mut chunks = client.get(&["swarm", "unlockkey"]).chunks().await?;
    let (mut received, mut shown) = (Vec::new(), false);
    while let Some(chunk) = futures_util::StreamExt::next(&mut chunks).await {
        received.extend(chunk.map_err(CliError::io("put the unlock key in force"))?);
        if !shown && let Ok(answer) = serde_json::from_slice::<Value>(&received) {
            show_key(answer["UnlockKey"].as_str().unwrap_or_default(), quiet)?;
            shown = true;
        }
    }
    if shown { Ok(()) } else { Err(CliError::Protocol("the response contains no key".to_owned())) }
}

fn show_key(key: &str, quiet: bool) -> Result<()> {
    match (key, quiet) {
        ("", _) => Err(CliError::refused("no unlock key is set")),
        (_, true) => print(&format!("{key}\n")),
        (_, false) => print(&format!(
            "To unlock a swarm manager after it restarts, run the `shoal swarm unlock`\n\
             command and provide the following key:\n\n    {key}\n\n\
             Remember to store this key in a password manager, since without it you\n\
             will not be able to restart the manager.\n"
        )),
    }
}

pub(super) async fn ca(client: &Client, args: CaArgs) -> Result<()> {
    let mut swarm = inspect(client).await?;
    if args.rotate {
        let read =
            |path: &Path| std::fs::read_to_string(path).map_err(CliError::file("read", path));
        let config = &mut swarm["Spec"]["CAConfig"];
        if let (Some(certificate), Some(key)) = (&args.ca_cert, &args.ca_key) {
            config["SigningCACert"] = json!(read(certificate)?);
            config["SigningCAKey"] = json!(read(key)?);
        } else {
            config["ForceRotate"] =
                json!(config["ForceRotate"].as_u64().unwrap_or(0).wrapping_add(1));
        }
        write(client, &swarm, false).await?;
        if args.detach {
            return Ok(());
        }
        swarm = await_rotation(client, args.quiet).await?;
    }
    print(swarm["TLSInfo"]["TrustRoot"].as_str().unwrap_or_default())
}

/// Waits for the rotation to end, and for the nodes that are up to drop the former root.
async fn await_rotation(client: &Client, quiet: bool) -> Result<Value> {
    let mut before = Vec::new();
    loop {
        let swarm = inspect(client).await?;
        let rotating = swarm["RootRotationInProgress"] == true;
        let nodes: Vec<Value> = client.get(&["nodes"]).json().await?;
        let late = nodes.iter().filter(|node| {
            node["Description"]["TLSInfo"]["TrustRoot"] != swarm["TLSInfo"]["TrustRoot"]
                && (rotating || node["Status"]["State"] == "ready")
        });
        let late: Vec<_> = late
            .filter_map(|node| node["Description"]["Hostname"].as_str().or(node["ID"].as_str()))
            .map(str::to_owned)
            .collect();
        if !rotating && late.is_empty() {
            return Ok(swarm);
        }
        if !quiet && !late.is_empty() && late != before {
            eprintln!("waiting for {}", late.join(", "));
        }
        before = late;
        tokio::time::sleep(PROGRESS_PERIOD).await;
    }
}
