//! Opens the ports of the cluster in the host's firewall for `install`, and closes them for
//! `uninstall`.
//!
//! The rules are added with the firewall's own tools, so its administrator can see and restrict
//! them. All are marked with the name `shoal`, and no other rule is ever removed.

use shoal_atomic_file::Durability;
use shoal_client::server::{CliError, Result};
use shoal_model::primitives::error::chain;
use shoal_overlay_net::Transport;
use shoal_overlay_net::local::firewall::{ChainName, Firewall, ListenPort, NFTABLES_CONF, Program};
use std::fmt;
use std::path::Path;
use std::process::{Command, Stdio};

/// The default UDP ports for control, for bulk transfers, and for WireGuard.
const PORTS: [u16; 3] = [2377, 2378, shoal_model::cluster::DEFAULT_DATA_PATH_PORT];
const UFW: &str = "/usr/sbin/ufw";
const FIREWALLD_SERVICE: &str = "/etc/firewalld/services/shoal.xml";
const FIREWALLD_ZONES: &str = "/etc/firewalld/zones";
/// The end of our line in [`NFTABLES_CONF`].
const NFT_COMMENT: &str = "comment \"shoal\"";

/// One change to the machine. It is displayed as a line for `--dry-run`.
#[derive(Debug)]
pub(crate) enum Step {
    /// A program and its arguments.
    Run(Vec<String>),
    Write {
        path: &'static str,
        text: String,
    },
    Remove(&'static str),
}

impl Step {
    pub(crate) fn run(&self) -> Result<()> {
        match self {
            Self::Run(words) => output(words).map(drop),
            Self::Write { path, text } => write(Path::new(path), text),
            Self::Remove(path) => {
                std::fs::remove_file(path).map_err(CliError::file("remove", Path::new(path)))
            }
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Run(words) => write!(f, "run `{}`", words.join(" ")),
            Self::Write { path, .. } => write!(f, "write {path}"),
            Self::Remove(path) => write!(f, "remove {path}"),
        }
    }
}

/// Returns the steps that open the ports. There are none if the ports are already open, or if the
/// firewall has no configuration file in which to persist the rules.
pub(crate) fn plan_install() -> Result<Vec<Step>> {
    let firewall = read()?;
    let mut closing = Vec::new();
    for program in PORTS.iter().flat_map(|port| firewall.closing(udp(*port))) {
        if !closing.contains(&program) {
            closing.push(program);
        }
    }
    let mut steps = Vec::new();
    // Add the rule even if ufw is inactive, so that enabling it later doesn't cut the node off.
    let ufw_needs_rule =
        closing.contains(&Program::Ufw) || !firewall.programs().contains(&Program::Ufw);
    if ufw_needs_rule && Path::new(UFW).exists() && !ufw_has_rule()? {
        steps.push(run(&format!("{UFW} allow {}/udp comment shoal", ports(","))));
    }
    for program in closing {
        match program {
            Program::Firewalld { zone } => steps.extend([
                Step::Write { path: FIREWALLD_SERVICE, text: firewalld_service() },
                run("firewall-cmd --reload"),
                run(&format!("firewall-cmd --permanent --zone={zone} --add-service=shoal")),
                run(&format!("firewall-cmd --zone={zone} --add-service=shoal")),
            ]),
            Program::NftablesConf(chain) => steps.extend(open_in_nftables(&chain, &steps)),
            Program::Ufw | Program::Iptables(_) | Program::Nftables(_) => {}
        }
    }
    Ok(steps)
}

/// The steps that undo those of [`plan_install`].
pub(crate) fn plan_uninstall() -> Result<Vec<Step>> {
    let mut steps = Vec::new();
    if Path::new(UFW).exists() && ufw_has_rule()? {
        steps.push(run(&format!("{UFW} delete allow {}/udp", ports(","))));
    }
    if Path::new(FIREWALLD_SERVICE).exists() {
        // Take the service out of its zones before its file is removed, because firewalld does not
        // load a zone that names a missing service.
        steps.extend(zones_with_service().iter().map(|zone| {
            run(&format!("firewall-offline-cmd --zone={zone} --remove-service-from-zone=shoal"))
        }));
        steps.push(Step::Remove(FIREWALLD_SERVICE));
        if output(&["firewall-cmd", "--state"]).is_ok() {
            steps.push(run("firewall-cmd --reload"));
        }
    }
    let conf = nftables_conf();
    let (ours, others): (Vec<_>, Vec<_>) =
        conf.split_inclusive('\n').partition(|line| is_our_line(line));
    for line in &ours {
        let chain: Vec<_> = line.split(' ').skip(2).take(3).collect();
        // A failure to list the chain is ignored, because the chain does not exist while the
        // firewall is off.
        let listed = output(&[&["nft", "-a", "list", "chain"], &chain[..]].concat());
        let listed = listed.unwrap_or_default();
        let handles =
            listed.lines().filter_map(|rule| rule.split_once(NFT_COMMENT)?.1.rsplit(' ').next());
        steps.extend(
            handles.map(|it| run(&format!("nft delete rule {} handle {it}", chain.join(" ")))),
        );
    }
    if !ours.is_empty() {
        steps.push(Step::Write { path: NFTABLES_CONF, text: others.concat() });
    }
    Ok(steps)
}

/// Returns the steps that add the rule both to the configuration file and to the kernel. The file
/// is not reloaded, because that would flush the tables of other programs.
fn open_in_nftables(chain: &ChainName, earlier: &[Step]) -> Vec<Step> {
    let rule = format!("insert rule {chain} udp dport {{ {} }} accept {NFT_COMMENT}", ports(", "));
    let planned = earlier.iter().rev().find_map(|step| match step {
        Step::Write { path: NFTABLES_CONF, text } => Some(text.clone()),
        Step::Write { .. } | Step::Run(_) | Step::Remove(_) => None,
    });
    let conf = planned.unwrap_or_else(nftables_conf);
    let is_missing = !conf.lines().any(|line| line == rule);
    let write =
        is_missing.then(|| Step::Write { path: NFTABLES_CONF, text: format!("{conf}{rule}\n") });
    write.into_iter().chain([run(&format!("nft {rule}"))]).collect()
}

fn nftables_conf() -> String {
    std::fs::read_to_string(NFTABLES_CONF).unwrap_or_default()
}

fn is_our_line(line: &str) -> bool {
    line.starts_with("insert rule ") && line.trim_end().ends_with(NFT_COMMENT)
}

fn ufw_has_rule() -> Result<bool> {
    let rule = format!("ufw allow {}/udp comment 'shoal'", ports(","));
    Ok(output(&[UFW, "show", "added"])?.lines().any(|line| line == rule))
}

fn firewalld_service() -> String {
    let ports = PORTS.map(|port| format!("  <port protocol=\"udp\" port=\"{port}\"/>\n")).concat();
    format!(
        "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<service>\n  <short>Shoal</short>\n{ports}</service>\n"
    )
}

fn zones_with_service() -> Vec<String> {
    let files = std::fs::read_dir(FIREWALLD_ZONES).into_iter().flatten().flatten();
    let zones = files.filter_map(|file| {
        let zone = file.file_name().to_str()?.strip_suffix(".xml")?.to_owned();
        std::fs::read_to_string(file.path())
            .ok()?
            .contains("<service name=\"shoal\"")
            .then_some(zone)
    });
    zones.collect()
}

fn read() -> Result<Firewall> {
    Firewall::read()
        .map_err(|err| CliError::Refused(format!("failed to read the firewall: {}", chain(&err))))
}

const fn udp(port: u16) -> ListenPort {
    ListenPort::new(Transport::Udp, port)
}

fn ports(separator: &str) -> String {
    PORTS.map(|port| port.to_string()).join(separator)
}

fn run(line: &str) -> Step {
    Step::Run(line.split(' ').map(str::to_owned).collect())
}

/// Runs a program, and returns its standard output.
fn output(words: &[impl AsRef<str>]) -> Result<String> {
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
    let line = words.join(" ");
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).env("LC_ALL", "C").stdin(Stdio::null());
    let output = command.output().map_err(CliError::io(format!("run `{line}`")))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(CliError::Refused(format!("`{line}` failed: {}", reason.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Replaces a file atomically, since a partially written firewall file would not load. Its mode and
/// any symlink to it are preserved.
fn write(path: &Path, text: &str) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let mode = path.metadata().map_or(0o644, |metadata| metadata.permissions().mode() & 0o777);
    shoal_atomic_file::replace(&path, text.as_bytes(), mode, Durability::Synced)
        .map_err(CliError::file("write", &path))
}
