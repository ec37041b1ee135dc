//! The builder's progress and errors in BuildKit's terms. A step is a vertex.

use super::job::Job;
use crate::cache::now;
use crate::error::BuildError;
use crate::options::{Progress, StepEvent};
use crate::source_info::{Range, SourceInfo};
use serde::Serialize;
use shoal_buildkit::grpc::{Result, Status, code};
use shoal_buildkit::proto::control::{
    self, StatusResponse, VertexLog, VertexStatus, VertexWarning,
};
use shoal_buildkit::proto::{Any, timestamp};
use shoal_dockerfile::{Dockerfile, Finding, Instruction, Keyword};
use shoal_engine::StdStream;
use shoal_image::{LayerState, sha256};
use shoal_model::Timestamp;
use shoal_model::primitives::error::chain;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most output shown per step, as in BuildKit. A failed command's error still has the end of
/// its output.
const OUTPUT_BYTES_MAX: usize = 2 << 20;
/// The most bytes of a Dockerfile that are sent along with an error. They have to fit into a
/// header.
const SOURCE_BYTES_MAX: usize = 64 << 10;

/// An error detail that lets a client show the Dockerfile lines that caused the error.
#[derive(Serialize)]
struct ErrorSource {
    info: SourceInfo,
    ranges: [Range; 1],
}

/// A BuildKit vertex: one line in the client's progress display.
pub(crate) struct Vertex {
    job: Arc<Job>,
    digest: String,
    name: String,
    started: Timestamp,
    cached: bool,
    output_bytes: usize,
}

impl Vertex {
    /// Starts a vertex, and announces it to clients. Vertices of one job that have the same name
    /// share a line in the display.
    pub(crate) fn start(job: &Arc<Job>, name: String) -> Self {
        let (job, digest) = (Arc::clone(job), sha256(format!("{} {name}", job.id)).to_string());
        let vertex = Self { job, digest, name, started: now(), cached: false, output_bytes: 0 };
        vertex.job.count(&|steps| steps.started += 1);
        vertex.announce(None, None);
        vertex
    }

    fn announce(&self, completed: Option<Timestamp>, error: Option<&str>) {
        let vertex = control::Vertex {
            digest: self.digest.clone(),
            name: self.name.clone(),
            cached: self.cached,
            started: Some(timestamp(self.started)),
            completed: completed.map(timestamp),
            error: error.unwrap_or_default().to_owned(),
            ..control::Vertex::default()
        };
        self.job.emit(&StatusResponse { vertexes: vec![vertex], ..StatusResponse::default() });
    }

    pub(crate) fn finish(&self, error: Option<&str>) {
        self.job.count(&|steps| {
            steps.completed += 1;
            steps.cached += i32::from(self.cached);
        });
        self.announce(Some(now()), error);
    }

    /// Finishes the vertex with the outcome of its work.
    pub(crate) fn close<T>(&self, outcome: Result<T>) -> Result<T> {
        self.finish(outcome.as_ref().err().map(|status| status.message.as_str()));
        outcome
    }

    /// Reports a status line below this vertex, with the current and the total bytes.
    pub(crate) fn report(&self, id: &str, [current, total]: [u64; 2], is_done: bool) {
        let status = VertexStatus {
            id: id.to_owned(),
            vertex: self.digest.clone(),
            name: String::new(),
            current: current.cast_signed(),
            total: total.cast_signed(),
            timestamp: Some(timestamp(now())),
            started: Some(timestamp(self.started)),
            completed: is_done.then(now).map(timestamp),
        };
        self.job.emit(&StatusResponse { statuses: vec![status], ..StatusResponse::default() });
    }

    /// Reports the progress of a pull or a push.
    pub(crate) fn transfer(&self, event: &shoal_image::Progress) {
        use LayerState::{AlreadyExists, Complete, InRegistry, Mounted, Pushed};
        if let shoal_image::Progress::Layer { id, state } = event {
            let is_done =
                matches!(state, Complete | AlreadyExists | Pushed | InRegistry | Mounted { .. });
            self.report(id, state.counts().unwrap_or_default().into(), is_done);
        }
    }

    fn warn(&mut self, text: &str) {
        self.print(StdStream::Stderr, format!("WARNING: {text}\n").as_bytes());
    }

    fn print(&mut self, stream: StdStream, mut bytes: &[u8]) {
        if self.output_bytes > OUTPUT_BYTES_MAX {
            return;
        }
        self.output_bytes += bytes.len();
        if self.output_bytes > OUTPUT_BYTES_MAX {
            bytes = b"\n[output clipped, log limit 2MiB reached]\n";
        }
        let stream = if stream == StdStream::Stdout { 1 } else { 2 };
        let log = VertexLog {
            vertex: self.digest.clone(),
            timestamp: Some(timestamp(now())),
            stream,
            msg: bytes.to_vec(),
        };
        self.job.emit(&StatusResponse { logs: vec![log], ..StatusResponse::default() });
    }
}

/// Converts the step events of one Dockerfile into BuildKit's progress updates.
pub struct Display {
    job: Arc<Job>,
    file_name: String,
    text: String,
    /// For each step, its Dockerfile line and the prefix of its displayed name. Instructions that
    /// only change settings are not shown.
    labels: BTreeMap<usize, (usize, String)>,
    open: BTreeMap<usize, Vertex>,
    /// The platform's name with a separating space, or nothing if the build has only one platform.
    platform: String,
}

impl Display {
    pub(crate) fn new(job: &Arc<Job>, file_name: String, text: String) -> Self {
        let instructions =
            Dockerfile::parse(&text).map(|file| file.instructions).unwrap_or_default();
        let mut labels = labels(&instructions);
        // An SBOM generator runs as one more step after the last instruction, so that step needs a
        // label too.
        labels.insert(instructions.len() + 1, (0, "internal".to_owned()));
        Self {
            job: Arc::clone(job),
            file_name,
            text,
            labels,
            open: BTreeMap::new(),
            platform: String::new(),
        }
    }

    pub(crate) fn show(&mut self, Progress { step, event }: Progress) {
        match (event, self.open.get_mut(&step)) {
            (StepEvent::Platform(platform), _) => self.platform = format!("{platform} "),
            (StepEvent::Started { instruction, .. }, _) => {
                if let Some((_, label)) = self.labels.get(&step) {
                    let name = format!("[{}{label}] {instruction}", self.platform);
                    self.open.insert(step, Vertex::start(&self.job, name));
                }
            }
            (StepEvent::Finished(_), Some(vertex)) => {
                vertex.finish(None);
                self.open.remove(&step);
            }
            (StepEvent::Pull(event), Some(vertex)) => vertex.transfer(&event),
            (StepEvent::Cached, Some(vertex)) => vertex.cached = true,
            // The flag is cleared, because an earlier ONBUILD instruction of this step may have
            // been cached and set it.
            (StepEvent::Running(_), Some(vertex)) => vertex.cached = false,
            (StepEvent::Output(chunk), Some(vertex)) => vertex.print(chunk.stream, &chunk.bytes),
            (StepEvent::Trigger(text), Some(vertex)) => {
                vertex.print(StdStream::Stderr, format!("ONBUILD {text}\n").as_bytes());
            }
            (StepEvent::Warning(text), Some(vertex)) => vertex.warn(&text),
            (StepEvent::Warning(text) | StepEvent::Waiting(text), None) => {
                let mut vertex = Vertex::start(&self.job, "[internal] warning".to_owned());
                vertex.warn(&text);
                vertex.finish(None);
            }
            // Other events are not shown. That includes unused build arguments: BuildKit is silent
            // about them, and its clients pass some of their own.
            _ => {}
        }
    }

    /// Sends the findings of the Dockerfile's check as warnings, which clients list after the
    /// build.
    pub(crate) fn warn_of(&self, findings: &[Finding]) {
        if findings.is_empty() {
            return;
        }
        let vertex = Vertex::start(&self.job, "[internal] check build definition".to_owned());
        for one in findings {
            let text = format!("{}: {} (line {})", one.rule, one.detail, one.lines.0);
            let warning = VertexWarning {
                vertex: vertex.digest.clone(),
                level: 1,
                short: text.into_bytes(),
                url: one.url(),
                ..VertexWarning::default()
            };
            self.job.emit(&StatusResponse { warnings: vec![warning], ..StatusResponse::default() });
        }
        vertex.finish(None);
    }

    /// Closes the open steps, and adds the Dockerfile location to the error.
    pub(crate) fn fail(&mut self, err: &BuildError) -> Status {
        let (line, cause) = match err {
            BuildError::At { line, err, .. } => (Some(*line), &**err),
            BuildError::Syntax(syntax) => (Some(syntax.line), err),
            _ => (None, err),
        };
        let is_clipped = self.open.values().any(|vertex| vertex.output_bytes > OUTPUT_BYTES_MAX);
        let reason = match cause {
            BuildError::Cancelled => Status::cancelled().message,
            // The client prints the end of the output itself, so the output is included here only
            // if it was clipped.
            BuildError::Command { command, code, output } => format!(
                "process {command:?} did not complete successfully: exit code: {code}{}",
                if is_clipped { output } else { "" }
            ),
            _ => chain(cause),
        };
        for (step, vertex) in std::mem::take(&mut self.open) {
            let is_culprit = self.labels.get(&step).map(|(line, _)| *line) == line;
            vertex.finish(Some(if is_culprit { &reason } else { "context canceled" }));
        }
        let mut status = match (err, cause) {
            (_, BuildError::Cancelled) => return Status::cancelled(),
            (BuildError::At { file, line, .. }, _) => {
                Status::new(code::UNKNOWN, format!("{file}:{line}: {reason}"))
            }
            _ => Status::new(code::UNKNOWN, reason),
        };
        if let Some(line) = line.filter(|_| self.text.len() <= SOURCE_BYTES_MAX) {
            let source = ErrorSource {
                info: self.source(),
                ranges: Range::of((line, self.last_line(line))),
            };
            status.details.push(Any {
                type_url: "github.com/moby/buildkit/errdefs.Source+json".to_owned(),
                value: serde_json::to_vec(&source).unwrap_or_default(),
            });
        }
        status
    }

    pub(crate) fn source(&self) -> SourceInfo {
        SourceInfo::dockerfile(&self.file_name, &self.text)
    }

    /// Returns the last line of the instruction that starts at `line`.
    fn last_line(&self, line: usize) -> usize {
        let rest = self.text.lines().skip(line.saturating_sub(1));
        let more = rest.take_while(|text| text.trim_end().ends_with('\\')).count();
        (line + more).min(self.text.lines().count()).max(line)
    }
}

/// Returns the Dockerfile line and a label such as `stage 2/5` for each step that changes files.
fn labels(instructions: &[Instruction]) -> BTreeMap<usize, (usize, String)> {
    use Keyword::{Add, Copy, From, Run, Workdir};
    let shown = (1..).zip(instructions);
    let shown: Vec<_> =
        shown.filter(|(_, one)| matches!(one.keyword, From | Run | Copy | Add | Workdir)).collect();
    let stages: Vec<_> = shown.chunk_by(|_, (_, next)| next.keyword != From).collect();
    let mut labels = BTreeMap::new();
    for (index, steps) in stages.iter().enumerate() {
        let name = match steps[0].1.args.get(2) {
            Some(name) => format!("{} ", name.to_lowercase()),
            None if stages.len() > 1 => format!("stage-{index} "),
            None => String::new(),
        };
        for (number, (step, instruction)) in (1..).zip(*steps) {
            labels.insert(*step, (instruction.line, format!("{name}{number}/{}", steps.len())));
        }
    }
    labels
}
