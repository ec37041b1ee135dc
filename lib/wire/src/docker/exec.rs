//! Exec instances: additional processes that run in an existing container.

use crate::define::{objects, objects_named};
use crate::go;

objects! {
    /// The body of `POST /containers/{id}/exec`.
    pub struct ExecCreate {
        user: String,
        privileged: bool,
        tty: bool,
        attach_stdin: bool,
        attach_stdout: bool,
        attach_stderr: bool,
        detach_keys: String,
        env: Vec<String>,
        working_dir: String,
        #[serde(deserialize_with = "go::command")]
        cmd: Option<Vec<String>>,
    } omitempty {
        /// `[height, width]`.
        console_size: Option<Vec<u16>>,
        /// Ignored: clients repeat it in [`ExecStart`].
        detach: bool,
        /// Ignored: the path names the container.
        container: String,
    }

    /// The body of `POST /exec/{id}/start`.
    pub struct ExecStart {
        detach: bool,
        /// Whether the client expects raw output instead of frames. The terminal was chosen in
        /// [`ExecCreate`].
        tty: bool,
    } omitempty {
        /// `[height, width]`.
        console_size: Option<Vec<u16>>,
    }

    /// The answer of `GET /exec/{id}/json`.
    pub struct ExecInspect {
        #[serde(rename = "ID")]
        id: String,
        running: bool,
        exit_code: Option<i32>,
        process_config: ProcessConfig,
        open_stdin: bool,
        open_stderr: bool,
        open_stdout: bool,
        can_remove: bool,
        #[serde(rename = "ContainerID")]
        container_id: String,
        /// In base64.
        detach_keys: String,
        pid: u32,
    }
}

objects_named! {
    "snake_case";

    /// The program of an exec.
    pub struct ProcessConfig {
        tty: bool,
        entrypoint: String,
        arguments: Vec<String>,
        privileged: bool,
        user: String,
    }
}
