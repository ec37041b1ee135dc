//! `shoal access provider …`: the OpenID Connect providers.

use crate::args::alert::TableArgs;
use crate::args::provider::{AddArgs, ProviderCommand};
use crate::client::Client;
use crate::commands::{for_each, print};
use crate::error::{CliError, Result};
use crate::render::list::{self, Column, ListStyle};
use serde_json::json;
use shoal_wire::v1::provider::{
    ADD_PROVIDER, NewProvider, PROVIDERS, REMOVE_PROVIDER, RemoveProviderQuery,
};
use std::path::Path;

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("TYPE", "Type"),
    ("ISSUER", "Issuer"),
    ("CLIENT", "ClientID"),
    ("USERS", "Users"),
];

pub(super) async fn dispatch(client: &Client, command: ProviderCommand) -> Result<()> {
    match command {
        ProviderCommand::Add(args) => add(client, args).await,
        ProviderCommand::Ls(args) => ls(client, &args).await,
        ProviderCommand::Rm { names, force } => {
            let query = RemoveProviderQuery { force };
            for_each(&names, async |name| {
                let removed = client.v1(&REMOVE_PROVIDER, &[name]).query(&query).send().await?;
                for warning in removed.warnings {
                    eprintln!("WARNING: {warning}");
                }
                print(&format!("{name}\n"))
            })
            .await
        }
    }
}

async fn add(client: &Client, args: AddArgs) -> Result<()> {
    let AddArgs { name, kind, issuer, client_id, client_secret_file, scopes, ca, replace } = args;
    let new = NewProvider {
        name,
        r#type: kind,
        issuer,
        client_id,
        client_secret: client_secret_file.as_deref().map(read).transpose()?,
        scopes: (!scopes.is_empty()).then_some(scopes),
        ca: ca.as_deref().map(read).transpose()?,
        replace,
    };
    let added = client.v1(&ADD_PROVIDER, &[]).body(&new).send().await?;
    added.warnings.iter().for_each(|warning| eprintln!("WARNING: {warning}"));
    if let Some(url) = added.redirect_url {
        eprintln!("At the provider, allow the device flow, and this redirect URL: {url}");
    }
    eprintln!("Specify who may log in with `shoal user add NAME --provider {}`.", new.name);
    print(&format!("{}\n", new.name))
}

fn read(path: &Path) -> Result<String> {
    let text = if path == Path::new("-") {
        std::io::read_to_string(std::io::stdin()).map_err(CliError::io("read standard input"))?
    } else {
        std::fs::read_to_string(path).map_err(CliError::file("read", path))?
    };
    Ok(text.trim().to_owned())
}

async fn ls(client: &Client, args: &TableArgs) -> Result<()> {
    let all = client.v1(&PROVIDERS, &[]).send().await?;
    let rows = list::rows(all.iter().map(|provider| {
        json!({
            "Name": provider.name,
            "Type": provider.r#type,
            "Issuer": provider.issuer,
            "ClientID": provider.client_id.as_deref().unwrap_or_default(),
            "Scopes": provider.scopes.join(","),
            "Users": provider.users.len(),
        })
    }));
    let style = ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some("Name") };
    print(&list::render(&rows, COLUMNS, &[], &style)?)
}
