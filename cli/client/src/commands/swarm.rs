//! Membership: init, join, join-token, leave.

use crate::args::cluster::{Availability, InitArgs, JoinArgs, JoinTokenArgs, LeaveArgs, Role};
use crate::args::groups::{SwarmCommand, SwarmGroup};
use crate::client::Client;
use crate::commands::{authority, backup, print};
use crate::error::{CliError, Result};
use crate::spec::parse;
use bollard_stubs::models::{
    Swarm, SwarmInfo, SwarmInitRequest, SwarmJoinRequest, SwarmSpec, SwarmSpecEncryptionConfig,
};
use bollard_stubs::query_parameters::LeaveSwarmOptions;
use clap::ValueEnum as _;
use serde_json::{Value, json};
use shoal_wire::v1::cluster::{self as wire, RotateTokenQuery, TokenState};
use std::collections::HashMap;

/// Labels of the cluster through which Docker's API carries settings that it has no field for.
const LABEL_MESH_POOL: &str = "shoal.mesh-pool";
const LABEL_KEY_ROTATION: &str = "shoal.key-rotation";

pub(super) async fn dispatch(client: &Client, command: SwarmGroup) -> Result<()> {
    match command {
        SwarmGroup::Membership(SwarmCommand::Init(args)) => init(client, args).await,
        SwarmGroup::Membership(SwarmCommand::Join(args)) => join(client, args).await,
        SwarmGroup::Membership(SwarmCommand::JoinToken(args)) => join_token(client, args).await,
        SwarmGroup::Membership(SwarmCommand::Leave(args)) => leave(client, args).await,
        SwarmGroup::Update(args) => authority::update(client, args).await,
        SwarmGroup::Unlock => authority::unlock(client).await,
        SwarmGroup::UnlockKey { rotate, quiet } => {
            authority::unlock_key(client, rotate, quiet).await
        }
        SwarmGroup::Ca(args) => authority::ca(client, args).await,
        SwarmGroup::Backup(args) => backup::write(client, args).await,
        SwarmGroup::Restore(args) => backup::restore(client, args).await,
    }
}

pub(crate) async fn init(client: &Client, args: InitArgs) -> Result<()> {
    if args.dry_run {
        return backup::preview(client).await;
    }
    let mut labels = HashMap::new();
    if let Some(pool) = args.mesh_pool {
        labels.insert(LABEL_MESH_POOL.to_owned(), pool);
    }
    if let Some(span) = args.key_rotation {
        parse::duration("--key-rotation", &span)?;
        labels.insert(LABEL_KEY_ROTATION.to_owned(), span);
    }
    let request = SwarmInitRequest {
        force_new_cluster: args.force_new_cluster.then_some(true),
        listen_addr: args.listen_addr,
        advertise_addr: args.advertise_addr,
        data_path_addr: args.data_path_addr,
        default_addr_pool: (!args.address_pools.is_empty()).then_some(args.address_pools),
        data_path_port: args.data_path_port.map(u32::from),
        subnet_size: args.subnet_length.map(u32::from),
        spec: Some(SwarmSpec {
            labels: Some(labels),
            encryption_config: Some(SwarmSpecEncryptionConfig {
                auto_lock_managers: Some(args.autolock),
            }),
            ..SwarmSpec::default()
        }),
    };
    let mut request = with_availability(json!(request), args.availability);
    authority::apply_settings(&mut request["Spec"], &args.settings)?;
    let node = client.post(&["swarm", "init"]).body(&request).json::<String>().await?;
    let node = node.trim().trim_matches('"').to_owned();
    print(&format!("Swarm initialized: current node ({node}) is now a manager.\n\n"))?;
    print("To add a worker to this swarm, run the following command:\n\n")?;
    print_join_command(client, Role::Worker).await?;
    print(
        "\nTo add a manager to this swarm, run 'shoal join-token manager' and follow the instructions.\n",
    )?;
    if args.autolock {
        print("\n")?;
        authority::unlock_key(client, false, false).await?;
    }
    Ok(())
}

/// Docker's published schema lacks this field.
fn with_availability(mut request: Value, availability: Option<Availability>) -> Value {
    if let Some(word) = availability.and_then(|it| it.to_possible_value()) {
        request["Availability"] = json!(word.get_name());
    }
    request
}

pub(crate) async fn join(client: &Client, args: JoinArgs) -> Result<()> {
    let role = if args.token.split('-').count() >= 4 { "the swarm" } else { "a swarm" };
    let request = SwarmJoinRequest {
        listen_addr: args.listen_addr,
        advertise_addr: args.advertise_addr,
        data_path_addr: args.data_path_addr,
        remote_addrs: Some(vec![args.remote]),
        join_token: Some(args.token),
    };
    let request = with_availability(json!(request), args.availability);
    client.post(&["swarm", "join"]).body(&request).send().await?;
    let manager = membership(client).await?.control_available.unwrap_or(false);
    let kind = if manager { "manager" } else { "worker" };
    print(&format!("This node joined {role} as a {kind}.\n"))
}

/// The cluster's section of `info`.
#[derive(serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Info {
    #[serde(default)]
    swarm: SwarmInfo,
}

/// This node's place in its cluster.
pub(crate) async fn membership(client: &Client) -> Result<SwarmInfo> {
    Ok(client.get(&["info"]).json::<Info>().await?.swarm)
}

const fn role_word(role: Role) -> &'static str {
    match role {
        Role::Worker => "worker",
        Role::Manager => "manager",
    }
}

async fn token(client: &Client, role: Role) -> Result<String> {
    let tokens = client.get(&["swarm"]).json::<Swarm>().await?.join_tokens.unwrap_or_default();
    let token = match role {
        Role::Worker => tokens.worker,
        Role::Manager => tokens.manager,
    };
    token.ok_or_else(|| CliError::Protocol("the response contains no token".to_owned()))
}

pub(crate) async fn join_token(client: &Client, args: JoinTokenArgs) -> Result<()> {
    if args.rotate {
        let expires = args.expires.as_ref().map(|text| parse::duration("--expires", text));
        let query = RotateTokenQuery {
            role: if matches!(args.role, Role::Worker) {
                wire::Role::Worker
            } else {
                wire::Role::Manager
            },
            expires_seconds: expires
                .transpose()?
                .map(|ns| u64::try_from(ns / 1_000_000_000).unwrap_or(0)),
            uses: args.uses,
        };
        client.v1(&wire::ROTATE_TOKEN, &[]).query(&query).send().await?;
        if !args.quiet {
            print(&format!("Successfully rotated {} join token.\n\n", role_word(args.role)))?;
        }
    }
    let role = role_word(args.role);
    let states = client.v1(&wire::TOKENS, &[]).send().await?;
    let fault = match if matches!(args.role, Role::Worker) { states.worker } else { states.manager }
    {
        TokenState::Valid => None,
        TokenState::Expired => Some("has expired"),
        TokenState::UsedUp => Some("is used up"),
    };
    if let Some(fault) = fault {
        eprintln!("This token {fault}: create a new one with `shoal join-token --rotate {role}`.");
    }
    if args.quiet {
        return print(&(token(client, args.role).await? + "\n"));
    }
    print(&format!("To add a {role} to this swarm, run the following command:\n\n"))?;
    print_join_command(client, args.role).await?;
    print("\n")
}

async fn print_join_command(client: &Client, role: Role) -> Result<()> {
    let token = token(client, role).await?;
    let swarm = membership(client).await?;
    let own = swarm.remote_managers.unwrap_or_default().into_iter().find_map(|peer| peer.addr);
    let address = own.or(swarm.node_addr).unwrap_or_default();
    print(&format!("    shoal join --token {token} {address}\n"))
}

pub(crate) async fn leave(client: &Client, args: LeaveArgs) -> Result<()> {
    client.post(&["swarm", "leave"]).query(&LeaveSwarmOptions { force: args.force }).send().await?;
    print("Node left the swarm.\n")
}
