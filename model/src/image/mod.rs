//! Image references, content digests, and the rules for the images of a stack.

pub mod digest;
pub mod hash;
pub mod reference;
pub mod stack_images;
