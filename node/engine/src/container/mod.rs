//! Containers: one actor each.

pub(crate) mod actor;
pub(crate) mod archive;
pub(crate) mod boot;
pub(crate) mod connect;
pub(crate) mod create;
pub(crate) mod exec;
pub(crate) mod exec_output;
mod first_process;
pub(crate) mod health;
pub(crate) mod kept_exec;
pub(crate) mod lifecycle;
pub(crate) mod logs;
pub(crate) mod names;
pub(crate) mod networks;
pub(crate) mod quarantine;
pub(crate) mod record;
pub(crate) mod recover;
mod restart;
mod salvage;
mod start;
pub(crate) mod status_text;
pub(crate) mod stdio;
mod streams;
pub(crate) mod supervisor;
