//! What the cluster reports about itself: conditions, alerts, events and memory readings.

pub mod alert;
pub mod condition;
pub mod event;
pub mod readings;
pub mod sentence;
