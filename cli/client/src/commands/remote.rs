//! `shoal registry`: queries a registry's contents. The daemon makes the requests, with its own CAs and proxies.

use crate::args::image::RegistryCommand;
use crate::client::{Call, Client};
use crate::commands::registry::credentials;
use crate::commands::{for_each, print};
use crate::error::{CliError, Result};
use crate::json::text;
use crate::render::images::{self, one_line};
use crate::render::list::{self, ListStyle};
use hyper::Method;
use serde_json::{Value, json};
use shoal_model::reference::Reference;

pub(crate) async fn dispatch(client: &Client, command: RegistryCommand) -> Result<()> {
    let call = |method, path: &str, name: &str| -> Result<Call> {
        let call = client.own(method, &format!("/registry/{path}")).query(&json!({"name": name}));
        Ok(call.registry_auth(credentials(name)?))
    };
    let (list, name) = match command {
        RegistryCommand::Ls { server } => {
            let name = format!("{server}/any");
            // Any other word would be taken for a user of Docker Hub.
            if !Reference::parse(&name).is_ok_and(|name| name.registry() == server) {
                return Err(CliError::Usage(format!(
                    "`{server}` is not a registry: expected HOST[:PORT]"
                )));
            }
            ("repositories", name)
        }
        RegistryCommand::Tags { repository } => ("tags", repository),
        RegistryCommand::Referrers { format, image } => {
            let found: Vec<shoal_wire::docker::image::Descriptor> =
                call(Method::GET, "referrers", &image)?.json().await?;
            let rows = list::rows(found.iter().map(images::referrer_row));
            let columns = [("DIGEST", "Digest"), ("ARTIFACT TYPE", "ArtifactType")];
            let style = ListStyle { format: format.as_deref(), quiet: None };
            return print(&list::render(&rows, &columns, &[], &style)?);
        }
        RegistryCommand::Rm { images } => {
            return for_each(&images, async |name| {
                if super::image::is_bare(name) {
                    return Err(CliError::Usage(format!("`{name}` needs a tag or a digest")));
                }
                let gone: Value = call(Method::DELETE, "manifest", name)?.json().await?;
                print(&format!("Deleted: {}\n", text(&gone["Deleted"])))
            })
            .await;
        }
    };
    let found: Vec<String> = call(Method::GET, list, &name)?.json().await?;
    let mut lines: Vec<_> = found.iter().map(|name| one_line(name, true) + "\n").collect();
    lines.sort();
    print(&lines.concat())
}
