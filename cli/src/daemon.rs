//! The command line of `shoal daemon` and `dockerd`. The flags come from the daemon's table of
//! settings.

use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use shoal_daemon::{Invocation, Program, ServePage, Setting, Shape};
use shoal_host::DaemonSetup;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The headings of `--help`, and the flags under each. Other flags are listed under "Options".
const HEADINGS: [(&str, &str); 8] = [
    (
        "API access",
        "host socket group read-only-socket read-only-group tlsverify tls tlscacert tlscert tlskey",
    ),
    (
        "Logging and metrics",
        "metrics-addr debug log-level log log-format log-json log-driver log-opt usage-period",
    ),
    (
        "Images and registries",
        "registry-mirror insecure-registry http-proxy https-proxy no-proxy max-download-attempts \
         max-concurrent-downloads image-upload-rate image-keep-hours image-disk-marks",
    ),
    (
        "Cluster",
        "listen bulk-port advertise-addr swarm-default-advertise-addr wireguard wireguard-port \
         node-generic-resource hostname",
    ),
    (
        "Container networks",
        "bridge bip bip6 fixed-cidr fixed-cidr-v6 ipv6 default-gateway default-gateway-v6 \
         default-address-pool default-network-opt mtu host-gateway-ip ip userland-proxy",
    ),
    ("DNS", "dns dns-search dns-opt resolv-conf"),
    (
        "Firewall",
        "icc ip-forward ip-masq iptables ip6tables allow-direct-routing bridge-accept-fwmark \
         manage-firewall open-published-ports",
    ),
    (
        "Containers",
        "default-stop-timeout cgroup-parent default-ulimit default-shm-size default-ipc-mode \
         default-cgroupns-mode no-new-privileges seccomp-profile init userns-remap cdi-spec-dir \
         cpu-rt-period cpu-rt-runtime storage-opt",
    ),
];

/// Runs the daemon if the command line asks for it. Not inlined, so that its stack frame does not
/// add to the memory of every shim process.
#[inline(never)]
pub(crate) fn run_if_invoked(page: ServePage) -> Option<std::process::ExitCode> {
    Some(match invoked(std::env::args_os().collect())? {
        Ok(invocation) => shoal_daemon::main(&invocation, page),
        Err(error) => shoal_client::usage(&error),
    })
}

/// Parses `args` if they start the daemon. The client's global flags are not accepted here.
fn invoked(args: Vec<OsString>) -> Option<Result<Invocation, clap::Error>> {
    let (program, rest) = match args.as_slice() {
        // The daemon starts its helper processes under other names, so they don't match `dockerd`.
        [name, rest @ ..] if Path::new(name).ends_with("dockerd") => (Program::Dockerd, rest),
        [_, command, rest @ ..] if command == "daemon" => (Program::Shoal, rest),
        _ => return None,
    };
    let version = Arg::new("version").long("version").short('v').short_alias('V');
    let command = Command::new(program.name())
        .about("Run the daemon")
        .no_binary_name(true)
        .version(env!("CARGO_PKG_VERSION"))
        .disable_version_flag(true)
        .arg(version.action(ArgAction::Version).help("Print version"));
    let matches = with_flags(command, program).try_get_matches_from(rest);
    Some(matches.map(|matches| invocation(&matches, program)))
}

fn flags() -> impl Iterator<Item = &'static Setting> {
    shoal_daemon::settings().filter(|setting| !setting.flag.is_empty())
}

fn heading(flag: &str) -> Option<&'static str> {
    let group = HEADINGS.iter().find(|(_, names)| names.split(' ').any(|name| name == flag));
    group.map(|(heading, _)| *heading)
}

pub(crate) fn with_flags(command: Command, program: Program) -> Command {
    let long = |name: &'static str| Arg::new(name).long(name);
    let file = format!("Configuration file [default: {}]", program.config_file());
    let flag = |setting: &Setting| {
        let arg = long(setting.flag).short(setting.short).help(setting.help);
        let arg = arg.hide(!setting.has_effect()).value_name("VALUE");
        let arg = arg.help_heading(heading(setting.flag));
        match setting.shape {
            Shape::One => arg.allow_negative_numbers(true),
            Shape::Many => arg.action(ArgAction::Append),
            Shape::Switch => (arg.num_args(0..=1).require_equals(true).value_name("BOOL"))
                .default_missing_value("true")
                .hide_possible_values(true)
                .value_parser(BoolishValueParser::new()),
        }
    };
    let stop_containers = "Stop all containers and exit; for shutdowns when no daemon is running";
    command
        .args_override_self(true)
        .arg(long("config-file").value_name("FILE").help(file))
        .arg(long("validate").action(ArgAction::SetTrue).help("Check the configuration and exit"))
        .arg(long("stop-containers").action(ArgAction::SetTrue).help(stop_containers))
        .args(flags().map(flag))
}

pub(crate) fn invocation(matches: &ArgMatches, program: Program) -> Invocation {
    let typed = flags().filter(|s| matches.value_source(s.flag) == Some(ValueSource::CommandLine));
    let values = |setting: &Setting| match setting.shape {
        Shape::Switch => vec![matches.get_flag(setting.flag).to_string()],
        Shape::One | Shape::Many => {
            let raw = matches.get_raw(setting.flag).into_iter().flatten();
            raw.map(|value| value.to_string_lossy().into_owned()).collect()
        }
    };
    Invocation {
        program,
        config_file: matches.get_one::<String>("config-file").map(PathBuf::from),
        validate: matches.get_flag("validate"),
        stop_containers: matches.get_flag("stop-containers"),
        flags: typed.map(|setting| (setting.flag, values(setting))).collect(),
    }
}

/// Returns the settings and state that the daemon would start with, for `shoal doctor`. This is
/// done here because `cli/host` does not depend on the daemon.
pub(crate) fn setup(data_root: Option<&Path>) -> DaemonSetup {
    let found = shoal_daemon::preflight(data_root);
    DaemonSetup {
        config_error: found.config_error,
        data_root: found.data_root,
        disk_shortage: found.disk_shortage,
        has_run: found.has_run,
        is_member: found.is_member,
        ports: found.ports,
        docker_is_in_swarm: found.docker_is_in_swarm,
    }
}

#[cfg(test)]
mod tests {
    use super::{HEADINGS, flags};

    #[test]
    fn headings_list_only_flags_that_exist() {
        for name in HEADINGS.iter().flat_map(|(_, names)| names.split(' ')) {
            assert!(flags().any(|setting| setting.flag == name), "there is no flag `--{name}`");
        }
    }
}
