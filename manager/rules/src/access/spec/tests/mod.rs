//! Tests in which a deployer of `shop*` tries to attack the nodes and the stack `bank`.

mod claims;
mod fixture;
mod lock;
mod namesakes;
mod nodes;
mod stacks;
