//! The Dockerfile language: its syntax, variables, lints, and the instructions that only change an
//! image's settings.
//!
//! The builder, `import --change` and `commit --change` share this crate. It does no I/O. Every
//! expansion of a variable and every wildcard is counted against a `Budget`, so a short Dockerfile
//! can't cause unbounded work.
#![forbid(unsafe_code)]

mod error;
mod expand;
mod lint;
mod mode;
mod parse;
mod settings;
mod size;
#[cfg(test)]
mod tests;

pub use error::{InstructionError, SyntaxError};
pub use expand::{Scope, Variables};
pub use lint::{CheckOptions, Finding, Surroundings, lint};
pub use mode::ModeChange;
pub use parse::{Dockerfile, Heredoc, Instruction, Keyword};
pub use settings::Settings;
pub use size::json_bytes;
