//! Membership: init, join, join-token, leave.

use crate::args::cluster::{
    Availability, FoundingFlags, InitArgs, JoinArgs, JoinTokenArgs, LeaveArgs, Role,
};
use crate::args::groups::{SwarmCommand, SwarmGroup};
use crate::client::Client;
use crate::commands::{authority, backup, print};
use crate::error::{CliError, Result};
use crate::membership::membership;
use crate::spec::{parse, settings};
use shoal_wire::docker::labels::{Form, SECONDS};
use shoal_wire::docker::node;
use shoal_wire::docker::swarm::{InitRequest, JoinRequest, Swarm, SwarmSpec};
use shoal_wire::docker::value::Sensitive;
use shoal_wire::v1::cluster::{self as v1, RotateTokenQuery, TokenState};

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
    let request =
        InitRequest { force_new_cluster: args.force_new_cluster, ..init_request(args.founding)? };
    let node = client.post(&["swarm", "init"]).body(&request).json::<String>().await?;
    let node = node.trim().trim_matches('"').to_owned();
    print(&format!("Swarm initialized: current node ({node}) is now a manager.\n\n"))?;
    if request.force_new_cluster {
        print(
            "Lost machines may still be shown as up for a moment. For each one that stays off, run \
             'shoal node declare-off NODE', so that no volume waits for it.\n\n",
        )?;
        super::user::warn_of_old_logins(client).await;
    }
    print_join_command(client, Role::Worker).await?;
    print(
        "\nTo add a manager to this swarm, run 'shoal join-token manager' and follow the instructions.\n",
    )?;
    if request.auto_lock_managers {
        print("\n")?;
        authority::unlock_key(client, false, false).await?;
    }
    Ok(())
}

pub(crate) fn init_request(args: FoundingFlags) -> Result<InitRequest> {
    let mut spec = SwarmSpec::default();
    let block = Form::plain("a block such as 10.20.0.0/16");
    spec.shoal.mesh_pool = settings::read("--mesh-pool", &args.mesh_pool, block)?;
    spec.shoal.key_rotation_seconds =
        settings::read("--key-rotation", &args.key_rotation, SECONDS)?;
    authority::apply_settings(&mut spec, &args.settings)?;
    Ok(InitRequest {
        spec,
        force_new_cluster: false,
        listen_addr: args.listen_addr.unwrap_or_default(),
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        data_path_addr: args.data_path_addr.unwrap_or_default(),
        default_addr_pool: args.address_pools,
        data_path_port: args.data_path_port.unwrap_or_default(),
        subnet_size: args.subnet_length.unwrap_or_default(),
        auto_lock_managers: args.autolock,
        availability: args.availability.map(availability),
    })
}

pub(super) const fn availability(flag: Availability) -> node::Availability {
    match flag {
        Availability::Active => node::Availability::Active,
        Availability::Pause => node::Availability::Pause,
        Availability::Drain => node::Availability::Drain,
    }
}

pub(crate) async fn join(client: &Client, args: JoinArgs) -> Result<()> {
    let role = if args.token.split('-').count() >= 4 { "the swarm" } else { "a swarm" };
    // The token `none` works only for a node that is already a member.
    let is_member = args.token == "none";
    let request = JoinRequest {
        listen_addr: args.listen_addr.unwrap_or_default(),
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        data_path_addr: args.data_path_addr.unwrap_or_default(),
        remote_addrs: args.remote,
        join_token: Sensitive(args.token),
        availability: args.availability.map(availability),
    };
    client.post(&["swarm", "join"]).body(&request).send().await?;
    if is_member {
        return print(
            "This node has reconnected to its cluster. Run `shoal node ls` to see which nodes are \
             back.\n",
        );
    }
    let manager = membership(client).await?.control_available;
    let kind = if manager { "manager" } else { "worker" };
    print(&format!("This node joined {role} as a {kind}.\n"))
}

const fn role_word(role: Role) -> &'static str {
    match role {
        Role::Worker => "worker",
        Role::Manager => "manager",
    }
}

async fn token(client: &Client, role: Role) -> Result<String> {
    let tokens = client.get(&["swarm"]).json::<Swarm>().await?.join_tokens;
    let tokens =
        tokens.ok_or_else(|| CliError::Protocol("the response contains no token".to_owned()))?;
    let token = match role {
        Role::Worker => tokens.worker,
        Role::Manager => tokens.manager,
    };
    Ok(token.0)
}

pub(crate) async fn join_token(client: &Client, args: JoinTokenArgs) -> Result<()> {
    if args.rotate {
        let expires = args.expires.as_ref().map(|text| parse::duration("--expires", text));
        let query = RotateTokenQuery {
            role: if matches!(args.role, Role::Worker) {
                v1::Role::Worker
            } else {
                v1::Role::Manager
            },
            expires_seconds: expires
                .transpose()?
                .map(|ns| u64::try_from(ns / 1_000_000_000).unwrap_or(0)),
            uses: args.uses,
        };
        client.v1(&v1::ROTATE_TOKEN, &[]).query(&query).send().await?;
        if !args.quiet {
            print(&format!("Successfully rotated {} join token.\n\n", role_word(args.role)))?;
        }
    }
    let role = role_word(args.role);
    let states = client.v1(&v1::TOKENS, &[]).send().await?;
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
    print_join_command(client, args.role).await?;
    print("\n")
}

async fn print_join_command(client: &Client, role: Role) -> Result<()> {
    let token = token(client, role).await?;
    let swarm = membership(client).await?;
    let own = swarm.remote_managers.unwrap_or_default().into_iter().next().map(|peer| peer.addr);
    let address = own.unwrap_or(swarm.node_addr);
    print(&format!("To add a {} to this swarm, run the following command:\n\n", role_word(role)))?;
    print(&format!("    shoal join --token {token} {address}\n"))
}

pub(crate) async fn leave(client: &Client, args: LeaveArgs) -> Result<()> {
    let call = client.post(&["swarm", "leave"]).query(&[("force", args.force)]);
    super::container::print_warnings(&call.warnings().await?);
    print("Node left the swarm.\n")
}
