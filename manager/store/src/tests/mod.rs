//! Tests of the store: its rules one by one, and its laws under random logs.

mod fencing;
mod fixture;
mod golden;
mod invariants;
mod laws;
mod networks;
mod ownership;
mod rules;
mod volumes;
mod watch;
