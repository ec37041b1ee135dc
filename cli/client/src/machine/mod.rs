//! `shoal machine …`: sets up and maintains the machines of a cluster through the system's `ssh`.
//!
//! The commands keep no state of their own. Each first inspects the machine and the cluster, and
//! does only what is missing, so rerunning it finishes the job after any failure. All output from a
//! machine is limited in size, and is sanitized before it is printed. None of that output becomes
//! part of a command.

mod add;
mod binary;
mod cluster;
mod docker;
mod health;
mod init;
mod progress;
mod reboot;
mod release;
mod remote;
mod remove;
mod replace;
mod ssh;
mod upgrade;

use crate::args::GlobalFlags;
use crate::args::machine::MachineCommand;
use crate::connection::config;
use crate::error::Result;
use crate::interrupt::until_interrupted;

pub(crate) async fn dispatch(flags: &GlobalFlags, command: MachineCommand) -> Result<()> {
    config::choose_dir(flags.config.as_deref());
    until_interrupted(Box::pin(async {
        match command {
            MachineCommand::Init(args) => init::init(*args).await,
            MachineCommand::Add(args) => add::add(flags, &args).await,
            MachineCommand::Upgrade(args) => upgrade::upgrade(flags, &args).await,
            MachineCommand::Reboot(args) => reboot::reboot(flags, &args).await,
            MachineCommand::Replace(args) => Box::pin(replace::replace(flags, &args)).await,
            MachineCommand::Rm(args) => remove::remove(flags, &args).await,
        }
    }))
    .await
}
