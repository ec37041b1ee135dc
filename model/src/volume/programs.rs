//! The programs that backups need on a node.

use super::place::RepositoryLocation;
use crate::Node;

/// A node lacks a program that a repository needs.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("node `{node}` lacks {package} (`apt install {package}`)")]
pub struct MissingProgram {
    pub node: String,
    /// Debian's package with the program.
    pub package: &'static str,
}

/// Returns the Debian package that the node would need to install to open the repository at
/// `location`. Returns `None` for a node that does not report its programs, such as a 0.1.0 node.
pub fn lacking_package(node: &Node, location: &str) -> Option<&'static str> {
    let programs = node.description.as_ref()?.volumes.programs?;
    if !programs.has_restic {
        return Some("restic");
    }
    let needs_ssh =
        matches!(RepositoryLocation::parse(location), Ok(RepositoryLocation::Sftp { .. }));
    (needs_ssh && !programs.has_ssh).then_some("openssh-client")
}

/// Checks that the node is not known to lack a program for the repository at `location`.
///
/// # Errors
/// The error tells the user which node lacks which package.
pub fn check_programs(node: &Node, location: &str) -> Result<(), MissingProgram> {
    let Some(package) = lacking_package(node, location) else { return Ok(()) };
    Err(MissingProgram { node: node.display_name(), package })
}
