//! `shoal swarm backup|restore`, and the preview of `--force-new-cluster`.

use crate::args::cluster::{BackupArgs, RestoreArgs};
use crate::client::Client;
use crate::commands::{authority, cluster_backup, print};
use crate::error::{CliError, Result};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use futures_util::{StreamExt as _, stream};
use shoal_atomic_file::Durability;
use shoal_model::volume::credentials::{PASSWORD, VARIABLES};
use shoal_wire::docker::swarm::Swarm;
use shoal_wire::docker::value::Sensitive;
use shoal_wire::v1::cluster::{
    BACKUP, BACKUP_KEY_HEADER, BackupQuery, RESTORE, RestoreQuery, SURVIVOR, StateSummary,
};
use shoal_wire::v1::cluster_backup::{RESTORE as RESTORE_FROM, StateSource};
use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

pub(super) async fn write(client: &Client, args: BackupArgs) -> Result<()> {
    let BackupArgs { settings, off, check, accept, key_file, force, file } = args;
    let Some((key_file, file)) = key_file.zip(file) else {
        return match off {
            true => cluster_backup::turn_off(client).await,
            false if accept => cluster_backup::accept(client, settings, check).await,
            false => cluster_backup::back_up(client, settings, check).await,
        };
    };
    let is_new = !key_file.exists();
    if is_new {
        create_key(&key_file).map_err(CliError::file("create", &key_file))?;
    }
    let backup = fetch(client, &key_file, &file, force).await;
    if is_new && backup.is_err() {
        // Remove the new key file, because no backup was encrypted with that key.
        fs::remove_file(&key_file).map_err(CliError::file("remove", &key_file))?;
    } else if is_new {
        eprintln!(
            "Created a key in `{}`. Keep a copy of it, separately from the backups.",
            key_file.display()
        );
    }
    save(&file, &backup?).map_err(CliError::file("write", &file))
}

async fn fetch(client: &Client, key_file: &Path, file: &Path, force: bool) -> Result<Vec<u8>> {
    if fs::canonicalize(file).is_ok_and(|it| fs::canonicalize(key_file).is_ok_and(|key| key == it))
    {
        return Err(CliError::refused(
            "the backup would overwrite its key file: use different paths for the backup and the \
             key",
        ));
    }
    let call = client.v1(&BACKUP, &[]).query(&BackupQuery { force }).raw();
    Ok(call.with_header(BACKUP_KEY_HEADER, &read_key(key_file)?).bytes().await?.into())
}

pub(super) async fn restore(client: &Client, args: RestoreArgs) -> Result<()> {
    let RestoreArgs {
        from,
        credentials,
        snapshot,
        key_file,
        file,
        dry_run,
        listen_addr,
        advertise_addr,
    } = args;
    let query = RestoreQuery { dry_run, listen_addr, advertise_addr };
    let is_paused = from.is_some();
    let summary = if let Some((key_file, file)) = key_file.zip(file) {
        let backup = fs::read(&file).map_err(CliError::file("read", &file))?;
        let key = read_key(&key_file)?;
        let backup = stream::iter([Ok(backup.into())]).boxed();
        let call = client.v1(&RESTORE, &[]).query(&query);
        call.with(|it| it.with_header(BACKUP_KEY_HEADER, &key).archive(backup)).send().await?
    } else {
        let credentials = read_credentials(credentials.as_deref())?;
        let source = StateSource { from: from.unwrap_or_default(), credentials, snapshot };
        client.v1(&RESTORE_FROM, &[]).query(&query).body(&source).send().await?
    };
    show(&summary)?;
    if dry_run {
        return Ok(());
    }
    print("\nSwarm restored: this node is now its only manager.\n")?;
    print(
        "No task with a volume is started or stopped until every node has reported its data, was removed, or was\n\
         declared off with `shoal node declare-off`. `shoal status` shows what is waiting.\n",
    )?;
    if is_paused {
        print(
            "It is paused, so that no service starts on an empty volume. If the other machines are lost too:\n\
             1. Remove the old nodes: `shoal node rm --force ID…`\n\
             2. Join new machines with `--availability pause`\n\
             3. Restore the volumes: `shoal volume restore --all --from URL`\n\
             Then let tasks start: `shoal node update --availability active NODE`\n",
        )?;
    }
    print(
        "The cluster continues to make backups, but deletes none, because this may be a restore \
         test. If the original\ncluster is gone for good, restore the data and then mark this one \
         as production: `shoal swarm backup --accept`\n",
    )?;
    let swarm: Swarm = client.get(&["swarm"]).json().await?;
    if swarm.spec.encryption_config.auto_lock_managers == Some(true) {
        authority::unlock_key(client, false, false).await?;
    }
    super::user::warn_of_old_logins(client).await;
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
    ))?;
    if state.previews.is_empty() {
        return Ok(());
    }
    print(&format!(
        "Previews: {}\n\
         {:10}each is removed with its data after a new, full lifetime of at least a day\n",
        list(&state.previews),
        "",
    ))
}

/// Reads the backup repository's credentials from a file, or from the environment variables that
/// restic itself would read. The cluster has no secret with the credentials at this point.
fn read_credentials(file: Option<&Path>) -> Result<Sensitive> {
    if let Some(file) = file {
        return fs::read_to_string(file).map(Sensitive).map_err(CliError::file("read", file));
    }
    if std::env::var_os(PASSWORD).is_none() {
        return Err(CliError::Usage(format!(
            "the repository needs --credentials FILE, or {PASSWORD} in the environment"
        )));
    }
    let lines =
        VARIABLES.iter().filter_map(|name| Some(format!("{name}={}\n", std::env::var(name).ok()?)));
    Ok(Sensitive(lines.collect()))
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
    // Check that the path is a regular file, because the rename would otherwise replace a device
    // such as `/dev/stdout`.
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("it is not a regular file"));
    }
    shoal_atomic_file::replace(&std::path::absolute(path)?, bytes, 0o600, Durability::Synced)
}
