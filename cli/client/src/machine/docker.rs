//! Lets Docker's client reach a manager over ssh, for users who opt in with `docker --context`.

use super::progress::describe;
use super::remote::Machine;
use crate::connection::{SHOAL_SOCKET, choice};
use crate::error::{CliError, Result};
use crate::installed::{DOCKER_STAND_IN, DOCKER_STAND_IN_PATH};

/// The program that runs when Docker's client logs in to a machine and calls `docker` there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answerer {
    StandIn,
    /// A real Docker installation, which must be given the path of Shoal's socket.
    Docker,
}

/// Installs the stand-in script on a machine that has no `docker`. The cluster works without the
/// script, so a failure is only a warning.
pub(super) async fn provide(machine: &Machine) -> Option<Answerer> {
    let warn = |error: &CliError| machine.say(&format!("WARNING: {}", describe(error)));
    try_provide(machine).await.inspect_err(warn).ok()
}

async fn try_provide(machine: &Machine) -> Result<Answerer> {
    let lines = shlex::try_join(DOCKER_STAND_IN.lines());
    let lines = lines.map_err(|err| CliError::Usage(err.to_string()))?;
    let script = format!(
        "PATH=$PATH:/snap/bin; file={DOCKER_STAND_IN_PATH}; text() {{ printf '%s\\n' {lines}; }}; \
         if ! command -v docker >/dev/null && [ ! -e $file ]; then \
         text >$file.new && chmod 755 $file.new && mv $file.new $file || exit; fi; \
         if [ ! -x /usr/bin/docker ] && [ ! -x /snap/bin/docker ] && text | cmp -s - $file; \
         then echo stand-in; fi"
    );
    let said = machine.run("set up access for the Docker client", &script).await?;
    Ok(if said.trim() == "stand-in" { Answerer::StandIn } else { Answerer::Docker })
}

/// Tells the user which daemon `docker` currently uses, and how to make it use the daemon at `url`,
/// which `context` names.
pub(super) fn offer(context: &str, url: &str, answerer: Option<Answerer>) -> String {
    if choice::dockers() == context {
        return "This is also the current context of `docker`, whose commands are not meant for a \
             server. To make `docker --context` work, run `docker context use default`, and then \
             run this command again.\n"
            .to_owned();
    }
    let flag = match answerer {
        Some(Answerer::StandIn) => format!("--context {context}"),
        Some(Answerer::Docker) => format!("--host {url}{SHOAL_SOCKET}"),
        None => return String::new(),
    };
    format!(
        "`docker` is unchanged. To use it with the cluster, run, for example, `docker {flag} \
         service ls`.\n"
    )
}
