//! The default value of the arguments that name a stack.

/// Stands for the stack of the working directory. No stack can have this name.
pub(crate) const HERE: &str = ".";
