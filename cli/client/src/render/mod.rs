//! Renders values as text: tables, templates, sizes and times. Pure, so that golden tests can cover
//! it.

pub(crate) mod build_steps;
pub(crate) mod containers;
pub(crate) mod disk_usage;
pub(crate) mod human;
pub(crate) mod identities;
pub(crate) mod images;
pub(crate) mod list;
pub(crate) mod node_loss;
pub(crate) mod plan;
pub(crate) mod pretty;
pub(crate) mod replacement;
pub(crate) mod template;
pub(crate) mod unset;
pub(crate) mod usage;
pub(crate) mod volumes;
