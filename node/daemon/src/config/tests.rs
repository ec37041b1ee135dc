//! What flags and files come to.
