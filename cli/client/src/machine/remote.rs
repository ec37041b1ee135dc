//! A machine on which we have root access: its properties, its Shoal installation, and its daemon.

use super::binary::{Binaries, Binary};
use super::progress::{say, wait_for};
use super::ssh::{Output, Ssh, shell};
use crate::client::Client;
use crate::destination::Destination;
use crate::doctor::{Check, Finding, Report};
use crate::error::{CliError, Result};
use crate::installed::{LOCAL_BINARY, PACKAGE_BINARY, PACKAGE_UNITS};
use crate::membership::membership;
use crate::volume_programs::Program;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use shoal_model::NodeId;
use shoal_transport::PeerIdentity;
use shoal_wire::docker::swarm::UnlockKey;
use shoal_wire::docker::system::SwarmInfo;
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Values of [`SwarmInfo::local_node_state`].
pub(super) const INACTIVE: &str = "inactive";
const ACTIVE: &str = "active";
const PENDING: &str = "pending";
pub(super) const LOCKED: &str = "locked";

/// The command that talks to the machine's own daemon, regardless of root's current context there.
pub(super) const SHOAL: &str = "$shoal --host unix:///run/shoal/shoal.sock";
/// Prints the process id of the daemon, or 0.
pub(super) const DAEMON_PID: &str = "systemctl show --value --property MainPID shoal.service";
/// A file with the id of the node that `machine rm` is removing from the machine. It remains after
/// the node's certificate is deleted.
pub(super) const LEAVING_FILE: &str = "$shoal.leaving";
/// A file with the id of a node that `machine rm` removed while its daemon was not running. The
/// file remains for as long as that node's data does.
pub(super) const REMOVED_FILE: &str = "/etc/shoal/removed-node";
/// A script that prints the node's certificate. The certificate is public, and autolock does not
/// encrypt it.
const READ_CERTIFICATE: &str = r#"root=$(sed -n 's/.*"data-root" *: *"\([^"]*\)".*/\1/p' /etc/shoal/daemon.json 2>/dev/null); cat "${root:-/var/lib/shoal}/certs/node.crt" 2>/dev/null; true"#;
/// Timeout for a daemon to reconnect to its cluster, or to finish a join.
const SETTLE_MAX: Duration = Duration::from_secs(90);

pub(super) struct Machine {
    /// The machine's name in messages.
    pub(super) name: String,
    /// The machine's properties at the time of the login.
    pub(super) facts: Facts,
    ssh: Ssh,
    /// The client for the machine's daemon. It is cached, so that all requests share one ssh
    /// session.
    client: OnceLock<Client>,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) architecture: String,
    pub(super) boot_id: String,
    /// A package manager owns Shoal's files.
    pub(super) is_packaged: bool,
    pub(super) is_daemon_running: bool,
    /// Whether an upgrade has replaced the binary, and has neither passed its checks nor been
    /// rolled back.
    pub(super) has_previous: bool,
    has_systemd: bool,
}

impl Machine {
    pub(super) async fn connect(destination: &Destination, name: &str) -> Result<Self> {
        let ssh = Ssh::connect(destination).await?;
        let mut machine =
            Self { name: name.to_owned(), facts: Facts::default(), ssh, client: OnceLock::new() };
        let [unit, other_unit] = PACKAGE_UNITS;
        let script = format!(
            "echo architecture $(uname -m); \
             echo boot $(cat /proc/sys/kernel/random/boot_id); \
             [ -d /run/systemd/system ] && echo systemd; \
             [ -e {unit} -o -e {other_unit} ] && echo packaged; \
             [ -e $shoal.previous ] && echo previous; \
             systemctl --quiet is-active shoal.service && echo running; true"
        );
        let output = machine.try_run(&script, &[]).await?;
        if !output.succeeded {
            return Err(CliError::Refused(format!(
                "failed to become root: log in as root, or let this user run `sudo` without a \
                 password\n{}",
                output.stderr
            )));
        }
        machine.facts = Facts::parse(&output.stdout);
        if !machine.facts.has_systemd {
            return Err(CliError::refused(
                "the machine does not run systemd: install Shoal on it manually",
            ));
        }
        Ok(machine)
    }

    pub(super) const fn destination(&self) -> &Destination {
        &self.ssh.destination
    }

    pub(super) fn say(&self, text: &str) {
        say(&self.name, text);
    }

    /// Runs a one-line script as root, and returns its output. In the script, `$shoal` is the
    /// installed binary. An error message starts with "failed to", followed by `action`.
    pub(super) async fn run(&self, action: &str, script: &str) -> Result<String> {
        succeeded(action, self.try_run(script, &[]).await?)
    }

    async fn try_run(&self, script: &str, input: &[u8]) -> Result<Output> {
        self.ssh.run(&self.as_root(script)?, input).await
    }

    fn as_root(&self, script: &str) -> Result<String> {
        let binary = if self.facts.is_packaged { PACKAGE_BINARY } else { LOCAL_BINARY };
        let command = shell(&format!(
            "export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin; \
             shoal={binary}; {script}"
        ))?;
        Ok(if self.ssh.is_root { command } else { format!("sudo -n {command}") })
    }

    /// Returns a client for the machine's daemon. Requests are sent inside the ssh connection, so
    /// tokens and keys never appear on a command line.
    pub(super) fn client(&self) -> Result<Client> {
        let relay = self.as_root(&format!("exec {SHOAL} system dial-stdio"))?;
        Ok(self.client.get_or_init(|| Client::untrusted(self.ssh.dialer(&relay))).clone())
    }

    /// Returns the daemon's cluster membership, after waiting for any start or join in progress to
    /// finish.
    pub(super) async fn membership(&self) -> Result<SwarmInfo> {
        let client = self.client()?;
        wait_for("its daemon", SETTLE_MAX, async || {
            let info = membership(&client).await?;
            match info.local_node_state.as_str() {
                PENDING => Err(CliError::refused("it is still joining a cluster")),
                _ => Ok(info),
            }
        })
        .await
    }

    /// Returns the id of the node that runs on this machine. Changes nothing on the machine.
    ///
    /// The host name can't identify the node, because a node chooses its own host name.
    pub(super) async fn node_id(&self) -> Result<Option<NodeId>> {
        if self.facts.is_daemon_running
            && let Ok(id) = self.membership().await?.node_id.parse()
        {
            return Ok(Some(id));
        }
        // A stopped or locked daemon can't report its node id, so read it from the certificate.
        let pem = self.run("read the node's certificate", READ_CERTIFICATE).await?;
        if let Ok(der) = CertificateDer::from_pem_slice(pem.as_bytes()) {
            return Ok(PeerIdentity::from_certificate(&der).ok().map(|peer| peer.node_id));
        }
        let script = format!("cat {LEAVING_FILE} 2>/dev/null; true");
        Ok(self.run("look for an unfinished removal", &script).await?.trim().parse().ok())
    }

    /// Whether the machine still has the identity of a node that `machine rm` has removed, and so
    /// has yet to leave the cluster.
    pub(super) async fn owes_leave(&self) -> Result<bool> {
        let script = format!("cat {REMOVED_FILE} 2>/dev/null; true");
        let noted = self.run("look for an earlier removal", &script).await?;
        match noted.trim().parse::<NodeId>() {
            Ok(id) => Ok(self.node_id().await? == Some(id)),
            Err(_) => Ok(false),
        }
    }

    /// Makes the daemon leave its cluster. The cluster must no longer count it as a manager.
    pub(super) async fn leave(&self) -> Result<()> {
        let client = self.client()?;
        // The leave is forced, because a demoted manager would otherwise have to receive its new
        // certificate first.
        wait_for("the node to leave", SETTLE_MAX, async || {
            if self.membership().await?.local_node_state == INACTIVE {
                return Ok(());
            }
            self.say("leaving the cluster");
            client.post(&["swarm", "leave"]).query(&[("force", true)]).send().await
        })
        .await
    }

    /// Waits until a daemon that has just started is back in its cluster. A manager with autolock
    /// needs the `key`.
    pub(super) async fn resume(&self, key: Option<&UnlockKey>) -> Result<()> {
        let client = self.client()?;
        wait_for("its daemon to return to the cluster", SETTLE_MAX, async || {
            let info = membership(&client).await?;
            let state = info.local_node_state.as_str();
            if let (LOCKED, Some(key)) = (state, key) {
                client.post(&["swarm", "unlock"]).body(key).send().await?;
            }
            match state {
                ACTIVE => Ok(()),
                _ => Err(CliError::Refused(format!("its state is `{state}`\n{}", info.error))),
            }
        })
        .await
    }

    /// Installs Shoal or completes its installation, and returns when the daemon runs.
    pub(super) async fn install(&self, binaries: &Binaries) -> Result<()> {
        // A context's user connects without sudo, and so must be in the `shoal` group.
        let user = if self.ssh.is_root { "" } else { " --user \"$SUDO_USER\"" };
        let mut script = format!("$shoal install{user}");
        let mut has_closed_ports = false;
        if self.facts.is_packaged {
            self.say("keeping the binary that was installed from a package");
        } else {
            let binary = binaries.for_architecture(&self.facts.architecture).await?;
            if !self.runs(binary).await? {
                for warning in self.stage(binary).await? {
                    if warning.check == Check::Firewall {
                        has_closed_ports = true;
                    } else {
                        self.say(&warning.to_string());
                    }
                }
                script = format!("mv $shoal.new $shoal && {script}");
            }
        }
        self.say("installing Shoal");
        self.ssh.is_outdated.store(!self.ssh.is_root, Ordering::Relaxed);
        let output = self.try_run(&script, &[]).await?;
        if output.succeeded && !output.stderr.is_empty() {
            self.say(&output.stderr);
        }
        succeeded("install Shoal", output)?;
        if has_closed_ports {
            self.warn_of_closed_ports().await;
        }
        Ok(())
    }

    /// Warns about the ports that are still closed. The installation opens them only in the
    /// firewalls that it supports.
    async fn warn_of_closed_ports(&self) {
        let output = self.try_run("$shoal doctor --machine --format json", &[]).await.ok();
        let report = output.and_then(|output| serde_json::from_str::<Report>(&output.stdout).ok());
        let report = report.unwrap_or_default();
        for finding in report.problems().filter(|finding| finding.check == Check::Firewall) {
            self.say(&finding.to_string());
        }
    }

    /// Installs a program that the machine lacks. The node is useful without it, so a failure is
    /// only a warning.
    pub(super) async fn provide(&self, program: Program) {
        let Program { name, package, purpose } = program;
        let is_there = format!("command -v {name} >/dev/null");
        if self.run("look for a program", &is_there).await.is_ok() {
            return;
        }
        self.say(&format!("installing {package}, which {purpose} need"));
        // NEEDRESTART_SUSPEND stops Ubuntu from restarting services, including this daemon.
        let script = format!(
            "export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1; \
             get() {{ apt-get install -qy --no-install-recommends --no-remove -o DPkg::Lock::Timeout=60 {package}; }}; \
             {{ get || {{ apt-get update -q && get; }}; }} >/dev/null && {is_there}"
        );
        if let Err(error) = self.run(&format!("install {package}"), &script).await {
            self.say(&format!(
                "WARNING: {purpose} need the program `{name}`: install it manually\n{error}"
            ));
        }
    }

    /// Whether `binary` is installed, and is what the daemon runs.
    pub(super) async fn runs(&self, binary: &Binary) -> Result<bool> {
        if !self.facts.is_daemon_running {
            return Ok(false);
        }
        let script =
            format!("if [ $shoal -ef /proc/$({DAEMON_PID})/exe ]; then sha256sum $shoal; fi");
        Ok(self.run("read the installed binary", &script).await?.starts_with(&binary.digest))
    }

    /// Uploads `binary` to `$shoal.new`, runs it to check the machine, and returns its warnings. A
    /// failure leaves no file behind.
    pub(super) async fn stage(&self, binary: &Binary) -> Result<Vec<Finding>> {
        let size = binary.bytes.len();
        self.say(&format!("sending the binary ({} MB)", size.div_ceil(1_000_000)));
        // A broken connection looks like EOF, so verify the uploaded size.
        let script = format!(
            "umask 022; mkdir -p ${{shoal%/*}}; rm -f $shoal.new*; part=$shoal.new.$$; \
             cat >$part && [ $(wc -c <$part) = {size} ] && chmod 755 $part && sync $part && \
             mv $part $shoal.new || {{ rm -f $part; exit 1; }}"
        );
        succeeded("store the binary", self.try_run(&script, &binary.bytes).await?)?;

        self.say("checking the machine");
        let script = "$shoal.new doctor --machine --format json || { rm $shoal.new; exit 1; }";
        let output = self.try_run(script, &[]).await?;
        let Ok(report) = serde_json::from_str::<Report>(&output.stdout) else {
            let stderr = output.stderr;
            return Err(CliError::Refused(format!(
                "the binary does not work on this machine\n{stderr}"
            )));
        };
        if report.has_errors() {
            let problems =
                report.problems().map(ToString::to_string).collect::<Vec<_>>().join("\n");
            return Err(CliError::Refused(format!(
                "Shoal can't run on this machine yet\n{problems}"
            )));
        }
        Ok(report.problems().cloned().collect())
    }
}

impl Facts {
    fn parse(text: &str) -> Self {
        let mut facts = Self::default();
        for line in text.lines() {
            match line.split_once(' ').unwrap_or((line, "")) {
                ("architecture", value) => facts.architecture = value.to_owned(),
                ("boot", value) => facts.boot_id = value.to_owned(),
                ("systemd", _) => facts.has_systemd = true,
                ("packaged", _) => facts.is_packaged = true,
                ("previous", _) => facts.has_previous = true,
                ("running", _) => facts.is_daemon_running = true,
                _ => {}
            }
        }
        facts
    }
}

fn succeeded(action: &str, output: Output) -> Result<String> {
    if output.succeeded {
        Ok(output.stdout)
    } else {
        Err(CliError::Refused(format!("failed to {action}\n{}", output.stderr)))
    }
}
