//! `shoal secret …` and `shoal config …`

use crate::args::ListArgs;
use crate::args::secret::{SecretCommand, UpdateArgs};
use crate::client::Client;
use crate::commands::change::{Attempt, until_current};
use crate::commands::{describe_each, filtered, for_each, print, style};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column};
use crate::render::{self, human};
use crate::spec::parse;
use crate::spec::removal::Flag;
use serde_json::json;
use shoal_model::secret::SecretKind;
use shoal_wire::docker::secret::{Secret, SecretSpec};
use shoal_wire::docker::settings::{AS_FIELDS, STRICT, SecretSettings};
use shoal_wire::docker::task_spec::FileReference;
use shoal_wire::docker::value::{Base64, Created, Driver};
use shoal_wire::v1::cluster::{UPDATE_CONFIG, UPDATE_SECRET, VersionQuery};
use std::io::Read;
use std::path::Path;

const COLUMNS: [Column; 5] = [
    ("ID", "ID"),
    ("NAME", "Name"),
    ("DRIVER", "Driver"),
    ("CREATED", "CreatedAt"),
    ("UPDATED", "UpdatedAt"),
];

pub(super) async fn dispatch(
    client: &Client,
    kind: SecretKind,
    command: SecretCommand,
) -> Result<()> {
    let path = &format!("{kind}s");
    match command {
        SecretCommand::Create { driver: Some(driver), .. } => Err(CliError::Refused(format!(
            "--driver `{driver}`: plugins are not supported; every {kind} is stored on the \
             managers"
        ))),
        SecretCommand::Create { labels, template_driver, on_change, name, file, driver: None } => {
            let spec = SecretSpec {
                name,
                labels: parse::pairs(&labels).into_iter().collect(),
                data: Some(data(kind, &file)?),
                templating: template_driver.map(|name| Driver { name, ..Driver::default() }),
                driver: None,
                shoal: SecretSettings { on_change: on_change.map(|it| it.to_string()) },
            };
            let made: Created = client.post(&[path, "create"]).body(&spec).json().await?;
            print(&format!("{}\n", made.id))
        }
        SecretCommand::Update(args) => update(client, kind, &args).await,
        SecretCommand::Ls(args) => ls(client, kind, &args).await,
        SecretCommand::Inspect { format, pretty, names } => {
            let describe: fn(&Secret) -> String = match kind {
                SecretKind::Secret => render::pretty::secret,
                SecretKind::Config => render::pretty::config,
            };
            describe_each(&names, (&format, pretty), describe, async |name| {
                client.get(&[path, name]).json().await
            })
            .await
        }
        SecretCommand::Rm { force, names } => {
            for_each(&names, async |name| {
                client.delete(&[path, name]).query(&[(STRICT, !force)]).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
    }
}

/// Looks up the secrets or configs named by `--secret`, `--config`, `--secret-add` or
/// `--config-add`.
pub(super) async fn resolve(
    client: &Client,
    kind: SecretKind,
    add: &[String],
) -> Result<Vec<FileReference>> {
    let mut added = Vec::new();
    for flag in add {
        let (source, file) = crate::spec::secret::file(kind, flag)?;
        let found = find(client, kind, &source).await?;
        added.push(FileReference { id: found.id, name: found.spec.name, file, runtime: None });
    }
    Ok(added)
}

async fn find(client: &Client, kind: SecretKind, name: &str) -> Result<Secret> {
    client.get(&[&format!("{kind}s"), name]).query(&[(AS_FIELDS, true)]).json().await
}

async fn update(client: &Client, kind: SecretKind, args: &UpdateArgs) -> Result<()> {
    let data = args.file.as_deref().map(|file| data(kind, file)).transpose()?;
    until_current(async || {
        let Secret { id, version, mut spec, .. } = find(client, kind, &args.name).await?;
        spec.data.clone_from(&data);
        Flag("--label-rm", &args.label_rm).remove_labels(&mut spec, |spec| &mut spec.labels)?;
        spec.labels.extend(parse::pairs(&args.label_add));
        spec.shoal.on_change =
            args.on_change.as_ref().map(ToString::to_string).or(spec.shoal.on_change);
        let version = version.index;
        let endpoint = if kind == SecretKind::Secret { &UPDATE_SECRET } else { &UPDATE_CONFIG };
        let call = client.v1(endpoint, &[&id]).query(&VersionQuery { version });
        Attempt::of(version, call.raw().body(&spec).send().await)
    })
    .await?;
    print(&format!("{}\n", args.name))
}

async fn ls(client: &Client, kind: SecretKind, args: &ListArgs) -> Result<()> {
    let call = filtered(client.get(&[&format!("{kind}s")]), &args.filters)?;
    let mut all: Vec<Secret> = call.json().await?;
    all.sort_by_cached_key(|one| human::natural_order(&one.spec.name));
    let ago = |at: &str| {
        human::parse(at).map(|at| human::since(at, std::time::SystemTime::now().into()) + " ago")
    };
    let rows = list::rows(all.iter().map(|one| {
        json!({
            "ID": one.id,
            "Name": one.spec.name,
            "Driver": one.spec.driver.clone().unwrap_or_default().name,
            "Labels": one.spec.labels,
            "Revision": one.shoal.revision,
            "CreatedAt": ago(&one.created_at),
            "UpdatedAt": ago(&one.updated_at),
        })
    }));
    let mut columns = COLUMNS.to_vec();
    columns.retain(|(_, field)| kind == SecretKind::Secret || *field != "Driver");
    print(&list::render(&rows, &columns, &[], &style(args, &format!("{kind}Format"), "ID"))?)
}

/// Reads the file. If it is too large, reads just enough for the daemon to reject it.
fn data(kind: SecretKind, file: &Path) -> Result<Base64> {
    let source: Box<dyn Read> = match file.to_str() {
        Some("-") => Box::new(std::io::stdin()),
        _ => Box::new(std::fs::File::open(file).map_err(CliError::file("open", file))?),
    };
    let mut bytes = Vec::new();
    source
        .take(kind.bytes_max() as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(CliError::file("read", file))?;
    if bytes.is_empty() {
        return Err(CliError::Usage(format!(
            "error reading from {}: data is empty",
            file.display()
        )));
    }
    Ok(Base64(bytes))
}
