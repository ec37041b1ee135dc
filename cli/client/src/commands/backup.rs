//! `shoal swarm backup|restore`, and the preview of `--force-new-cluster`.

use crate::args::cluster::{BackupArgs, RestoreArgs};
use crate::client::Client;
use crate::commands::{authority, print};
use crate::error::{CliError, Result};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use futures_util::{StreamExt as _, stream};
use shoal_atomic_file::Durability;
use shoal_wire::docker::swarm::Swarm;
use shoal_wire::v1::cluster::{
    BACKUP, BACKUP_KEY_HEADER, BackupQuery, RESTORE, RestoreQuery, SURVIVOR, StateSummary,
};
use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

pub(super) async fn write(client: &Client, args: BackupArgs) -> Result<()> {
    let BackupArgs { key_file, force, file } = args;
    let is_new = !key_file.exists();
    if is_new {
        create_key(&key_file).map_err(CliError::file("create", &key_file))?;
    }
    let backup = fetch(client, &key_file, &file, force).await;
    if is_new && backup.is_err() {
        // The new key is removed again, because no backup was sealed with it.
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
    let call = client.v1(&BACKUP, &[]).query(&BackupQuery { force }).raw();
    Ok(call.with_header(BACKUP_KEY_HEADER, &read_key(key_file)?).bytes().await?.into())
}

pub(super) async fn restore(client: &Client, args: RestoreArgs) -> Result<()> {
    let backup = fs::read(&args.file).map_err(CliError::file("read", &args.file))?;
    let RestoreArgs { dry_run, listen_addr, advertise_addr, .. } = args;
    let (key, backup) = (read_key(&args.key_file)?, stream::iter([Ok(backup.into())]).boxed());
    let call =
        client.v1(&RESTORE, &[]).query(&RestoreQuery { dry_run, listen_addr, advertise_addr });
    show(&call.with(|it| it.with_header(BACKUP_KEY_HEADER, &key).archive(backup)).send().await?)?;
    if dry_run {
        return Ok(());
    }
    print("\nSwarm restored: this node is now its only manager.\n")?;
    let swarm: Swarm = client.get(&["swarm"]).json().await?;
    if swarm.spec.encryption_config.auto_lock_managers == Some(true) {
        authority::unlock_key(client, false, false).await?;
    }
    Ok(())
}

pub(super) async fn preview(client: &Client) -> Result<()> {
    show(&client.v1(&SURVIVOR, &[]).send().await?)
}

fn show(state: &StateSummary) -> Result<()> {
    let StateSummary { cluster_id, changed_at, nodes, networks, secrets, .. } = state;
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
