//! `shoal swarm backup|restore`, and the preview of `--force-new-cluster`.

use crate::args::cluster::{BackupArgs, RestoreArgs};
use crate::client::Client;
use crate::commands::{authority, print};
use crate::error::{CliError, Result};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use futures_util::{StreamExt as _, stream};
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use shoal_atomic_file::Durability;
use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

const KEY_HEADER: &str = "X-Shoal-Backup-Key";

/// The state that a recovered cluster starts from.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Summary {
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    changed_at: String,
    services: Vec<String>,
    nodes: usize,
    networks: usize,
    secrets: usize,
    demoted: Vec<String>,
}

pub(super) async fn write(client: &Client, args: BackupArgs) -> Result<()> {
    let BackupArgs { key_file, force, file } = args;
    let is_new = !key_file.exists();
    if is_new {
        create_key(&key_file).map_err(CliError::file("create", &key_file))?;
    }
    let backup = fetch(client, &key_file, &file, force).await;
    if is_new && backup.is_err() {
        // Nothing was sealed with it.
        fs::remove_file(&key_file).map_err(CliError::file("remove", &key_file))?;
    } else if is_new {
        eprintln!(
            "Created a key in `{}`. Keep a copy of it, apart from the backups.",
            key_file.display()
        );
    }
    save(&file, &backup?).map_err(CliError::file("write", &file))
}

async fn fetch(client: &Client, key_file: &Path, file: &Path, force: bool) -> Result<Vec<u8>> {
    if fs::canonicalize(file).is_ok_and(|it| fs::canonicalize(key_file).is_ok_and(|key| key == it))
    {
        return Err(CliError::refused("the backup would overwrite its key: name two files"));
    }
    let call = client.own(Method::GET, "/swarm/backup").query(&json!({ "force": force }));
    Ok(call.with_header(KEY_HEADER, &read_key(key_file)?).bytes().await?.into())
}

pub(super) async fn restore(client: &Client, args: RestoreArgs) -> Result<()> {
    let backup = fs::read(&args.file).map_err(CliError::file("read", &args.file))?;
    let query = json!({
        "dryRun": args.dry_run,
        "listenAddr": args.listen_addr.unwrap_or_default(),
        "advertiseAddr": args.advertise_addr.unwrap_or_default(),
    });
    let call = client.own(Method::POST, "/swarm/restore").query(&query);
    let call = call.with_header(KEY_HEADER, &read_key(&args.key_file)?);
    show(&call.archive(stream::iter([Ok(backup.into())]).boxed()).json().await?)?;
    if args.dry_run {
        return Ok(());
    }
    print("\nSwarm restored: this node is now its only manager.\n")?;
    let swarm: Value = client.get(&["swarm"]).json().await?;
    if swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"] == true {
        authority::unlock_key(client, false, false).await?;
    }
    Ok(())
}

pub(super) async fn preview(client: &Client) -> Result<()> {
    show(&client.own(Method::GET, "/swarm/survivor").json().await?)
}

fn show(state: &Summary) -> Result<()> {
    let Summary { cluster_id, changed_at, nodes, networks, secrets, .. } = state;
    let list =
        |names: &[String]| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    print(&format!(
        "Cluster:  {cluster_id}\n\
         Kept:     nodes: {nodes}, networks: {networks}, secrets and configs: {secrets}\n\
         Services: {}\n\
         Demoted:  {}\n\
         Lost:     any change after {changed_at}; tasks created since then are stopped\n",
        list(&state.services),
        list(&state.demoted),
    ))
}

fn read_key(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path).map_err(CliError::file("read", path))?.trim().to_owned())
}

fn create_key(path: &Path) -> io::Result<()> {
    let mut key = [0; 32];
    fs::File::open("/dev/urandom")?.read_exact(&mut key)?;
    save(path, format!("SWMKEY-1-{}\n", BASE64_STANDARD_NO_PAD.encode(key)).as_bytes())
}

fn save(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The rename would replace a device such as `/dev/stdout`.
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    shoal_atomic_file::replace(&std::path::absolute(path)?, bytes, 0o600, Durability::Synced)
}
