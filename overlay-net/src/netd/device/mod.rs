//! WireGuard in this process: a TUN device, a UDP port, and one thread that carries packets between
//! them.
//!
//! boringtun manages the protocol's state (handshakes, keys, replay windows, timers), and this
//! module handles sockets and batching. A large packet from the kernel is split into segments in
//! place, encrypted, and sent with one system call. An incoming batch is decrypted in place,
//! merged, and passed to the kernel as one large packet. No queue and no second thread is involved.

mod engine;
mod error;
mod merge;
mod packet;
mod peers;
mod split;
#[cfg(test)]
mod tests;
mod train;
mod tun;
mod udp;

pub(crate) use error::UserDeviceError;

use crate::netd::{DeviceInfo, DeviceSpec, DeviceStatus, PeerUpdate};
use engine::{Command, Engine};
use futures_util::TryStreamExt;
use nix::sys::eventfd::{EfdFlags, EventFd};
use rtnetlink::LinkUnspec;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use tokio::sync::oneshot;

/// The maximum number of commands queued for the packet thread.
const COMMANDS_MAX: usize = 64;

/// The userspace WireGuard device.
#[derive(Debug)]
pub(crate) struct UserDevice {
    name: String,
    commands: SyncSender<Command>,
    wake: Arc<EventFd>,
    ended: tokio::sync::Mutex<Option<oneshot::Receiver<()>>>,
}

impl UserDevice {
    /// Creates the device, or adopts a link of the same name that an earlier process left behind,
    /// and brings it up.
    pub(crate) async fn create(spec: DeviceSpec) -> Result<(Self, DeviceInfo), UserDeviceError> {
        let name = spec.name.clone();
        let (commands, queue) = sync_channel(COMMANDS_MAX);
        let wake = Arc::new(
            EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)
                .map_err(|errno| UserDeviceError::Thread(errno.into()))?,
        );
        let engine = Engine::open(&spec, queue, Arc::clone(&wake))?;
        let info = engine.info();
        let (end, ended) = oneshot::channel();
        std::thread::Builder::new()
            .name("wireguard".to_owned())
            .spawn(move || {
                engine.run();
                drop(end);
            })
            .map_err(UserDeviceError::Thread)?;
        let device = Self { name, commands, wake, ended: tokio::sync::Mutex::new(Some(ended)) };
        set_link(&device.name, spec.mtu).await?;
        Ok((device, info))
    }

    /// Changes the device's settings, and keeps its peers.
    pub(crate) async fn change(&self, spec: DeviceSpec) -> Result<DeviceInfo, UserDeviceError> {
        if spec.name != self.name {
            return Err(UserDeviceError::OtherName {
                present: self.name.clone(),
                wanted: spec.name,
            });
        }
        let mtu = spec.mtu;
        let info = self.ask(|answer| Command::Change(spec, answer)).await??;
        set_link(&self.name, mtu).await?;
        Ok(info)
    }

    /// Changes the device's peers. The change is in force when this returns.
    pub(crate) async fn set_peers(&self, update: PeerUpdate) -> Result<(), UserDeviceError> {
        self.ask(|answer| Command::Peers(update, answer)).await
    }

    /// Reads the device's status.
    pub(crate) async fn status(&self) -> Result<DeviceStatus, UserDeviceError> {
        self.ask(Command::Status).await
    }

    /// Removes the device and its link.
    pub(crate) async fn remove(&self) {
        if self.ask(Command::Remove).await.is_err() {
            tracing::warn!(device = self.name, "the packet thread had already exited");
        }
        if let Some(ended) = self.ended.lock().await.take() {
            // Nothing is ever sent on this channel. The thread drops its sender when the device is
            // closed.
            drop(ended.await);
        }
    }

    async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, UserDeviceError> {
        let (answer, answered) = oneshot::channel();
        match self.commands.try_send(command(answer)) {
            Ok(()) => {}
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => {
                return Err(UserDeviceError::Silent);
            }
        }
        self.wake.write(1).map_err(|_| UserDeviceError::Silent)?;
        answered.await.map_err(|_| UserDeviceError::Silent)
    }
}

/// Sets the link's MTU, and brings it up.
pub(super) async fn set_link(name: &str, mtu: u32) -> Result<(), UserDeviceError> {
    let failed = |err| UserDeviceError::Link { name: name.to_owned(), err };
    let netlink = crate::local::connect().map_err(UserDeviceError::Thread)?;
    let found = netlink.link().dump().match_name(name.to_owned()).execute();
    let link = found.try_collect::<Vec<_>>().await.map_err(failed)?;
    let index = link.first().map_or(0, |link| link.header.index);
    let up = LinkUnspec::new_with_ifindex(index).mtu(mtu).up().build();
    netlink.link().set(up).execute().await.map_err(failed)
}
