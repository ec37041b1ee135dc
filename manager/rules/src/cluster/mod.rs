//! Rules about the members of a cluster: quorum, cloned and unreachable nodes, their platforms, and
//! the validation of what they report.

pub mod claims;
pub mod clones;
pub mod old_images;
pub mod platforms;
pub mod quorum;
pub mod reachability;
