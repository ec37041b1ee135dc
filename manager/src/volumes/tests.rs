//! The feed over streams in memory.
