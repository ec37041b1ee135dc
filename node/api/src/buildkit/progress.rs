//! The builder's progress and errors in BuildKit's terms. A step is a vertex.

use super::job::Job;
use crate::error::chain;
use crate::time::now;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use shoal_build::{BuildError, Progress, StepEvent};
use shoal_dockerfile::{Dockerfile, Finding, Instruction, Keyword};
use shoal_engine::StdStream;
use shoal_image::{LayerState, sha256};
use shoal_model::Timestamp;
use shoal_transport::grpc::{Result, Status, code};
use shoal_transport::protobuf::{Encoded, Message, message};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// As in BuildKit. The error of a failed command still has the end of its output.
const OUTPUT_BYTES_MAX: usize = 2 << 20;
/// A Dockerfile goes with an error in a header.
const SOURCE_BYTES_MAX: usize = 64 << 10;

/// A line of the client's display.
pub(crate) struct Vertex {
    job: Arc<Job>,
    digest: String,
    name: String,
    started: Timestamp,
    cached: bool,
    output_bytes: usize,
}

impl Vertex {
    /// Vertices of one job with the same name share a line.
    pub(crate) fn start(job: &Arc<Job>, name: String) -> Self {
        let (job, digest) = (Arc::clone(job), sha256(format!("{} {name}", job.id)).to_string());
        let vertex = Self { job, digest, name, started: now(), cached: false, output_bytes: 0 };
        vertex.job.count(&|steps| steps.started += 1);
        vertex.job.tell(message().put(1, vertex.head()));
        vertex
    }

    fn head(&self) -> Encoded {
        let head = message().put(1, &self.digest).put(3, &self.name).flag(4, self.cached);
        head.time(5, Some(self.started))
    }

    pub(crate) fn finish(&self, error: Option<&str>) {
        self.job.count(&|steps| {
            steps.completed += 1;
            steps.cached += u64::from(self.cached);
        });
        self.job.tell(message().put(1, self.head().time(6, Some(now())).each(7, error)));
    }

    /// Finishes it with the outcome of its work.
    pub(crate) fn close<T>(&self, outcome: Result<T>) -> Result<T> {
        self.finish(outcome.as_ref().err().map(|status| status.message.as_str()));
        outcome
    }

    /// A line below it, with its bytes so far and in all.
    pub(crate) fn report(&self, id: &str, [current, total]: [u64; 2], is_done: bool) {
        let status = message().put(1, id).put(2, &self.digest).number(4, current).number(5, total);
        let status = status.time(6, Some(now())).time(7, Some(self.started));
        self.job.tell(message().put(2, status.time(8, is_done.then(now))));
    }

    /// News of a pull or a push.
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
        let log =
            message().put(1, &self.digest).time(2, Some(now())).number(3, stream).put(4, bytes);
        self.job.tell(message().put(3, log));
    }
}

/// Follows the steps of one Dockerfile.
pub(crate) struct Display {
    job: Arc<Job>,
    file_name: String,
    text: String,
    /// By step: the line, and the start of the name. Instructions that only change settings are not shown.
    labels: BTreeMap<usize, (usize, String)>,
    open: BTreeMap<usize, Vertex>,
    /// With a space; empty if the build has only one.
    platform: String,
}

impl Display {
    pub(crate) fn new(job: &Arc<Job>, file_name: String, text: String) -> Self {
        let instructions =
            Dockerfile::parse(&text).map(|file| file.instructions).unwrap_or_default();
        let mut labels = labels(&instructions);
        // The generator of an SBOM.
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
            // An earlier ONBUILD instruction of this step may have been cached.
            (StepEvent::Running(_), Some(vertex)) => vertex.cached = false,
            (StepEvent::Output(chunk), Some(vertex)) => vertex.print(chunk.stream, &chunk.bytes),
            (StepEvent::Trigger(text), Some(vertex)) => {
                vertex.print(StdStream::Stderr, format!("ONBUILD {text}\n").as_bytes());
            }
            (StepEvent::Warning(text), Some(vertex)) => vertex.warn(&text),
            // BuildKit is silent about those, and its clients pass some of their own.
            (StepEvent::Warning(text), None) if !text.starts_with("One or more build-args") => {
                let mut vertex = Vertex::start(&self.job, "[internal] warning".to_owned());
                vertex.warn(&text);
                vertex.finish(None);
            }
            _ => {}
        }
    }

    /// Clients list these after the build.
    pub(crate) fn warn_of(&self, findings: &[Finding]) {
        if findings.is_empty() {
            return;
        }
        let vertex = Vertex::start(&self.job, "[internal] check build definition".to_owned());
        for one in findings {
            let text = format!("{}: {} (line {})", one.rule, one.detail, one.lines.0);
            let warning =
                message().put(1, &vertex.digest).number(2, 1).put(3, text).put(5, one.url());
            self.job.tell(message().put(4, warning));
        }
        vertex.finish(None);
    }

    /// Closes the open steps, and gives the error its place in the Dockerfile.
    pub(crate) fn fail(&mut self, err: &BuildError) -> Status {
        let (line, cause) = match err {
            BuildError::At { line, err, .. } => (Some(*line), &**err),
            BuildError::Syntax(syntax) => (Some(syntax.line), err),
            _ => (None, err),
        };
        let is_clipped = self.open.values().any(|vertex| vertex.output_bytes > OUTPUT_BYTES_MAX);
        let reason = match cause {
            BuildError::Cancelled => Status::cancelled().message,
            // The client repeats the end of the output itself.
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
            let source =
                json!({ "info": self.source(), "ranges": ranges((line, self.last_line(line))) });
            let kind = "github.com/moby/buildkit/errdefs.Source+json";
            status.details.push(message().put(1, kind).put(2, source.to_string()).0.into());
        }
        status
    }

    /// The Dockerfile as a `SourceInfo`.
    pub(crate) fn source(&self) -> Value {
        json!({ "filename": self.file_name, "language": "Dockerfile", "data": STANDARD.encode(&self.text) })
    }

    /// The end of the instruction that starts at `line`.
    fn last_line(&self, line: usize) -> usize {
        let rest = self.text.lines().skip(line.saturating_sub(1));
        let more = rest.take_while(|text| text.trim_end().ends_with('\\')).count();
        (line + more).min(self.text.lines().count()).max(line)
    }
}

/// An update as `--progress rawjson` prints it.
pub(crate) fn raw_json(update: &Encoded) -> Result<Value> {
    // Lists and fields are in the order of their numbers. This daemon sends no `-`.
    const LISTS: [(&str, &str); 4] = [
        ("vertexes", "digest - name cached started completed error"),
        ("statuses", "id vertex name current total timestamp started completed"),
        ("logs", "vertex timestamp stream data"),
        ("warnings", "vertex level short - url"),
    ];
    let (update, mut all) = (Message::parse(bytes::Bytes::copy_from_slice(&update.0))?, json!({}));
    for (number, (list, fields)) in (1..).zip(LISTS) {
        let mut rows = Vec::new();
        for item in update.messages(number)? {
            let mut row = json!({});
            for (field, name) in (1..).zip(fields.split(' ')) {
                let value = match name {
                    _ if !item.has(field) && item.number(field) == 0 && name != "current" => {
                        continue;
                    }
                    "cached" => json!(item.flag(field)),
                    "current" | "total" | "stream" | "level" => json!(item.number(field)),
                    "data" | "short" => json!(STANDARD.encode(item.bytes(field))),
                    "started" | "completed" | "timestamp" => {
                        let time = item.message(field)?;
                        let since = Duration::from_secs(time.number(1))
                            + Duration::from_nanos(time.number(2));
                        json!(Timestamp::from_unix(since).rfc3339())
                    }
                    _ => json!(item.text(field)),
                };
                row[name] = value;
            }
            rows.push(row);
        }
        if !rows.is_empty() {
            all[list] = rows.into();
        }
    }
    Ok(all)
}

pub(crate) fn ranges((first, last): (usize, usize)) -> Value {
    json!([{ "start": { "line": first }, "end": { "line": last } }])
}

/// `stage 2/5` for each step that changes files.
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
