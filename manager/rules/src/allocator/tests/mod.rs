//! Tests allocation with table-driven cases, with nearly exhausted ranges, and with random
//! requests. Every decision is applied to a real state, whose rules and invariants check it.

mod addresses;
mod fixture;
mod service;
mod subnets;
