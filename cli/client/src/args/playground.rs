//! `shoal playground …`

use super::expected::Expected;
use clap::{Args, Subcommand};
use std::ffi::OsString;
use std::path::PathBuf;

/// The default of `--dir`.
pub const DIR_DEFAULT: &str = "/var/tmp/shoal-playground";

// Where the playground is.
#[derive(Debug, Args)]
pub struct PlaygroundDir {
    /// Playground directory (must be new or empty)
    #[arg(env = "SHOAL_PLAYGROUND", hide_env_values = true)]
    #[arg(long, default_value = DIR_DEFAULT, value_parser = |dir: &str| std::path::absolute(dir))]
    pub dir: PathBuf,
}

#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum PlaygroundCommand {
    /// Run a self-checking demo: start a cluster and a service, then kill a worker and the leader
    Demo {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Leave the cluster running afterwards; `shoal playground down` removes it
        #[arg(long)]
        keep: bool,
        /// Finally show the cluster in the dashboard, until you press Ctrl-C
        #[arg(long)]
        ui: bool,
    },
    /// Start a cluster and leave it running
    Up {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Number of managers
        #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
        managers: u8,
        /// Number of workers
        #[arg(long, default_value_t = 2)]
        workers: u8,
        /// Only start the hosts and their daemons, so that you can form the cluster manually
        #[arg(long)]
        no_cluster: bool,
        /// Give each host its own disk, so that `kill` loses unsynced writes as a power cut does
        #[arg(long)]
        disks: bool,
        /// Memory of each host, for its daemon and its containers together (e.g. 700m)
        #[arg(long, value_name = "SIZE", value_parser = size)]
        memory: Option<u64>,
        /// Number of processes and threads that each host can have
        #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(100..))]
        pids: Option<u64>,
        /// Size of each host's disk (e.g. 500m); implies --disks
        #[arg(long, value_name = "SIZE", value_parser = size)]
        disk_size: Option<u64>,
    },
    /// Run a command on a host; `shoal` commands use that host's daemon
    Exec {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Name of the host (e.g. manager1, worker1)
        name: String,
        /// Command and arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Kill a host and everything running on it with SIGKILL; after `up --disks`, its unsynced
    /// writes are lost
    Kill {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Name of the host
        name: String,
    },
    /// Start a killed host again
    Start {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Name of the host
        name: String,
    },
    /// Unplug a host's network cable
    Cut {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Name of the host
        name: String,
    },
    /// Plug a host's network cable back in
    Heal {
        #[command(flatten)]
        place: PlaygroundDir,
        /// Name of the host
        name: String,
    },
    /// Stop all hosts and remove everything
    Down(PlaygroundDir),
    /// Run as a host's init process
    #[command(hide = true)]
    HostInit {
        #[arg(long)]
        netns: PathBuf,
        #[arg(long)]
        hostname: String,
        #[arg(long)]
        tethered: bool,
    },
    /// Enter a host
    #[command(hide = true)]
    Enter {
        #[arg(long)]
        init_pid: i32,
        #[arg(long)]
        detach: bool,
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        command: Vec<OsString>,
    },
    /// Query the demo web server and print each response
    #[command(hide = true)]
    Fetch {
        #[arg(long, default_value_t = 1)]
        times: u32,
        /// Use HTTPS, with this host name
        #[arg(long, requires = "root")]
        https: Option<String>,
        /// The root certificate of the CA to trust, in PEM
        #[arg(long, requires = "https", allow_hyphen_values = true)]
        root: Option<String>,
        /// HOST:PORT
        address: String,
    },
    /// Run the demo web server
    #[command(hide = true)]
    Web {
        #[arg(long, default_value_t = 8080)]
        port: u16,
    },
}

/// A daemon needs about this much memory, and this much disk, to start.
const SIZE_BYTES_MIN: u64 = 64 << 20;

fn size(text: &str) -> Result<u64, Expected> {
    shoal_units::parse_size(text)
        .filter(|bytes| *bytes >= SIZE_BYTES_MIN)
        .ok_or(Expected("a size of at least 64m, such as 700m or 2g"))
}
