//! `shoal registry`: queries a registry's contents. The daemon makes the requests, with its own CAs
//! and proxies.

use crate::args::image::RegistryCommand;
use crate::client::Client;
use crate::commands::registry::credentials;
use crate::commands::{for_each, print};
use crate::error::{CliError, Result};
use crate::render::list::{self, ListStyle};
use serde::de::DeserializeOwned;
use shoal_model::image::reference::Reference;
use shoal_wire::v1::Endpoint;
use shoal_wire::v1::image::{DELETE_MANIFEST, ImageQuery, REFERRERS, REPOSITORIES, TAGS};

pub(crate) async fn dispatch(client: &Client, command: RegistryCommand) -> Result<()> {
    let (list, name) = match command {
        RegistryCommand::Ls { server } => {
            let name = format!("{server}/any");
            // Refuse an argument that does not parse as a registry host, because it would be
            // interpreted as a Docker Hub user.
            if !Reference::parse(&name).is_ok_and(|name| name.registry() == server) {
                return Err(CliError::Usage(format!(
                    "`{server}` is not a registry: expected HOST[:PORT]"
                )));
            }
            (&REPOSITORIES, name)
        }
        RegistryCommand::Tags { repository } => (&TAGS, repository),
        RegistryCommand::Referrers { format, image } => {
            let mut found = ask(client, &REFERRERS, &image).await?;
            for it in &mut found {
                for text in [&mut it.digest, &mut it.artifact_type, &mut it.media_type] {
                    *text = one_line(text);
                }
            }
            let rows = list::rows(found.iter().filter_map(|it| serde_json::to_value(it).ok()));
            let columns = [("DIGEST", "Digest"), ("ARTIFACT TYPE", "ArtifactType")];
            let style = ListStyle { format: format.as_deref(), quiet: None };
            return print(&list::render(&rows, &columns, &[], &style)?);
        }
        RegistryCommand::Rm { images } => {
            return for_each(&images, async |name| {
                if super::image::is_bare(name) {
                    return Err(CliError::Usage(format!("`{name}` needs a tag or a digest")));
                }
                let gone = ask(client, &DELETE_MANIFEST, name).await?;
                print(&format!("Deleted: {}\n", gone.deleted))
            })
            .await;
        }
    };
    let found = ask(client, list, &name).await?;
    let mut lines: Vec<_> = found.iter().map(|name| one_line(name) + "\n").collect();
    lines.sort();
    print(&lines.concat())
}

async fn ask<A: DeserializeOwned>(
    client: &Client,
    endpoint: &Endpoint<A, ImageQuery>,
    name: &str,
) -> Result<A> {
    let query = ImageQuery { name: name.to_owned() };
    let auth = credentials(name)?;
    client.v1(endpoint, &[]).query(&query).with(|call| call.registry_auth(auth)).send().await
}

/// Sanitizes text from a registry into one line, so that it can't control the user's terminal.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
