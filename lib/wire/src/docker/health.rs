//! The health check of a container, an image or a service.

use crate::define::objects;

objects! {
    /// Durations are in nanoseconds. Zero means the image's value, or else the default.
    #[derive(Eq)]
    pub struct HealthConfig {} omitempty {
        /// `["NONE"]`, `["CMD", PROGRAM, …]` or `["CMD-SHELL", LINE]`; empty: the image's.
        test: Vec<String>,
        interval: i64,
        timeout: i64,
        /// Failures in a row that make the container unhealthy.
        retries: i64,
        start_period: i64,
        start_interval: i64,
    }
}
