//! The rules about data, each at its edge, in states that are made by hand.

mod failover;
mod fixture;
mod requests;
