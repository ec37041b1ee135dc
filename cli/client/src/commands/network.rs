//! `shoal network …`

use crate::args::ListArgs;
use crate::args::network::{CreateArgs, NetworkCommand};
use crate::client::Client;
use crate::commands::prune::{Unused, prune};
use crate::commands::{filters, for_each, inspect_each, print, short_id, style};
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, Column};
use crate::spec;
use serde_json::json;
use shoal_wire::docker::network::{Network, NetworkCreated, NetworkDisconnect};
use shoal_wire::v1::ErrorCode;

const COLUMNS: &[Column] =
    &[("NETWORK ID", "ID"), ("NAME", "Name"), ("DRIVER", "Driver"), ("SCOPE", "Scope")];
const RAW: &str = "network_id: {{.ID}}\nname: {{.Name}}\ndriver: {{.Driver}}\nscope: {{.Scope}}\n";

pub(crate) async fn dispatch(client: &Client, command: NetworkCommand) -> Result<()> {
    match command {
        NetworkCommand::Create(args) => create(client, &args).await,
        NetworkCommand::Ls(args) => ls(client, args).await,
        NetworkCommand::Inspect { format, verbose, networks } => {
            let query = [("verbose", verbose)];
            inspect_each(&networks, &format, async |name| {
                client.get(&["networks", name]).query(&query).json().await
            })
            .await
        }
        NetworkCommand::Rm { force, networks } => {
            for_each(&networks, async |name| {
                match client.delete(&["networks", name]).send().await {
                    Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) if force => Ok(()),
                    Err(err) => Err(err),
                    Ok(()) => print(&format!("{name}\n")),
                }
            })
            .await
        }
        NetworkCommand::Connect(args) => {
            let request = spec::network::connection(&args)?;
            let connected =
                client.post(&["networks", &args.network, "connect"]).body(&request).send();
            Ok(connected.await?)
        }
        NetworkCommand::Disconnect { force, network, container } => {
            let request = NetworkDisconnect { container, force };
            Ok(client.post(&["networks", &network, "disconnect"]).body(&request).send().await?)
        }
        NetworkCommand::Prune(args) => prune(client, &[Unused::Networks], args.prune).await,
    }
}

async fn create(client: &Client, args: &CreateArgs) -> Result<()> {
    let request = spec::network::create(args)?;
    let created =
        client.post(&["networks", "create"]).body(&request).json::<NetworkCreated>().await?;
    if !created.warning.is_empty() {
        eprintln!("WARNING: {}", created.warning);
    }
    print(&format!("{}\n", created.id))
}

async fn ls(client: &Client, args: ListArgs) -> Result<()> {
    let options = [("filters", filters(&args.filters)?)];
    let mut networks = client.get(&["networks"]).query(&options).json::<Vec<Network>>().await?;
    networks.sort_by_key(|network| human::natural_order(&network.name));
    print(&listed(&networks, &args)?)
}

fn listed(networks: &[Network], args: &ListArgs) -> Result<String> {
    let rows = list::rows(networks.iter().map(|network| row(network, args.no_trunc)));
    list::render(&rows, COLUMNS, &[], &style(args, "networksFormat", "ID").with_raw(RAW))
}

fn row(network: &Network, no_trunc: bool) -> serde_json::Value {
    let id = network.id.clone();
    json!({
        "ID": if no_trunc { id } else { short_id(&id) },
        "Name": network.name,
        "Driver": network.driver,
        "Scope": network.scope,
        "IPv4": network.enable_ipv4.to_string(),
        "IPv6": network.enable_ipv6.to_string(),
        "Internal": network.internal.to_string(),
        "Labels": network.labels,
        "CreatedAt": human::parse(&network.created).map(crate::local_time::absolute),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(name: &str, driver: &str, scope: &str) -> Network {
        Network {
            id: format!("{name}abcdefghijklmnop"),
            name: name.to_owned(),
            driver: driver.to_owned(),
            scope: scope.to_owned(),
            enable_ipv4: true,
            ..Network::default()
        }
    }

    #[test]
    fn networks_are_listed_as_docker_lists_them() {
        let args = |format: Option<&str>, quiet| ListArgs {
            format: format.map(str::to_owned),
            filters: Vec::new(),
            quiet,
            no_trunc: false,
        };
        let networks =
            [network("backend", "overlay", "swarm"), network("bridge", "bridge", "local")];
        assert_eq!(
            listed(&networks, &args(None, false)).unwrap(),
            "NETWORK ID     NAME      DRIVER    SCOPE\n\
             backendabcde   backend   overlay   swarm\n\
             bridgeabcdef   bridge    bridge    local\n"
        );
        assert_eq!(listed(&networks, &args(None, true)).unwrap(), "backendabcde\nbridgeabcdef\n");
        let template = args(Some("{{.Name}} {{.IPv6}}"), false);
        assert_eq!(listed(&networks, &template).unwrap(), "backend false\nbridge false\n");
    }
}
