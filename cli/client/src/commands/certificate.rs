//! `shoal cert …`: the certificates of routes.

use crate::args::certificate::{CertCommand, ConfigArgs};
use crate::client::{Client, protocol};
use crate::commands::{for_each, print, print_objects};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use crate::wait::{Changes, Look, retry, wait_until};
use hyper::StatusCode;
use serde_json::json;
use shoal_model::primitives::error::printable;
use shoal_wire::v1::certificate::{
    AcmeSettings, DnsSettings, KeyKind, LIST, LOCAL_ROOT, RENEW, ROTATE, RotateQuery, SET_SETTINGS,
    SETTINGS,
};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The command stops following a rotation once no certificate has finished rotating for this long.
const ROTATION_SILENCE_MAX: Duration = Duration::from_secs(600);
const ROTATION_POLL_PERIOD: Duration = Duration::from_millis(500);

const COLUMNS: &[Column] = &[
    ("HOST", "Host"),
    ("STATE", "State"),
    ("SOURCE", "Source"),
    ("ISSUER", "Issuer"),
    ("EXPIRES", "Expires"),
];

pub(crate) async fn dispatch(client: &Client, command: CertCommand) -> Result<()> {
    match command {
        CertCommand::Ls { format, quiet } => {
            ls(client, &ListStyle { format: format.as_deref(), quiet: quiet.then_some("Host") })
                .await
        }
        CertCommand::Inspect { format, hosts } => {
            let all = client.v1(&LIST, &[]).send().await?;
            let find = |host: &String| {
                let found = all.iter().find(|it| it.host.eq_ignore_ascii_case(host));
                found.ok_or_else(|| {
                    CliError::daemon(StatusCode::NOT_FOUND, format!("no such certificate: {host}"))
                })
            };
            print_objects(&hosts.iter().map(find).collect::<Result<Vec<_>>>()?, &format)
        }
        CertCommand::Renew { hosts } => {
            for_each(&hosts, async |host| {
                client.v1(&RENEW, &[host]).send().await?;
                print(&format!("{host}\n"))
            })
            .await
        }
        CertCommand::Rotate { detach, kinds } => rotate(client, kinds, detach).await,
        CertCommand::Root => print(&client.v1(&LOCAL_ROOT, &[]).send().await?.certificate),
        CertCommand::Config(args) => {
            let current = client.v1(&SETTINGS, &[]).send().await?;
            if *args == ConfigArgs::default() {
                return print(&(serde_json::to_string_pretty(&current).map_err(protocol)? + "\n"));
            }
            client.v1(&SET_SETTINGS, &[]).body(&changed(current, *args)?).send().await
        }
    }
}

async fn rotate(client: &Client, kinds: Vec<KeyKind>, detach: bool) -> Result<()> {
    let mut errors = Vec::new();
    let mut has_new_certificates = false;
    // Rotate the account key first, because a new account key disrupts the ACME orders in progress.
    for keys in BTreeSet::from_iter(kinds) {
        match client.v1(&ROTATE, &[]).query(&RotateQuery { keys }).send().await {
            Ok(rotated) => {
                for warning in &rotated.warnings {
                    eprintln!("WARNING: {}", printable(warning, usize::MAX));
                }
                has_new_certificates |= keys != KeyKind::Account;
            }
            Err(error) => errors.extend(error.text()),
        }
    }
    if has_new_certificates && !detach {
        errors.extend(follow_rotation(client).await?);
    }
    if errors.is_empty() {
        print(if detach { "The rotation has begun.\n" } else { "The keys are replaced.\n" })
    } else {
        Err(CliError::Several(errors.join("\n")))
    }
}

/// Waits until each certificate is replaced, or has failed. Returns a line for each certificate
/// that was not replaced.
async fn follow_rotation(client: &Client) -> Result<Vec<String>> {
    let mut fewest = usize::MAX;
    let mut deadline = Instant::now();
    wait_until(Changes::every(ROTATION_POLL_PERIOD), async || {
        let all = retry(client, || client.v1(&LIST, &[]).send()).await?.into_iter();
        let (left, ended): (Vec<_>, Vec<_>) = all.partition(|certificate| certificate.rotating);
        if left.len() < fewest && !left.is_empty() {
            eprintln!("Certificates that are still to be replaced or revoked: {}", left.len());
            fewest = left.len();
            deadline = Instant::now() + ROTATION_SILENCE_MAX;
        }
        if left.iter().all(|certificate| certificate.retry_at.is_some())
            || Instant::now() >= deadline
        {
            let lines = left.into_iter().map(|certificate| {
                let why = certificate.problem.as_deref().unwrap_or("see `shoal cert inspect`");
                format!(
                    "the old key of `{}` is still valid, and the leader keeps trying: {why}",
                    certificate.host
                )
            });
            let unrevoked = ended.iter().filter(|certificate| certificate.unrevoked);
            let refusals = unrevoked.map(|certificate| {
                format!(
                    "`{}` has a new key, but the CA refuses to revoke an old certificate: ask its \
                     operator to do that",
                    certificate.host
                )
            });
            return Ok(Look::Done(lines.chain(refusals).collect()));
        }
        Ok(Look::Pending)
    })
    .await
}

async fn ls(client: &Client, style: &ListStyle<'_>) -> Result<()> {
    let all = client.v1(&LIST, &[]).send().await?;
    let rows = list::rows(all.iter().map(|one| {
        let issued = one.issued.as_ref();
        json!({
            "Host": one.host,
            "State": one.state,
            "Source": one.source,
            "Issuer": issued.map_or("", |it| it.issuer.as_str()),
            "Expires": issued.and_then(|it| it.not_after.get(..16)).unwrap_or_default().replace('T', " "),
            "Problem": one.problem.as_deref().unwrap_or_default(),
        })
    }));
    print(&list::render(&rows, COLUMNS, &[], style)?)?;
    if style.format.is_none() && style.quiet.is_none() {
        all.iter().flat_map(|one| &one.problem).for_each(|problem| eprintln!("{problem}"));
    }
    Ok(())
}

/// Returns the DNS settings with the options applied. When the provider changes, none of its
/// settings are kept, so that one provider's token is never sent to another's URL.
fn changed_dns(current: DnsSettings, args: &ConfigArgs) -> DnsSettings {
    let providers = [
        (&args.dns_cloudflare, current.cloudflare.is_some()),
        (&args.dns_hetzner, current.hetzner.is_some()),
        (&args.dns_server, current.server.is_some()),
        (&args.dns_hook, current.hook.is_some()),
    ];
    let named =
        providers.into_iter().find_map(|(new, is_current)| Some((new.as_ref()?, is_current)));
    let old = match named {
        Some((new, true)) if new.is_empty() => DnsSettings::default(),
        Some((new, false)) if !new.is_empty() => DnsSettings {
            wait_seconds: current.wait_seconds,
            all: current.all,
            ..Default::default()
        },
        _ => current,
    };
    let text = |new: &Option<String>, old| new.clone().or(old).filter(|text| !text.is_empty());
    DnsSettings {
        cloudflare: text(&args.dns_cloudflare, old.cloudflare),
        hetzner: text(&args.dns_hetzner, old.hetzner),
        api: text(&args.dns_api, old.api),
        server: text(&args.dns_server, old.server),
        key: args.dns_key.clone().or(old.key),
        algorithm: text(&args.dns_algorithm, old.algorithm),
        hook: text(&args.dns_hook, old.hook),
        hook_secret: text(&args.dns_hook_secret, old.hook_secret),
        wait_seconds: args.dns_wait.or(old.wait_seconds),
        all: args.dns_all.unwrap_or(old.all),
    }
}

/// The settings with the options applied.
fn changed(current: AcmeSettings, args: ConfigArgs) -> Result<AcmeSettings> {
    let current = if args.reset { AcmeSettings::default() } else { current };
    let text = |new: Option<String>, old| new.or(old).filter(|it| !it.is_empty());
    let read = |path: &std::path::Path| {
        std::fs::read_to_string(path).map_err(CliError::file("read", path))
    };
    let roots = args.directory_roots.as_deref().map(read).transpose()?;
    let dns = changed_dns(current.dns.unwrap_or_default(), &args);
    // An external account binding is valid at one ACME CA only, so the old one is dropped if the
    // directory changes.
    let is_same = args.directory.is_none() || args.directory == current.directory;
    Ok(AcmeSettings {
        directory: text(args.directory, current.directory),
        directory_roots: text(roots, current.directory_roots),
        email: text(args.email, current.email),
        profile: text(args.profile, current.profile),
        binding: args.binding.or(current.binding.filter(|_| is_same)),
        dns: Some(dns).filter(|dns| *dns != DnsSettings::default()),
        skip_check: args.skip_check.unwrap_or(current.skip_check),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_cloudflare() -> DnsSettings {
        DnsSettings {
            cloudflare: Some("old".to_owned()),
            api: Some("https://gateway.test".to_owned()),
            wait_seconds: Some(5),
            ..DnsSettings::default()
        }
    }

    #[test]
    fn another_provider_does_not_inherit_the_url() {
        let hetzner = Some("new".to_owned());
        let args = ConfigArgs { dns_hetzner: hetzner.clone(), ..ConfigArgs::default() };
        let expected = DnsSettings { hetzner, wait_seconds: Some(5), ..DnsSettings::default() };
        assert_eq!(changed_dns(at_cloudflare(), &args), expected);
    }

    #[test]
    fn an_empty_value_removes_only_its_own_provider() {
        let own = ConfigArgs { dns_cloudflare: Some(String::new()), ..ConfigArgs::default() };
        assert_eq!(changed_dns(at_cloudflare(), &own), DnsSettings::default());
        let other = ConfigArgs { dns_hetzner: Some(String::new()), ..ConfigArgs::default() };
        assert_eq!(changed_dns(at_cloudflare(), &other), at_cloudflare());
    }
}
