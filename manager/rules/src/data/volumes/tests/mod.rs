//! Tests the boundary cases of the rules about data, in hand-built states.

mod failover;
mod fixture;
mod requests;
