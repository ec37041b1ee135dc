//! Defines the commands and flags for clap. The modules `spec` and `commands` interpret them.
//!
//! Only the flags of the chosen command are built (`defer`). A doc comment on a struct of flags
//! would then replace the description of its command, so these structs have plain comments. The
//! tests in `conventions` enforce this.
#![expect(
    rustdoc::broken_intra_doc_links,
    reason = "doc comments are the help that users see, and brackets mean that a word may be left out"
)]

pub(crate) mod access;
pub(crate) mod alert;
pub(crate) mod audit;
pub(crate) mod build;
pub(crate) mod certificate;
pub(crate) mod cluster;
pub(crate) mod container;
#[cfg(test)]
mod conventions;
pub(crate) mod daemon;
pub(crate) mod dns;
pub(crate) mod env;
mod expected;
pub(crate) mod groups;
mod heading;
mod here;
pub(crate) mod image;
pub(crate) mod ingress;
pub(crate) mod machine;
pub(crate) mod network;
pub(crate) mod one_off;
mod output;
pub(crate) mod playground;
pub(crate) mod provider;
pub(crate) mod requests;
pub(crate) mod resources;
pub(crate) mod route;
pub(crate) mod secret;
pub(crate) mod service;
pub(crate) mod settings;
pub(crate) mod stack;
#[cfg(test)]
mod suggestions;
pub(crate) mod system;
pub(crate) mod ui;
pub(crate) mod usage;
pub(crate) mod user;
pub(crate) mod volume;

pub(crate) use output::{FormatArgs, ListArgs, PruneArgs};
pub(crate) use system::GlobalFlags;

use clap::{Parser, Subcommand};

/// Turn Linux machines into a cluster that runs containers.
#[derive(Debug, Parser)]
#[command(name = "shoal", version, disable_version_flag = true)]
#[command(arg_required_else_help = true, args_override_self = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) flags: GlobalFlags,
    /// Print version
    #[arg(short, long, short_alias = 'V', action = clap::ArgAction::Version)]
    pub(crate) version: Option<bool>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub(crate) enum Command {
    /// Build and deploy the Compose file in the current directory as a stack
    Deploy {
        /// Name of the stack (default: from the target, $COMPOSE_PROJECT_NAME, the file's name key,
        /// or the name of its directory)
        #[arg(short, long, value_name = "STACK", default_value = stack::HERE, hide_default_value = true)]
        project_name: String,
        /// Deploy to one of the file's x-targets, such as staging
        #[arg(long, value_name = "NAME")]
        target: Option<String>,
        #[command(flatten)]
        args: stack::DeployArgs,
    },
    /// Roll a stack back to an earlier version
    Rollback(stack::RollbackArgs),
    /// Manage the variables that the cluster stores for a stack
    Env(env::EnvArgs),
    /// Manage services
    #[command(visible_alias = "svc", subcommand)]
    Service(service::ServiceCommand),
    /// Manage stacks: the services of Compose files
    #[command(subcommand)]
    Stack(stack::StackCommand),
    /// Manage the certificates of routes
    #[command(subcommand)]
    Cert(certificate::CertCommand),
    /// Show the routes, which map host names to services
    #[command(subcommand)]
    Route(route::RouteCommand),
    /// Show the last week's failed and very slow requests, with their causes
    Requests(requests::RequestsArgs),
    /// Manage the ingress: how clients reach healthy ingress nodes
    #[command(subcommand)]
    Ingress(ingress::IngressCommand),
    /// Manage secrets
    #[command(subcommand)]
    Secret(secret::SecretCommand),
    /// Manage configs
    #[command(subcommand)]
    Config(secret::SecretCommand),
    /// Send alerts when something goes wrong, and silence them
    #[command(subcommand)]
    Alert(alert::AlertCommand),
    /// Show the audit log, and forward it to other systems
    Audit(audit::AuditArgs),
    /// Manage the access port, at which users and CI jobs log in
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Invite users, grant them roles, and log in
    #[command(subcommand)]
    User(user::UserCommand),
    /// Manage the tokens with which CI jobs and scripts log in
    #[command(subcommand)]
    Token(user::TokenCommand),
    /// Show who you are logged in as, and what you may do
    Whoami(FormatArgs),
    /// Manage nodes
    #[command(subcommand)]
    Node(cluster::NodeCommand),
    /// Set up, upgrade, reboot and remove the cluster's machines, over ssh
    #[command(subcommand)]
    Machine(machine::MachineCommand),
    #[command(flatten)]
    Membership(groups::SwarmCommand),
    /// Manage the cluster: membership, settings, keys and backups
    #[command(visible_alias = "cluster", subcommand)]
    Swarm(groups::SwarmGroup),
    /// Manage containers
    #[command(subcommand)]
    Container(groups::ContainerCommand),
    /// Manage images
    #[command(subcommand)]
    Image(groups::ImageCommand),
    /// List and delete the images in a registry
    #[command(subcommand)]
    Registry(image::RegistryCommand),
    /// Manage the engine of this machine
    #[command(subcommand)]
    System(system::SystemCommand),
    /// Manage named connections to daemons
    #[command(subcommand)]
    Context(system::ContextCommand),
    /// Manage builds
    #[command(subcommand)]
    Builder(build::BuilderCommand),
    /// Manage volumes
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Manage networks
    #[command(subcommand)]
    Network(network::NetworkCommand),
    /// Manage the encrypted mesh between nodes
    #[command(subcommand)]
    Net(network::NetCommand),
    /// List containers
    Ps(container::PsArgs),
    #[command(flatten)]
    OnContainer(groups::ContainerAction),
    /// Show objects of any kind as JSON
    Inspect {
        /// Object type: container, image, network, volume, service, task, node, secret, config
        #[arg(long = "type")]
        kind: Option<String>,
        #[command(flatten)]
        args: container::InspectArgs,
    },
    /// Log in to a registry
    Login(image::LoginArgs),
    /// Log out from a registry
    Logout(image::LogoutArgs),
    /// List images
    Images(image::ImagesArgs),
    /// Remove images
    Rmi(image::RmiArgs),
    #[command(flatten)]
    OnImage(groups::ImageAction),
    /// Search a registry for images
    Search(image::SearchArgs),
    /// Show and follow events: on a manager, those of the whole cluster
    Events(system::EventsArgs),
    /// Show CPU, memory, network and disk usage for up to the last day
    Usage(usage::UsageArgs),
    /// Show the client and daemon versions
    Version(FormatArgs),
    /// Display system-wide information
    Info(FormatArgs),
    /// Show current problems; exit with 1 for a warning, 2 if critical, and 3 if unknown
    Status {
        /// Show all conditions, not only the ten most severe
        #[arg(short, long)]
        all: bool,
        #[command(flatten)]
        format: FormatArgs,
    },
    /// Check this machine and its cluster, and say how to fix each problem
    Doctor(system::DoctorArgs),
    /// Open the dashboard in the browser
    Ui(ui::UiArgs),
    /// List all commands, and the options that come before them
    Commands,
    /// Print a completion script for a shell
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Install Shoal on this machine, and start its daemon
    Install(machine::InstallArgs),
    /// Stop all containers and remove Shoal from this machine, but keep its data
    Uninstall(machine::UninstallArgs),
    /// Run the daemon
    Daemon(daemon::DaemonArgs),
    /// Try out a multi-host cluster on this machine
    #[command(subcommand)]
    Playground(playground::PlaygroundCommand),
    /// Supervise one container
    #[command(hide = true)]
    Shim(daemon::ShimArgs),
    /// Run the data plane of one daemon
    #[command(hide = true)]
    Netd(daemon::NetdArgs),
    /// Serve the routes of an ingress node, without privileges
    #[command(hide = true)]
    Proxy {
        /// File descriptor of the HTTP listener
        http: i32,
        /// File descriptor of the HTTPS listener
        https: i32,
    },
    /// Supervise the proxy of an ingress node
    #[command(hide = true)]
    ProxyKeeper {
        /// Directory of the control socket
        #[arg(long)]
        run_root: std::path::PathBuf,
        /// Where requests are logged
        #[arg(long)]
        access_log: std::path::PathBuf,
    },
    /// Keep serving the open streams of a daemon that has stopped
    #[command(hide = true)]
    Streams {
        /// The API socket of the next daemon
        socket: std::path::PathBuf,
    },
    /// Hold a socket of the API open for the next daemon
    #[command(hide = true)]
    SocketKeeper {
        /// Where clients connect
        socket: std::path::PathBuf,
        /// The inode of the socket's file
        inode: u64,
    },
}
