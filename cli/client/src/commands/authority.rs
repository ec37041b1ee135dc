//! `shoal swarm update|unlock|unlock-key|ca`

use crate::args::cluster::{AuthorityFlags, CaArgs, SettingFlags, SwarmUpdateArgs};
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

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(CliError::file("read", path))
}

/// Writes the flags that were given into the cluster's `spec`.
pub(super) fn apply_settings(spec: &mut Value, flags: &SettingFlags) -> Result<()> {
    let heartbeat = flags.dispatcher_heartbeat.as_ref();
    let heartbeat =
        heartbeat.map(|it| parse::duration("--dispatcher-heartbeat", it)).transpose()?;
    let changes = [
        ("Dispatcher", "HeartbeatPeriod", json!(heartbeat)),
        ("Raft", "SnapshotInterval", json!(flags.snapshot_interval)),
        ("Raft", "KeepOldSnapshots", json!(flags.max_snapshots)),
        ("Orchestration", "TaskHistoryRetentionLimit", json!(flags.task_history_limit)),
    ];
    for (section, name, value) in changes.into_iter().filter(|change| !change.2.is_null()) {
        spec[section][name] = value;
    }
    apply_authority(&mut spec["CAConfig"], &flags.authority)
}

fn apply_authority(config: &mut Value, flags: &AuthorityFlags) -> Result<()> {
    if let Some(text) = &flags.cert_expiry {
        config["NodeCertExpiry"] = json!(parse::duration("--cert-expiry", text)?);
    }
    if !flags.external_ca.is_empty() {
        let given = flags.external_ca.iter().filter(|text| *text != "none");
        let root = &config["SigningCACert"];
        config["ExternalCAs"] = given.map(|text| external_ca(text, root)).collect::<Result<_>>()?;
    }
    Ok(())
}

fn external_ca(text: &str, root: &Value) -> Result<Value> {
    let usage =
        || CliError::Usage(format!("--external-ca `{text}`: expected protocol=cfssl,url=URL"));
    let mut service = json!({ "CACert": root });
    for field in text.split(',') {
        let (key, value) = field.split_once('=').ok_or_else(usage)?;
        match key.to_lowercase().as_str() {
            "protocol" => service["Protocol"] = json!(value),
            "url" => service["URL"] = json!(value),
            "cacert" => service["CACert"] = json!(read(Path::new(value))?),
            option => service["Options"][option] = json!(value),
        }
    }
    if service["Protocol"].is_null() || service["URL"].is_null() {
        Err(usage())
    } else {
        Ok(service)
    }
}

pub(super) async fn update(client: &Client, args: SwarmUpdateArgs) -> Result<()> {
    let mut swarm = inspect(client).await?;
    apply_settings(&mut swarm["Spec"], &args.settings)?;
    if let Some(on) = args.autolock {
        swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] = json!(on);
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
    let flags = &args.authority;
    if !args.rotate && (flags.cert_expiry.is_some() || !flags.external_ca.is_empty()) {
        let text = "`--cert-expiry` and `--external-ca` need `--rotate`; or use `swarm update`";
        return Err(CliError::Usage(text.to_owned()));
    }
    if args.rotate {
        let config = &mut swarm["Spec"]["CAConfig"];
        if let Some(certificate) = &args.ca_cert {
            config["SigningCACert"] = json!(read(certificate)?);
            config["SigningCAKey"] = json!(args.ca_key.as_deref().map(read).transpose()?);
        } else if !flags.external_ca.is_empty() {
            return Err(CliError::Usage("`--external-ca` needs its root: `--ca-cert`".to_owned()));
        } else {
            config["ForceRotate"] =
                json!(config["ForceRotate"].as_u64().unwrap_or(0).wrapping_add(1));
        }
        apply_authority(config, flags)?;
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
