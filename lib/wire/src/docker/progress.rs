//! The stream of messages that answers a pull, a push, a load, an import or a build.

use super::image::Descriptor;
use crate::define::objects_named;
use serde::{Deserialize, Serialize};
use serde_json::Value;

objects_named! {
    "camelCase";

    /// One line of the stream.
    pub struct Message {} omitempty {
        /// Text to print as it is.
        stream: String,
        status: String,
        progress_detail: Option<ProgressDetail>,
        /// A progress bar rendered as text, for clients without a terminal.
        progress: String,
        /// The layer or tag that `status` is about, or the kind of `aux`.
        id: String,
        error_detail: Option<ErrorDetail>,
        /// The message of `error_detail` again, for old clients.
        error: String,
        aux: Option<Aux>,
        /// Shoal's addition for a build with `steps=1`: the number of a step, and what happened to
        /// it.
        step: Option<(usize, StepEvent)>,
        /// Shoal's addition for a build with `rawjson=1`: BuildKit's status in its JSON form.
        rawjson: Option<Value>,
    }
}

objects_named! {
    "snake_case";

    /// The bytes transferred so far, and the total size of the transfer.
    pub struct ProgressDetail {} omitempty { current: Option<i64>, total: Option<i64> }

    /// Why an operation failed.
    pub struct ErrorDetail {
        /// An HTTP status, or the exit code of a build's step.
        code: i32,
        message: String,
    }
}

impl Message {
    /// Creates a message that the client prints verbatim.
    pub fn stream(stream: impl Into<String>) -> Self {
        Self { stream: stream.into(), ..Self::default() }
    }

    /// Creates a status message about the operation as a whole.
    pub fn status(status: impl Into<String>) -> Self {
        Self { status: status.into(), ..Self::default() }
    }

    /// A machine-readable result.
    pub fn aux(aux: Aux) -> Self {
        Self { aux: Some(aux), ..Self::default() }
    }

    /// Creates the final message of an operation that failed after the response headers were sent.
    pub fn error(message: String, code: i32) -> Self {
        let error_detail = Some(ErrorDetail { code, message: message.clone() });
        Self { error_detail, error: message, ..Self::default() }
    }
}

/// A machine-readable result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub enum Aux {
    /// A build, or one of its stages, has made this image.
    Built {
        #[serde(rename = "ID")]
        id: String,
    },
    Pushed {
        tag: String,
        digest: String,
        size: i64,
    },
    /// Only one platform of an image was pushed, because the others are not on this node.
    #[serde(rename_all = "camelCase")]
    PushedOnePlatform {
        manifest_pushed_instead_of_index: bool,
        original_index: Box<Descriptor>,
        selected_manifest: Box<Descriptor>,
    },
    /// Shoal's addition: a check of a Dockerfile has found this many problems.
    Checked {
        warnings: usize,
    },
    /// BuildKit's status as base64 of a protocol buffer, or anything that a newer daemon sends.
    Other(Value),
}

/// What happened to a step of a build.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StepEvent {
    /// The following steps build for this platform.
    Platform(String),
    Started {
        of: usize,
        instruction: String,
    },
    /// The step is pulling an image. The other fields of the message describe the pull's progress.
    Pull,
    Cached,
    Running,
    Output(String),
    Warning(String),
    Finished,
    /// The build has not started yet. The string gives the reason.
    Waiting(String),
}
