//! Converts files of the Compose Specification to the objects of a stack. See
//! docs/reference/stacks.md.
//!
//! `load` merges all files into one tree, and `convert` builds specs from that tree. This crate
//! does no I/O and knows nothing of the cluster: files and variables come in through [`Input`].
//! `stored` writes the file that is kept with a version, which never contains secret data. `supply`
//! adds the variables that the cluster stores, and `taken` determines which variables the cluster
//! should store next.
//!
//! No key is dropped silently. A key that has no effect here gets a warning with its file and line,
//! so that files which Docker runs also run here. It is an error only if the service would have
//! less protection or different data without that key. One run reports all errors. A key that
//! begins with `x-` is the user's own, unless `extensions` finds that it was probably meant for
//! Shoal. `keys` lists Shoal's own, and [`schema()`] describes them to editors.

#![forbid(unsafe_code)]

mod aliases;
mod build;
mod command_line;
mod container;
mod convert;
mod deploy;
mod error;
mod extensions;
mod fields;
mod filled;
mod host_paths;
mod indent;
mod keys;
mod label_keys;
mod layout;
mod lifecycle;
mod load;
mod merge;
mod mounts;
mod networks;
mod node;
mod outline;
mod path_names;
mod placement;
mod project_paths;
mod read;
mod report;
mod routes;
mod schedule;
mod schema;
mod secret_data;
mod short;
mod stack;
mod standalone;
mod stored;
mod supply;
mod taken;
mod targets;
#[cfg(test)]
mod tests;
mod together;
mod variables;
mod volume_policy;
mod yaml;

pub use convert::convert;
pub use error::Error;
pub use load::{Heading, Input, PROJECT_NAME, Project, heading, load, load_with, variables};
pub use node::FILE_BYTES_MAX;
pub use path_names::PathSource;
pub use project_paths::{BoundPath, PathKind};
pub use schema::schema;
pub use stack::{
    Build, Condition, Dependency, LABEL_IMAGE, LABEL_STACK, Network, Pull, Secret, Service, Stack,
};
pub use standalone::{edited, standalone};
pub use supply::Supply;
pub use taken::{Blank, BlankPlace, LocalSecret, Taken};
pub use targets::Target;
pub use together::spreads_itself;

use shoal_wire::v1::stack::StackBasis;
use std::path::Path;

/// An entry point for the fuzzer. Returns the output of `shoal stack config` for `/compose.yaml`,
/// without variables from the environment. `read` is given the absolute path of each file.
pub fn compose_config(read: &dyn Fn(&Path) -> std::io::Result<Vec<u8>>) -> Result<String, Error> {
    let input = Input {
        dir: "/".into(),
        files: &["compose.yaml".into()],
        env_files: &[],
        target_env_files: &[],
        profiles: &[],
        variables: Default::default(),
        interpolate: true,
        read,
        check_link: &|_, _| Ok(()),
    };
    load(&input).and_then(|project| {
        convert(&project, "stack", &StackBasis::of_new_stack(), true)
            .and_then(|_| project.to_yaml())
    })
}
