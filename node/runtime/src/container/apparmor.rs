//! Asks the kernel to confine the next program with an AppArmor profile. Profiles are never loaded
//! here.

use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use oci_spec::runtime::Process;
use std::os::fd::OwnedFd;

/// The request to switch to an AppArmor profile, if one is configured for the process.
pub(super) struct Transition<'a>(Option<Request<'a>>);

struct Request<'a> {
    verb: &'static str,
    name: &'a str,
    file: OwnedFd,
}

fn failed(name: &str, errno: Errno) -> Failure {
    let what = format!("unable to apply apparmor profile `{name}`; load it with apparmor_parser");
    Failure::os(Stage::Kernel, what, errno as i32)
}

/// Both constructors must run while `/proc` is the host's, because a container could forge the
/// AppArmor attribute file that they open there.
impl<'a> Transition<'a> {
    /// Confines the next program that is executed. Children inherit the request.
    pub(super) fn at_exec(process: &'a Process) -> Result<Self, Failure> {
        Self::open(process, "exec", "/proc/thread-self/attr/apparmor/exec")
    }

    /// Confines the calling process itself.
    pub(super) fn at_once(process: &'a Process) -> Result<Self, Failure> {
        Self::open(process, "changeprofile", "/proc/thread-self/attr/apparmor/current")
    }

    fn open(process: &'a Process, verb: &'static str, path: &str) -> Result<Self, Failure> {
        let name = process.apparmor_profile().as_deref().filter(|name| !name.is_empty());
        let Some(name) = name else { return Ok(Self(None)) };
        let file = open(path, OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty());
        Ok(Self(Some(Request { verb, name, file: file.map_err(|errno| failed(name, errno))? })))
    }

    pub(super) fn request(self) -> Result<(), Failure> {
        let Some(Request { verb, name, file }) = self.0 else { return Ok(()) };
        let written = nix::unistd::write(file, format!("{verb} {name}").as_bytes());
        written.map(drop).map_err(|errno| failed(name, errno))
    }
}
