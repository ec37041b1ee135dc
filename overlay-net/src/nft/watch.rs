//! Detects that a table has been deleted, for example by `nft flush ruleset`.
//!
//! This polls instead of subscribing to nftables events. While any process is subscribed to those
//! events, the kernel allocates 8 KiB for each element of any program's transaction. Loading a
//! block list of 50,000 addresses would then take 400 MiB, which a small server does not have.

use super::socket::Session;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior, interval_at};

/// How long the loss of a table may go unnoticed.
const PERIOD: Duration = Duration::from_millis(500);

/// Watches one table of the packet filter.
#[derive(Debug)]
pub struct TableWatch {
    family: u8,
    table: String,
    looks: Interval,
    session: Session,
}

impl TableWatch {
    pub(crate) fn new(family: u8, table: String) -> Self {
        let mut looks = interval_at(shoal_spawn::beat::next(PERIOD), PERIOD);
        looks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        Self { family, table, looks, session: Session::default() }
    }

    /// Returns once the table is found missing. Cancelling the future does not postpone the next
    /// check.
    pub async fn lost(&mut self) {
        loop {
            self.looks.tick().await;
            if matches!(self.session.table_exists(self.family, &self.table), Ok(false)) {
                return;
            }
        }
    }
}
