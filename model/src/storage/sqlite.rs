//! Detection of SQLite files. A volume that contains such a file is treated as a database, whatever
//! its service is called.

use crate::rpc::query::NodeQuery;
use crate::rpc::{Method, RpcError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The first bytes of every SQLite database (<https://www.sqlite.org/fileformat.html>).
pub const HEADER: &[u8; 16] = b"SQLite format 3\0";

/// A directory on a node in which tasks keep files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DataDirectory {
    /// The volume with this name.
    Volume(String),
    /// This absolute path.
    Path(String),
}

/// Asks a node whether each directory contains an SQLite file. A directory that can't be read in
/// time is omitted from the response. In a large directory, only the files nearest to its root are
/// read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindSqlite(pub BTreeSet<DataDirectory>);

impl NodeQuery for FindSqlite {
    const METHOD: Method = Method::FindSqlite;
    type Request = Self;
    type Frame = BTreeMap<DataDirectory, bool>;
    type Answer = BTreeMap<DataDirectory, bool>;

    fn deadline(&self) -> Duration {
        Duration::from_secs(4)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self {
        self.clone()
    }

    fn check(&self, mut found: Self::Frame) -> Result<Self::Answer, RpcError> {
        found.retain(|directory, _| self.0.contains(directory));
        Ok(found)
    }
}
