//! The leader's queries to nodes about their host paths, and the nodes' responses.

use shoal_model::NodeId;
use shoal_model::storage::host_path::PathReport;
use std::collections::{BTreeMap, BTreeSet};

/// The paths that each node is asked about.
pub type PathQuestions = BTreeMap<NodeId, BTreeSet<String>>;

/// Each node's response, keyed by path.
pub type PathAnswers = BTreeMap<NodeId, BTreeMap<String, PathReport>>;
