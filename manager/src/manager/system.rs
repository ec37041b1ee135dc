//! The production implementations of the clock and the id source.

use shoal_model::Timestamp;
use shoal_rules::IdSource;
use shoal_store::consensus::WallClock;
use std::time::{Duration, SystemTime};

/// The machine's wall clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now(&self) -> Timestamp {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        // A clock before 1970 is treated as 1970. That is harmless, because no ordering depends on
        // it.
        Timestamp::from_unix(since_epoch.unwrap_or(Duration::ZERO))
    }
}

/// Random numbers from a cryptographically secure generator that the operating system seeds.
#[derive(Debug, Clone, Copy, Default)]
pub struct RandomIds;

impl IdSource for RandomIds {
    fn bits(&self) -> u128 {
        rand::random()
    }
}
