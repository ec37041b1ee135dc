//! `shoal swarm update|unlock|unlock-key|ca`

use crate::args::cluster::{AuthorityFlags, CaArgs, SettingFlags, SwarmUpdateArgs};
use crate::client::Client;
use crate::commands::{print, traefik};
use crate::error::{CliError, Result};
use crate::spec::parse::{self, given};
use crate::spec::settings::{self, set};
use crate::terminal;
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_wire::docker::labels::BLOCKS_OR_NONE;
use shoal_wire::docker::node::{Node, NodeState};
use shoal_wire::docker::settings::AS_FIELDS;
use shoal_wire::docker::swarm::{CaConfig, ExternalCa, Swarm, SwarmSpec, UnlockKey};
use shoal_wire::docker::value::Sensitive;
use std::path::Path;
use std::time::Duration;

/// Interval at which a rotation's progress is polled.
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

async fn inspect(client: &Client) -> Result<Swarm> {
    client.get(&["swarm"]).query(&[(AS_FIELDS, true)]).json().await
}

/// Writes the settings in `swarm` back to the daemon.
async fn write(client: &Client, swarm: &Swarm, rotate_unlock_key: bool) -> Result<()> {
    let query = (("version", swarm.version.index), ("rotateManagerUnlockKey", rotate_unlock_key));
    client.post(&["swarm", "update"]).query(&query).body(&swarm.spec).send().await
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).map_err(CliError::file("read", path))
}

/// Writes the flags that were given into the cluster's `spec`.
pub(super) fn apply_settings(spec: &mut SwarmSpec, flags: &SettingFlags) -> Result<()> {
    let heartbeat = given("--dispatcher-heartbeat", &flags.dispatcher_heartbeat, parse::nanos)?;
    set(&mut spec.dispatcher.heartbeat_period, heartbeat);
    set(&mut spec.raft.election_tick, flags.election_tick);
    set(&mut spec.raft.snapshot_interval, flags.snapshot_interval);
    set(&mut spec.raft.keep_old_snapshots, flags.max_snapshots);
    set(&mut spec.orchestration.task_history_retention_limit, flags.task_history_limit);
    set(&mut spec.shoal.cloud_metadata, flags.cloud_metadata);
    let trusted = (!flags.trusted_proxy.is_empty()).then(|| flags.trusted_proxy.join(","));
    set(
        &mut spec.shoal.trusted_proxies,
        settings::read("--trusted-proxy", &trusted, BLOCKS_OR_NONE)?,
    );
    set(&mut spec.shoal.proxy_protocol, flags.proxy_protocol);
    set(&mut spec.shoal.access_log, flags.access_log);
    set(&mut spec.shoal.traefik_labels, flags.traefik_labels);
    apply_authority(spec.ca_config.get_or_insert_default(), &flags.authority)
}

fn apply_authority(config: &mut CaConfig, flags: &AuthorityFlags) -> Result<()> {
    set(&mut config.node_cert_expiry, given("--cert-expiry", &flags.cert_expiry, parse::nanos)?);
    if !flags.external_ca.is_empty() {
        let given = flags.external_ca.iter().filter(|text| *text != "none");
        let root = &config.signing_ca_cert;
        config.external_cas = given.map(|text| external_ca(text, root)).collect::<Result<_>>()?;
    }
    Ok(())
}

fn external_ca(text: &str, root: &str) -> Result<ExternalCa> {
    let usage =
        || CliError::Usage(format!("--external-ca `{text}`: expected protocol=cfssl,url=URL"));
    let mut service = ExternalCa { ca_cert: root.to_owned(), ..ExternalCa::default() };
    for field in text.split(',') {
        let (key, value) = field.split_once('=').ok_or_else(usage)?;
        match key.to_lowercase().as_str() {
            "protocol" => service.protocol = value.to_owned(),
            "url" => service.url = value.to_owned(),
            "cacert" => service.ca_cert = read(Path::new(value))?,
            option => drop(service.options.insert(option.to_owned(), value.to_owned())),
        }
    }
    if service.protocol.is_empty() || service.url.is_empty() { Err(usage()) } else { Ok(service) }
}

pub(super) async fn update(client: &Client, args: SwarmUpdateArgs) -> Result<()> {
    let mut swarm = inspect(client).await?;
    apply_settings(&mut swarm.spec, &args.settings)?;
    set(&mut swarm.spec.encryption_config.auto_lock_managers, args.autolock);
    let settings = &mut swarm.spec.shoal;
    let is_about_labels =
        traefik::apply(settings, &args.traefik) || args.settings.traefik_labels.is_some();
    if is_about_labels && settings.traefik_labels == Some(true) {
        traefik::review(client, settings, args.traefik.force).await?;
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
    client.post(&["swarm", "unlock"]).body(&UnlockKey { unlock_key: Sensitive(key) }).send().await
}

pub(crate) async fn unlock_key(client: &Client, rotate: bool, quiet: bool) -> Result<()> {
    if rotate {
        write(client, &inspect(client).await?, true).await?;
        if !quiet {
            print("Successfully rotated manager unlock key.\n\n")?;
        }
    }
    // The key takes effect once the response ends. Print it before that, in case the daemon dies in
    // between.
    let mut chunks = client.get(&["swarm", "unlockkey"]).chunks().await?;
    let mut received = Vec::new();
    let mut shown = false;
    while let Some(chunk) = futures_util::StreamExt::next(&mut chunks).await {
        received.extend(chunk.map_err(CliError::io("activate the unlock key"))?);
        if !shown && let Ok(answer) = serde_json::from_slice::<UnlockKey>(&received) {
            show_key(&answer.unlock_key.0, quiet)?;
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
        let config = swarm.spec.ca_config.get_or_insert_default();
        if let Some(certificate) = &args.ca_cert {
            config.signing_ca_cert = read(certificate)?;
            config.signing_ca_key.0 =
                args.ca_key.as_deref().map(read).transpose()?.unwrap_or_default();
        } else if !flags.external_ca.is_empty() {
            return Err(CliError::Usage("`--external-ca` needs its root: `--ca-cert`".to_owned()));
        } else {
            config.force_rotate = config.force_rotate.wrapping_add(1);
        }
        apply_authority(config, flags)?;
        write(client, &swarm, false).await?;
        if args.detach {
            return Ok(());
        }
        swarm = await_rotation(client, args.quiet).await?;
    }
    print(&swarm.tls_info.trust_root)
}

/// Waits for the rotation to end, and for the nodes that are up to drop the former root.
async fn await_rotation(client: &Client, quiet: bool) -> Result<Swarm> {
    let mut before = Vec::new();
    wait_until(Changes::every(PROGRESS_PERIOD), async || {
        let swarm = retry(client, || inspect(client)).await?;
        let rotating = swarm.root_rotation_in_progress;
        let nodes: Vec<Node> = retry(client, || client.get(&["nodes"]).json()).await?;
        let late = nodes.into_iter().filter(|node| {
            let held = node.description.tls_info.as_ref().map(|tls_info| &tls_info.trust_root);
            held != Some(&swarm.tls_info.trust_root)
                && (rotating || node.status.state == NodeState::Ready)
        });
        let name = |node: Node| {
            Some(node.description.hostname)
                .filter(|hostname| !hostname.is_empty())
                .unwrap_or(node.id)
        };
        let late: Vec<_> = late.map(name).collect();
        if !rotating && late.is_empty() {
            return Ok(Look::Done(swarm));
        }
        if !quiet && !late.is_empty() && late != before {
            eprintln!("waiting for {}", late.join(", "));
        }
        before = late;
        Ok(Look::Pending)
    })
    .await
}
