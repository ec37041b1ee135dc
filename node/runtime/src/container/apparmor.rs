//! Asks the kernel to confine the next program with an AppArmor profile. Profiles are never loaded here.

use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use oci_spec::runtime::Process;
use std::os::fd::OwnedFd;

/// The profile's name and the file that takes it, if the process has a profile.
pub(super) struct Transition<'a>(Option<(&'a str, OwnedFd)>);

fn failed(name: &str, errno: Errno) -> Failure {
    let what = format!("unable to apply apparmor profile `{name}`; load it with apparmor_parser");
    Failure::os(Stage::Kernel, what, errno as i32)
}

impl<'a> Transition<'a> {
    /// Must run while `/proc` is the host's: a container could forge the file.
    pub(super) fn open(process: &'a Process) -> Result<Self, Failure> {
        let name = process.apparmor_profile().as_deref().filter(|name| !name.is_empty());
        let Some(name) = name else { return Ok(Self(None)) };
        let flags = OFlag::O_WRONLY | OFlag::O_CLOEXEC;
        let file = open("/proc/thread-self/attr/apparmor/exec", flags, Mode::empty());
        Ok(Self(Some((name, file.map_err(|errno| failed(name, errno))?))))
    }

    /// Requests the profile for the next program that is executed. Children inherit the request.
    pub(super) fn request(self) -> Result<(), Failure> {
        let Some((name, file)) = self.0 else { return Ok(()) };
        let written = nix::unistd::write(file, format!("exec {name}").as_bytes());
        written.map(drop).map_err(|errno| failed(name, errno))
    }
}
