//! A deployer of `shop*` attacks the nodes, and the stack `bank`.

mod claims;
mod fixture;
mod lock;
mod namesakes;
mod nodes;
mod stacks;
