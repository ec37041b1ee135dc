//! Reports what containers have written to uploaded bind mounts.

use crate::container::project_mounts::first_written;
use crate::error::{EngineError, chain};
use crate::handle::EngineHandle;
use shoal_model::storage::uploaded_mount::{CopyReports, copy_name};

impl EngineHandle {
    /// Handles the request [`shoal_model::storage::uploaded_mount::FindWrittenCopies`].
    pub async fn written_copies(&self, images: Vec<String>) -> CopyReports {
        let mut reports = CopyReports::new();
        for image in images {
            let written = match first_written(&self.engine.env, &copy_name(&image)).await {
                Ok(written) => written,
                Err(EngineError::NoSuch { .. }) => None,
                Err(err) => {
                    tracing::debug!(err = chain(&err), "failed to read an uploaded bind mount");
                    continue;
                }
            };
            reports.insert(image, written);
        }
        reports
    }
}
