//! Serializes a state as a sequence of encoded pages, so that neither writer nor reader needs all
//! bytes in memory at once.

use super::change::Entity;
use super::state::State;
use serde::{Deserialize, Serialize};
use shoal_model::cluster::level::FEATURE_LEVEL;
use shoal_model::codec::{self, CodecError};
use shoal_model::store::command::{Object, ObjectKey};
use shoal_model::{ServiceId, TaskSpec, Version};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of objects on one page.
pub const PAGE_OBJECTS_MAX: usize = 256;

/// A page is closed once it reaches this size, so that no page exceeds the codec's size limit.
const PAGE_BYTES_TARGET: usize = 1 << 20;

#[derive(Debug, Serialize, Deserialize)]
enum Page {
    Header { version: Version, feature_level: u32 },
    Objects(Vec<Object>),
    End { objects: u64 },
}

/// Why the pages could not be imported as a state.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A page does not decode.
    #[error("failed to decode page {page} of the snapshot")]
    Decode {
        /// Number of the page from 0.
        page: u64,
        #[source]
        source: CodecError,
    },
    /// The first page is not the header, or a header comes later.
    #[error("page {page} of the snapshot is out of order")]
    OutOfOrder {
        /// Number of the page from 0.
        page: u64,
    },
    /// A newer version wrote the snapshot.
    #[error(
        "the snapshot needs feature level {level}, but this binary supports up to {FEATURE_LEVEL}: upgrade this node"
    )]
    FeatureLevel { level: u32 },
    /// The snapshot contains the same object twice.
    #[error("`{key:?}` is in the snapshot twice")]
    Twice { key: ObjectKey },
    /// Pages are missing.
    #[error("the snapshot ends after {found} objects{}", expected_text(*.expected))]
    Truncated {
        /// The number of objects that arrived.
        found: u64,
        /// The number of objects that the last page announces, if it arrived.
        expected: Option<u64>,
    },
}

fn expected_text(expected: Option<u64>) -> String {
    expected.map_or_else(
        || " without its end page".to_owned(),
        |count| format!(", but {count} were written"),
    )
}

/// Returns the snapshot pages of `state`, encoded lazily. Equal states produce equal bytes.
pub fn export(state: &State) -> impl Iterator<Item = Result<Vec<u8>, CodecError>> + use<> {
    Export { state: state.clone(), entities: state.entities(), stage: Stage::Header, objects: 0 }
}

enum Stage {
    Header,
    Objects,
    Done,
}

struct Export {
    state: State,
    entities: Box<dyn Iterator<Item = Entity> + Send>,
    stage: Stage,
    objects: u64,
}

impl Iterator for Export {
    type Item = Result<Vec<u8>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.stage {
            Stage::Header => {
                self.stage = Stage::Objects;
                Some(codec::encode(&Page::Header {
                    version: self.state.version,
                    feature_level: self.state.feature_level,
                }))
            }
            Stage::Objects => Some(self.objects_page()),
            Stage::Done => None,
        }
    }
}

impl Export {
    fn objects_page(&mut self) -> Result<Vec<u8>, CodecError> {
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_OBJECTS_MAX && bytes < PAGE_BYTES_TARGET {
            let Some(entity) = self.entities.next() else {
                break;
            };
            let object = entity.to_object();
            bytes += codec::encode(&object)?.len();
            page.push(object);
        }
        if page.is_empty() {
            self.stage = Stage::Done;
            return codec::encode(&Page::End { objects: self.objects });
        }
        self.objects += page.len() as u64;
        codec::encode(&Page::Objects(page))
    }
}

/// Reads pages back into a state.
#[derive(Debug, Default)]
pub struct Importer {
    state: State,
    pages: u64,
    objects: u64,
    ended: Option<u64>,
    /// The most recently imported task spec of each service, so that tasks with equal specs share
    /// one allocation again.
    specs: BTreeMap<(ServiceId, u64), Arc<TaskSpec>>,
}

impl Importer {
    /// Creates an importer that has not read any page yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Imports the next page.
    ///
    /// # Errors
    /// The page does not decode, is out of order, or repeats an object.
    pub fn push(&mut self, page: &[u8]) -> Result<(), ImportError> {
        let number = self.pages;
        self.pages += 1;
        let page: Page =
            codec::decode(page).map_err(|source| ImportError::Decode { page: number, source })?;
        let out_of_order = ImportError::OutOfOrder { page: number };
        if self.ended.is_some() || (number == 0) != matches!(page, Page::Header { .. }) {
            return Err(out_of_order);
        }
        match page {
            Page::Header { feature_level: level, .. } if level > FEATURE_LEVEL => {
                return Err(ImportError::FeatureLevel { level });
            }
            Page::Header { version, feature_level } => {
                self.state.version = version;
                self.state.feature_level = feature_level;
            }
            Page::Objects(objects) => {
                for object in objects {
                    self.add(object)?;
                }
            }
            Page::End { objects } => self.ended = Some(objects),
        }
        Ok(())
    }

    /// Returns the imported state. Call this after the last page.
    ///
    /// # Errors
    /// [`ImportError::Truncated`] if the end page is missing or its object count does not match.
    pub fn finish(self) -> Result<State, ImportError> {
        if self.ended == Some(self.objects) {
            return Ok(self.state);
        }
        Err(ImportError::Truncated { found: self.objects, expected: self.ended })
    }

    fn add(&mut self, mut object: Object) -> Result<(), ImportError> {
        let key = object.key();
        self.objects += 1;
        if let Object::Task(task) = &mut object {
            let known = self
                .specs
                .entry((task.service_id, task.spec_version))
                .or_insert_with(|| Arc::clone(&task.spec));
            if *known == task.spec {
                task.spec = Arc::clone(known);
            }
        }
        match self.state.put(object.into()) {
            None => Ok(()),
            Some(_) => Err(ImportError::Twice { key }),
        }
    }
}
