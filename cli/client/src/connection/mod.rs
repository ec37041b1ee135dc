//! Which daemon a command talks to: flags first, then the environment, then the user's current
//! context.

pub(crate) mod access_port;
pub(crate) mod choice;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod dial;
pub(crate) mod login;
pub(crate) mod managers;
pub(crate) mod multiplex;
pub(crate) mod pool;
mod probe;
mod race;
mod relay;
pub(crate) mod roster;
pub(crate) mod stream;
pub(crate) mod tls;
pub(crate) mod tunnel;

use crate::args::GlobalFlags;
use crate::error::Result;
use crate::program::program_name;
use access_port::{PortAccess, TOKEN_VARIABLE};
use config::variable;
use dial::Endpoint;
use std::path::{Path, PathBuf};
use tls::TlsFiles;

pub(crate) const SHOAL_SOCKET: &str = "/run/shoal/shoal.sock";
const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// The variable that names the daemon. `shoal` has its own, so that it can be used beside Docker.
pub(crate) fn host_variable() -> &'static str {
    if program_name() == "docker" { "DOCKER_HOST" } else { "SHOAL_HOST" }
}

/// Whether flags or the environment select the daemon, in which case no file can override the
/// choice.
pub(crate) fn is_named(flags: &GlobalFlags) -> bool {
    let mut variables = [host_variable(), TOKEN_VARIABLE, "DOCKER_CONTEXT"].into_iter();
    flags.context.is_some() || flags.host.is_some() || variables.any(|it| variable(it).is_some())
}

pub(crate) fn current_context(flags: &GlobalFlags) -> String {
    let name = match &flags.context {
        Some(name) => name.clone(),
        None if flags.host.is_some() || variable(host_variable()).is_some() => String::new(),
        // A job with a token must never use the credentials of the user who set up the current
        // context.
        None if variable(TOKEN_VARIABLE).is_some() => String::new(),
        None => variable("DOCKER_CONTEXT").unwrap_or_else(choice::chosen),
    };
    if name.is_empty() { context::DEFAULT.to_owned() } else { name }
}

/// The daemon of a context.
pub(crate) fn endpoint(flags: &GlobalFlags, name: &str) -> Result<Endpoint> {
    match name {
        context::DEFAULT => Ok(default_endpoint(flags)),
        _ => Ok(context::Context::load(name)?.endpoint()),
    }
}

/// The daemon that flags and environment name.
pub(crate) fn default_endpoint(flags: &GlobalFlags) -> Endpoint {
    let verify = flags.tlsverify.or(variable("DOCKER_TLS_VERIFY").map(|_| true));
    let wanted = flags.tls || verify.is_some() || variable("DOCKER_TLS").is_some();
    let tls = wanted.then(|| {
        let dir = variable("DOCKER_CERT_PATH").map_or_else(|| config::dir().into(), PathBuf::from);
        let found = TlsFiles::in_dir(&dir, verify == Some(true));
        TlsFiles {
            ca: flags.tlscacert.clone().or(found.ca),
            cert: flags.tlscert.clone().or(found.cert),
            key: flags.tlskey.clone().or(found.key),
            verify: found.verify,
        }
    });
    let host = flags.host.clone().or_else(|| variable(host_variable())).unwrap_or_else(|| {
        let dockers = program_name() == "docker" && Path::new(DOCKER_SOCKET).exists();
        format!("unix://{}", if dockers { DOCKER_SOCKET } else { SHOAL_SOCKET })
    });
    let port = variable(TOKEN_VARIABLE).map(|token| PortAccess::Token(token.trim().to_owned()));
    Endpoint { host, tls, port }
}
