//! Announces a floating IP that this machine owns, and detects conflicting claims.
//!
//! An owner announces the address only right after the leader has confirmed its ownership. If
//! another machine announces the address and no confirmation follows, the leader must have
//! reassigned it, so this owner releases it. As a result, if two owners hear each other, only the
//! one that announced last keeps the address. An owner that has merely lost contact with the leader
//! keeps its address.

use super::addresses::Addresses;
use super::error::FloatingError;
use super::wire::{Claim, Wire};
use crate::InstanceTag;
use shoal_model::ingress::floating_ip::{Mac, ORDER_PERIOD};
use shoal_model::primitives::error::chain;
use shoal_spawn::AbortOnDropHandle;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

/// The number of announcements sent when an address is acquired, since some may get lost.
const BURST: usize = 5;
/// For this long after an address was acquired or contested, it is announced on each confirmation
/// from the leader. A switch may need time before it forwards traffic on a port.
const REPEAT_FOR: Duration = Duration::from_secs(5);
/// The time between periodic announcements of a held address. Unless the address is contested, each
/// is followed by a probe for other owners.
const REFRESH_PERIOD: Duration = Duration::from_secs(10);
/// How long another machine's claim is remembered.
const RIVAL_MEMORY: Duration = Duration::from_secs(25);
/// How long an owner waits for a confirmation after another machine's announcement.
const CHALLENGE_WAIT: Duration = ORDER_PERIOD.saturating_mul(2);

/// Monitors one floating IP on its link. Dropping this value stops the monitoring, and leaves the
/// address configured.
pub(super) struct Guard {
    /// Sends the leader's confirmations of ownership. Each value says whether an earlier owner may
    /// still have the address.
    confirmations: watch::Sender<bool>,
    rival: watch::Receiver<Option<Mac>>,
    _task: AbortOnDropHandle<()>,
}

impl Guard {
    pub(super) fn start(tag: InstanceTag, address: IpAddr, wire: Wire) -> Self {
        let (confirmations, confirmed) = watch::channel(false);
        let (rivals, rival) = watch::channel(None);
        let task = shoal_spawn::spawn(async move {
            until_replaced(&wire, confirmed, &rivals).await;
            tracing::warn!(%address, "another machine has announced a floating IP; releasing it");
            if let Err(err) = let_go(&tag, address).await {
                tracing::error!(%address, err = %chain(&err), "failed to remove a floating IP");
            }
        });
        Self { confirmations, rival, _task: AbortOnDropHandle::new(task) }
    }

    pub(super) fn is_running(&self) -> bool {
        !self.confirmations.is_closed()
    }

    /// Records the leader's confirmation that this machine owns the address.
    pub(super) fn confirm(&self, is_contested: bool) {
        self.confirmations.send_replace(is_contested);
    }

    /// Returns the hardware address of another machine that also claims the address, although the
    /// leader knows of no earlier owner.
    pub(super) fn rival(&self) -> Option<Mac> {
        *self.rival.borrow()
    }
}

async fn let_go(tag: &InstanceTag, address: IpAddr) -> Result<(), FloatingError> {
    Addresses::read(tag).await?.remove(address).await
}

/// Monitors the address, and returns once this machine must release it.
async fn until_replaced(
    wire: &Wire,
    mut confirmed: watch::Receiver<bool>,
    rivals: &watch::Sender<Option<Mac>>,
) {
    let mut tenure = Tenure::default();
    loop {
        let give_up_at = tenure.give_up_at;
        tokio::select! {
            biased;
            Ok(()) = confirmed.changed() => {
                let packets = tenure.confirm(*confirmed.borrow_and_update(), Instant::now());
                if let Err(err) = send(wire, packets) {
                    tracing::debug!(err = %chain(&err), "failed to announce a floating IP");
                }
            }
            () = sleep_until(give_up_at.unwrap_or_else(Instant::now)), if give_up_at.is_some() => return,
            claim = wire.next_claim() => match claim {
                Ok(claim) => tenure.hear(claim, Instant::now()),
                // The socket returns one error when its link goes down, and works again once the
                // link is back up.
                Err(_) => sleep(ORDER_PERIOD / 10).await,
            },
        }
        rivals.send_replace(tenure.rival.map(|(mac, _)| mac));
    }
}

fn send(wire: &Wire, packets: Packets) -> Result<(), FloatingError> {
    (0..packets.announcements).try_for_each(|_| wire.announce())?;
    if packets.probes { wire.probe() } else { Ok(()) }
}

/// The packets to send after the leader has confirmed ownership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Packets {
    announcements: usize,
    probes: bool,
}

/// The decision logic of a `Guard`, without any I/O.
#[derive(Debug, Default)]
struct Tenure {
    repeat_until: Option<Instant>,
    refresh_at: Option<Instant>,
    is_contested: bool,
    rival: Option<(Mac, Instant)>,
    give_up_at: Option<Instant>,
}

impl Tenure {
    fn confirm(&mut self, is_contested: bool, now: Instant) -> Packets {
        let is_first = self.repeat_until.is_none();
        let was_challenged = self.give_up_at.take().is_some();
        self.rival = self.rival.filter(|(_, heard)| now < *heard + RIVAL_MEMORY);
        self.is_contested = is_contested;
        // While another machine answers for the address too, a neighbour may cache either hardware
        // address. So the announcements are repeated, which corrects its cache.
        if is_first || was_challenged || is_contested || self.rival.is_some() {
            self.repeat_until = Some(now + REPEAT_FOR);
        }
        let is_due = self.refresh_at.is_none_or(|at| now >= at);
        if is_due {
            self.refresh_at = Some(now + REFRESH_PERIOD);
        }
        let repeats = self.repeat_until.is_some_and(|until| now < until);
        let announcements = if is_first { BURST } else { usize::from(repeats || is_due) };
        Packets { announcements, probes: is_due && !is_contested }
    }

    fn hear(&mut self, claim: Claim, now: Instant) {
        if !self.is_contested {
            self.rival = Some((claim.mac, now));
        }
        if claim.is_announcement {
            self.give_up_at.get_or_insert(now + CHALLENGE_WAIT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANNOUNCEMENT: Claim = Claim { mac: Mac([2; 6]), is_announcement: true };

    /// Returns the number of announcements sent after each of twelve confirmations that arrive a
    /// second apart.
    fn announcements(is_contested: bool) -> Vec<usize> {
        let start = Instant::now();
        let mut tenure = Tenure::default();
        let times = (0..12).map(|second| start + Duration::from_secs(second));
        times.map(|now| tenure.confirm(is_contested, now).announcements).collect()
    }

    #[test]
    fn a_holder_grows_quiet_unless_an_earlier_one_may_still_answer() {
        assert_eq!(announcements(false), [5, 1, 1, 1, 1, 0, 0, 0, 0, 0, 1, 0]);
        assert_eq!(announcements(true), [5, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn only_an_announcement_without_a_later_confirmation_ends_the_tenure() {
        let now = Instant::now();
        let mut tenure = Tenure::default();
        tenure.hear(Claim { is_announcement: false, ..ANNOUNCEMENT }, now);
        assert_eq!(tenure.give_up_at, None);
        tenure.hear(ANNOUNCEMENT, now);
        tenure.hear(ANNOUNCEMENT, now + ORDER_PERIOD);
        assert_eq!(tenure.give_up_at, Some(now + CHALLENGE_WAIT));
        assert!(tenure.confirm(false, now + ORDER_PERIOD).announcements > 0);
        assert_eq!(tenure.give_up_at, None);
    }

    #[test]
    fn an_earlier_holder_is_no_rival_and_a_silent_rival_is_forgotten() {
        let now = Instant::now();
        let mut tenure = Tenure::default();
        tenure.confirm(true, now);
        tenure.hear(ANNOUNCEMENT, now);
        assert_eq!(tenure.rival, None);
        tenure.confirm(false, now);
        tenure.hear(ANNOUNCEMENT, now);
        assert_eq!(tenure.rival, Some((ANNOUNCEMENT.mac, now)));
        tenure.confirm(false, now + RIVAL_MEMORY);
        assert_eq!(tenure.rival, None);
    }
}
