//! `shoal secret …` and `shoal config …`

use crate::args::ListArgs;
use crate::args::secret::{SecretCommand, UpdateArgs};
use crate::client::Client;
use crate::commands::change::{Attempt, until_current};
use crate::commands::{describe_each, filters, for_each, print, style};
use crate::error::{CliError, Result};
use crate::json::{number, text};
use crate::render::list::{self, Column};
use crate::render::{self, human};
use crate::spec::parse;
use crate::spec::removal::Flag;
use crate::spec::secret::FileChanges;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::Method;
use serde_json::{Value, json};
use shoal_model::secret::{OnChange, SecretKind};
use std::collections::HashMap;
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
            "--driver `{driver}`: plugins are not supported: the managers keep every {kind}"
        ))),
        SecretCommand::Create { labels, template_driver, on_change, name, file, driver: None } => {
            let spec = json!({
                "Name": name,
                "Labels": with_on_change(&labels, on_change.as_ref()),
                "Data": data(kind, &file)?,
                "Templating": template_driver.map(|name| json!({ "Name": name })),
            });
            let made: Value = client.post(&[path, "create"]).body(&spec).json().await?;
            print(&format!("{}\n", text(&made["ID"])))
        }
        SecretCommand::Update(args) => update(client, kind, &args).await,
        SecretCommand::Ls(args) => ls(client, kind, &args).await,
        SecretCommand::Inspect { format, pretty, names } => {
            let describe: fn(&Value) -> String = match kind {
                SecretKind::Secret => render::pretty::secret,
                SecretKind::Config => render::pretty::config,
            };
            describe_each(&names, (&format, pretty), describe, async |name| {
                find(client, kind, name).await
            })
            .await
        }
        SecretCommand::Rm { names } => {
            for_each(&names, async |name| {
                client.delete(&[path, name]).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
    }
}

/// Finds what `--secret` or `--config`, or their `-add`, name.
pub(super) async fn resolve(
    client: &Client,
    kind: SecretKind,
    add: &[String],
) -> Result<FileChanges> {
    let mut added = Vec::new();
    for flag in add {
        let (source, file) = crate::spec::secret::file(kind, flag)?;
        let found = find(client, kind, &source).await?;
        let (id, name) = (format!("{}ID", kind.field()), format!("{}Name", kind.field()));
        added.push(json!({ "File": file, id: found["ID"], name: found["Spec"]["Name"] }));
    }
    Ok(FileChanges { kind, added })
}

async fn find(client: &Client, kind: SecretKind, name: &str) -> Result<Value> {
    client.get(&[&format!("{kind}s"), name]).json().await
}

async fn update(client: &Client, kind: SecretKind, args: &UpdateArgs) -> Result<()> {
    let data = args.file.as_deref().map(|file| data(kind, file)).transpose()?;
    until_current(async || {
        let mut found = find(client, kind, &args.name).await?;
        let mut spec = found["Spec"].take();
        spec["Data"] = json!(data);
        let old = crate::json::fields(&spec["Labels"]);
        let mut labels = old.map(|(key, value)| (key.clone(), text(value).to_owned())).collect();
        Flag("--label-rm", &args.label_rm).remove_pairs(&mut labels)?;
        labels.extend(with_on_change(&args.label_add, args.on_change.as_ref()));
        spec["Labels"] = labels.into_iter().collect();
        let version = number(&found["Version"]["Index"]);
        let path = format!("/{kind}s/{}/update?version={version}", text(&found["ID"]));
        Attempt::of(version, client.own(Method::POST, &path).body(&spec).send().await)
    })
    .await?;
    print(&format!("{}\n", args.name))
}

async fn ls(client: &Client, kind: SecretKind, args: &ListArgs) -> Result<()> {
    let query = json!({ "filters": filters(&args.filters)?.map(|it| json!(it).to_string()) });
    let mut all: Vec<Value> = client.get(&[&format!("{kind}s")]).query(&query).json().await?;
    all.sort_by_cached_key(|one| human::natural_order(text(&one["Spec"]["Name"])));
    let ago = |at: &Value| {
        human::parse(text(at))
            .map(|at| human::since(at, std::time::SystemTime::now().into()) + " ago")
    };
    let rows = list::rows(all.iter().map(|one| {
        json!({
            "ID": one["ID"],
            "Name": one["Spec"]["Name"],
            "Driver": text(&one["Spec"]["Driver"]["Name"]),
            "Labels": one["Spec"]["Labels"],
            "Revision": one["Shoal"]["Revision"],
            "CreatedAt": ago(&one["CreatedAt"]),
            "UpdatedAt": ago(&one["UpdatedAt"]),
        })
    }));
    let mut columns = COLUMNS.to_vec();
    columns.retain(|(_, field)| kind == SecretKind::Secret || *field != "Driver");
    print(&list::render(&rows, &columns, &[], &style(args, &format!("{kind}Format"), "ID"))?)
}

fn with_on_change(labels: &[String], on_change: Option<&OnChange>) -> HashMap<String, String> {
    let mut labels = parse::pairs(labels);
    labels.extend(on_change.map(|it| (OnChange::LABEL.to_owned(), it.to_string())));
    labels
}

/// The file in base64. Of one that is too large, just enough for the daemon to refuse it.
fn data(kind: SecretKind, file: &Path) -> Result<String> {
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
    Ok(BASE64_STANDARD.encode(bytes))
}
