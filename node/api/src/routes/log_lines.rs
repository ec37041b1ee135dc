//! The sources of task log lines, and their output format.

use crate::stream::frame;
use bytes::Bytes;
use shoal_engine::StdStream;
use shoal_model::control::LogLine;
use shoal_model::rpc::RpcError;
use shoal_model::{Labels, NodeId, ServiceId, TaskId};

/// The service or task that a log belongs to.
#[derive(Debug, Clone, Copy)]
pub(super) enum Subject {
    Service(ServiceId),
    Task(TaskId),
}

/// A task's log line, or the error that ended the log stream from the task's node.
pub(super) struct TaskLine {
    pub(super) node_id: NodeId,
    pub(super) service_id: ServiceId,
    pub(super) slot: u64,
    pub(super) task_id: TaskId,
    pub(super) line: Result<LogLine, RpcError>,
}

impl TaskLine {
    /// Encodes the line in the format of Docker's API.
    pub(super) fn bytes(&self, format: LineFormat) -> Bytes {
        let about = attributes(self.node_id, self.service_id, self.task_id);
        match &self.line {
            Ok(line) => line_bytes(format, &about, line),
            Err(err) => failure_bytes(format, &about, self.node_id, err),
        }
    }
}

/// How lines are shown.
#[derive(Debug, Clone, Copy)]
pub(super) struct LineFormat {
    pub(super) tty: bool,
    pub(super) timestamps: bool,
    pub(super) details: bool,
    /// Whether the details include the line's own attributes, into which the log option `env`
    /// copies environment variables.
    pub(super) own_attributes: bool,
}

/// The attributes that `--details` shows and that clients use to name the line's task.
pub(super) fn attributes(node_id: NodeId, service_id: ServiceId, task_id: TaskId) -> String {
    format!(
        "com.docker.swarm.node.id={node_id},com.docker.swarm.service.id={service_id},com.docker.swarm.task.id={task_id}"
    )
}

pub(super) fn line_bytes(format: LineFormat, attributes: &str, line: &LogLine) -> Bytes {
    let mut head = String::new();
    if format.timestamps {
        head.push_str(&crate::time::rfc3339(line.at));
        head.push(' ');
    }
    if format.details {
        head.push_str(attributes);
        if format.own_attributes && !line.attributes.is_empty() {
            head.push(',');
            head.push_str(&crate::stream::log_details(&line.attributes));
        }
        head.push(' ');
    }
    let stream = if line.stderr { StdStream::Stderr } else { StdStream::Stdout };
    frame(format.tty, stream, &[head.as_bytes(), &line.data])
}

pub(super) fn failure_bytes(
    format: LineFormat,
    attributes: &str,
    node_id: NodeId,
    err: &RpcError,
) -> Bytes {
    let line = LogLine {
        task_id: TaskId::default(),
        at: crate::time::now(),
        stderr: true,
        data: format!("error from node {node_id}: {}\n", err.message).into_bytes(),
        attributes: Labels::new(),
        removed_from: None,
    };
    line_bytes(format, attributes, &line)
}
