//! What containers have written to the files of projects.

use crate::container::project_mounts::first_written;
use crate::error::{EngineError, Result};
use crate::handle::EngineHandle;
use shoal_model::project_files::{CONTENT, WrittenCopy, copy_name};

impl EngineHandle {
    /// Those of this node's copies of `images` to which a container has written.
    ///
    /// # Errors
    /// A copy can't be read.
    pub async fn written_copies(&self, images: Vec<String>) -> Result<Vec<WrittenCopy>> {
        let mut written = Vec::new();
        for image in images {
            match first_written(&self.engine.env, &copy_name(&image)).await {
                Ok(None) | Err(EngineError::NoSuch { .. }) => {}
                found => {
                    let example = found?.filter(|path| path != CONTENT);
                    written.push(WrittenCopy { image, example });
                }
            }
        }
        Ok(written)
    }
}
