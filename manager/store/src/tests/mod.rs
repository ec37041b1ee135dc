//! Tests of the store: unit tests for each rule, and property tests over random logs.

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
