//! Containers: one actor each.

pub(crate) mod actor;
pub(crate) mod archive;
pub(crate) mod boot;
pub(crate) mod connect;
pub(crate) mod create;
pub(crate) mod exec;
mod first_process;
pub(crate) mod health;
pub(crate) mod lifecycle;
pub(crate) mod logs;
pub(crate) mod networks;
pub(crate) mod record;
pub(crate) mod recover;
mod restart;
mod salvage;
mod start;
mod streams;
