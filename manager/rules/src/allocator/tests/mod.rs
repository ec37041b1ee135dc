//! Allocation: tables, the scarce cases, and laws under random requests. Every decision is applied
//! to a real state, whose rules and invariants check it.

mod addresses;
mod fixture;
mod service;
mod subnets;
