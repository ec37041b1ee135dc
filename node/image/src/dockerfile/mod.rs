//! The Dockerfile language, as far as `import --change`, `commit --change` and the builder share it: syntax, variables,
//! and the instructions that only change settings. Nothing here does I/O.

mod error;
mod expand;
mod lint;
mod mode;
mod parse;
mod settings;
#[cfg(test)]
mod tests;

pub use error::{InstructionError, SyntaxError};
pub use expand::{Scope, Variables};
pub use lint::{CheckOptions, Finding, Surroundings, lint};
pub use mode::ModeChange;
pub use parse::{Dockerfile, Heredoc, Instruction, Keyword};
pub use settings::Settings;
