//! Runs the command that was parsed.

use crate::args::build::BuilderCommand;
use crate::args::groups::{
    ContainerAction, ContainerCommand, ImageAction, ImageCommand, SwarmGroup,
};
use crate::args::stack::StackCommand;
use crate::args::system::SystemCommand;
use crate::args::user::UserCommand;
use crate::args::{Cli, Command};
use crate::client::Client;
use crate::commands::build::build;
use crate::commands::directory::Directory;
use crate::commands::prune::{Unused, prune};
use crate::commands::scope::Scope;
use crate::commands::{
    access, alert, audit, certificate, container, context, copy, image, ingress, inspect, logs,
    net, network, node, registry, remote, route, run, secret, service, stack, stats, status, swarm,
    system, until_interrupted, volume,
};
use crate::connection::roster::Roster;
use crate::error::{CliError, Result};
use crate::program::program_name;
use shoal_model::secret::SecretKind;

/// Runs a client command.
pub(crate) async fn dispatch(Cli { flags, command, .. }: Cli, directory: &Directory) -> Result<()> {
    // Run these commands without connecting to a daemon, so that the user can still fix a broken
    // context.
    match command {
        Command::Context(command) => context::dispatch(&flags, command).await,
        Command::Logout(args) => registry::logout(args),
        Command::User(UserCommand::Login(args)) => super::login::login(args).await,
        Command::User(UserCommand::Logout) => super::login::logout(&flags).await,
        Command::Stack(StackCommand::Config(args)) => stack::config(&args),
        Command::OnContainer(ContainerAction::Logs(args)) if program_name() != "docker" => {
            let machine = Client::new(&flags)?;
            until_interrupted(Box::pin(super::logs_by_name::show(&machine, args, directory))).await
        }
        command => in_scope(&Client::new(&flags)?, command, directory).await,
    }
}

/// Sends a command to the machine or to the cluster, and keeps the context's list of managers up to
/// date.
async fn in_scope(machine: &Client, command: Command, directory: &Directory) -> Result<()> {
    let scope = Scope::of(&command);
    let client = match scope {
        Scope::Machine | Scope::Membership => machine.clone(),
        Scope::Cluster | Scope::Managers => machine.of_cluster(),
    };
    client.attending(Box::pin(on_daemon(&client, command, directory))).await?;
    match (scope, &client.managers) {
        (Scope::Membership, Some(_)) => Roster::forget(&client.context),
        (Scope::Managers, Some(managers)) => managers.refresh().await,
        _ => {}
    }
    Ok(())
}

#[expect(clippy::too_many_lines, reason = "one flat table with an arm per command")]
async fn on_daemon(client: &Client, mut command: Command, directory: &Directory) -> Result<()> {
    directory.complete_names(client, &mut command).await?;
    match command {
        Command::Service(command) => service::dispatch(client, command).await,
        Command::Deploy { project_name, args, .. } => {
            stack::deploy(client, &args, project_name).await
        }
        Command::Env(args) => super::env::dispatch(client, args).await,
        Command::Rollback(args) => stack::dispatch(client, StackCommand::Rollback(args)).await,
        Command::Stack(command) => stack::dispatch(client, command).await,
        Command::Access(command) => access::dispatch(client, command).await,
        Command::Alert(command) => alert::dispatch(client, command).await,
        Command::Audit(args) => audit::dispatch(client, args).await,
        Command::User(command) => super::user::dispatch(client, command).await,
        Command::Token(command) => super::user::token(client, command).await,
        Command::Whoami(format) => super::user::whoami(client, &format).await,
        Command::Cert(command) => certificate::dispatch(client, command).await,
        Command::Secret(command) => secret::dispatch(client, SecretKind::Secret, command).await,
        Command::Config(command) => secret::dispatch(client, SecretKind::Config, command).await,
        Command::Ingress(command) => ingress::dispatch(client, command).await,
        Command::Route(command) => route::dispatch(client, command).await,
        Command::Node(command) => node::dispatch(client, command).await,
        Command::Membership(command) => {
            swarm::dispatch(client, SwarmGroup::Membership(command)).await
        }
        Command::Swarm(command) => swarm::dispatch(client, command).await,
        Command::Volume(command) => volume::dispatch(client, command).await,
        Command::Network(command) => network::dispatch(client, command).await,
        Command::Net(command) => net::dispatch(client, command).await,
        Command::OnContainer(action) | Command::Container(ContainerCommand::Action(action)) => {
            let named = match &action {
                ContainerAction::Exec(args) => Some(("exec", args.container.clone())),
                ContainerAction::Restart(args) => {
                    args.names.first().map(|it| ("restart", it.clone()))
                }
                _ => None,
            };
            let outcome = on_container(client, action).await;
            if let Some((verb, name)) = named
                && !matches!(outcome, Ok(()) | Err(CliError::Exit(_)))
            {
                directory.suggest_service(client, verb, &name).await;
            }
            outcome
        }
        Command::Ps(args) | Command::Container(ContainerCommand::Ls(args)) => {
            container::ps(client, args).await
        }
        Command::Container(ContainerCommand::Inspect(args)) => {
            inspect::any(client, args, Some("container")).await
        }
        Command::Container(ContainerCommand::Prune(args)) => {
            prune(client, &[Unused::Containers], args).await
        }
        Command::Inspect { kind, args } => inspect::any(client, args, kind.as_deref()).await,
        Command::OnImage(action) => on_image(client, ImageCommand::Action(action)).await,
        Command::Images(args) => on_image(client, ImageCommand::Ls(args)).await,
        Command::Rmi(args) => on_image(client, ImageCommand::Rm(args)).await,
        Command::Image(command) => on_image(client, command).await,
        Command::Builder(command) => on_builder(client, command).await,
        Command::Search(args) => image::search(client, args).await,
        Command::Registry(command) => remote::dispatch(client, command).await,
        Command::Login(args) => registry::login(client, args).await,
        Command::Version(args) => system::version(client, args).await,
        Command::Info(args) => system::dispatch(client, SystemCommand::Info(args)).await,
        Command::Events(args) => system::dispatch(client, SystemCommand::Events(args)).await,
        Command::Requests(args) => {
            super::requests::requests(client, args, directory.stack().ok()).await
        }
        Command::Usage(args) => super::usage::usage(client, args).await,
        Command::Status { all, format } => status::status(client, all, format).await,
        Command::System(command) => system::dispatch(client, command).await,
        Command::Completion { .. }
        | Command::Commands
        | Command::Context(_)
        | Command::Doctor(_)
        | Command::Logout(_)
        | Command::Machine(_)
        | Command::Install(_)
        | Command::Uninstall(_)
        | Command::Ui(_)
        | Command::Daemon(_)
        | Command::Playground(_)
        | Command::Shim(_)
        | Command::Netd(_)
        | Command::Proxy { .. }
        | Command::ProxyKeeper { .. }
        | Command::SocketKeeper { .. }
        | Command::Streams { .. } => {
            Err(CliError::Usage("this command does not connect to a daemon".to_owned()))
        }
    }
}

async fn on_builder(client: &Client, command: BuilderCommand) -> Result<()> {
    match command {
        BuilderCommand::Build(args) => build(client, &args).await,
        BuilderCommand::Prune { all, keep_storage, args } => {
            let keep_bytes =
                crate::spec::resources::bytes("--keep-storage", keep_storage.as_deref())?;
            prune(client, &[Unused::BuildCache { all, keep_bytes }], args.prune).await
        }
    }
}

async fn on_container(client: &Client, action: ContainerAction) -> Result<()> {
    use ContainerAction as Action;
    let each =
        |names, verb, signal, seconds| container::post_each(client, names, verb, signal, seconds);
    match action {
        Action::Run(args) => run::run(client, *args).await,
        Action::Create(args) => run::create(client, *args).await,
        Action::Start(args) => run::start(client, args).await,
        Action::Attach(args) => run::attach(client, args).await,
        Action::Exec(args) => run::exec(client, args).await,
        Action::Logs(args) => until_interrupted(logs::logs(client, args)).await,
        Action::Stop(args) => each(args.names, "stop", args.signal, args.time).await,
        Action::Restart(args) => each(args.names, "restart", args.signal, args.time).await,
        Action::Kill(args) => each(args.names, "kill", Some(args.signal), None).await,
        Action::Pause(args) => each(args.names, "pause", None, None).await,
        Action::Unpause(args) => each(args.names, "unpause", None, None).await,
        Action::Wait(args) => container::wait(client, args).await,
        Action::Rm(args) => container::rm(client, args).await,
        Action::Rename { container, name } => container::rename(client, &container, &name).await,
        Action::Update(args) => container::update(client, &args).await,
        Action::Port { container, port } => container::port(client, &container, port).await,
        Action::Diff { container } => container::diff(client, &container).await,
        Action::Cp(args) => copy::cp(client, args).await,
        Action::Export { output, container } => container::export(client, &container, output).await,
        Action::Commit(args) => image::commit(client, args).await,
        Action::Stats(args) => until_interrupted(stats::stats(client, args)).await,
        Action::Top(args) => until_interrupted(stats::top(client, args)).await,
    }
}

async fn on_image(client: &Client, command: ImageCommand) -> Result<()> {
    match command {
        ImageCommand::Ls(args) => image::images(client, args).await,
        ImageCommand::Rm(args) => image::rmi(client, args).await,
        ImageCommand::Inspect(args) => image::inspect(client, args).await,
        ImageCommand::Prune { all, args } => {
            prune(client, &[Unused::Images { tagged: all }], args.prune).await
        }
        ImageCommand::Action(action) => match action {
            ImageAction::Build(args) => build(client, &args).await,
            ImageAction::Pull(args) => image::pull(client, args).await,
            ImageAction::Push(args) => image::push(client, args).await,
            ImageAction::Tag(args) => image::tag(client, args).await,
            ImageAction::History(args) => image::history(client, args).await,
            ImageAction::Load(args) => image::load(client, args).await,
            ImageAction::Save(args) => image::save(client, args).await,
            ImageAction::Import(args) => image::import(client, args).await,
        },
    }
}
