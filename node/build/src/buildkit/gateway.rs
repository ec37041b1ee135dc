//! The `LLBBridge` service. buildx opens a job with `Control.Solve`, runs the build through this
//! service, and returns the result to that job.

use super::frontend::{self, Inputs};
use super::job::{Attributes, Job, Solved};
use super::llb::{self, Definition};
use super::solve;
use super::state::Service;
use crate::error::BuildError;
use crate::options::NamedContext;
use futures_util::future::BoxFuture;
use shoal_buildkit::filesync;
use shoal_buildkit::grpc::{Call, Result, Status, code, header};
use shoal_buildkit::proto::control::apicaps::ApiCap;
use shoal_buildkit::proto::files::StatFileResponse;
use shoal_buildkit::proto::gateway::{
    self, EvaluateRequest, EvaluateResponse, PongResponse, ReadFileRequest, ReadFileResponse, Ref,
    ReturnRequest, ReturnResponse, SolveRequest, SolveResponse, StatFileRequest,
};
use shoal_buildkit::proto::pb;
use shoal_tree::{Entry, Node, Root};
use std::collections::HashMap;
use std::io::{self, Read as _, Seek as _};
use std::path::Path;
use std::sync::Arc;

/// The maximum size of a file that a client may read. The file has to fit into one message.
const FILE_BYTES_MAX: u64 = 15 << 20;
const GATEWAY_ABILITIES: &str = "solve.base solve.inlinereturn readfile statfile return returnmap importcaches \
    proto.refarray reference.output frontend.inputs frontend.caps gateway.solve.metadata gateway.solve.evaluate \
    gateway.evaluate";
/// The capabilities that the definitions in [`llb`] use, and those that buildx checks for.
const LLB_ABILITIES: &str = "source.git source.git.fullurl source.git.subdir source.git.httpauth \
    source.git.knownsshhosts source.git.mountsshsock source.http file.base constraints platform meta.description \
    exporter.image.attestations exporter.multiple exporter.sourcedateepoch gc.freespacefilter";

/// Answers a call of `moby.buildkit.v1.frontend.LLBBridge`.
pub fn answer<'a>(
    service: &'a Service,
    method: &'a str,
    mut call: Call,
) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        if method == "Ping" {
            call.input.one::<()>().await?;
            let frontend_api_caps = enabled(GATEWAY_ABILITIES);
            let llb_caps = enabled(LLB_ABILITIES);
            return call
                .output
                .send(PongResponse { frontend_api_caps, llb_caps, workers: Vec::new() })
                .await;
        }
        let job =
            service.jobs.wait_for(header(&call.headers, "buildkit-controlapi-buildid")).await?;
        match job.failure() {
            Some(failure) => Err(failure),
            None => answer_for_job(service, &job, method, call).await,
        }
    })
}

fn enabled(ids: &str) -> Vec<ApiCap> {
    ids.split(' ')
        .map(|id| ApiCap { id: id.to_owned(), enabled: true, ..ApiCap::default() })
        .collect()
}

async fn answer_for_job(service: &Service, job: &Arc<Job>, method: &str, call: Call) -> Result<()> {
    let Call { mut input, output, cancel, .. } = call;
    match method {
        "Solve" => {
            let request = input.one().await?;
            let mut solving = Box::pin(solve(service, job, request));
            let result = match cancel.run_until_cancelled(&mut solving).await {
                Some(solved) => solved?,
                None => {
                    job.cancel.cancel();
                    solving.await?
                }
            };
            output.send(SolveResponse { result: Some(result), ..SolveResponse::default() }).await
        }
        "Return" => {
            let ReturnRequest { result, error } = input.one().await?;
            let id = match result.and_then(|result| result.result) {
                Some(gateway::result::Result::Ref(Ref { id, .. })) if !id.is_empty() => Some(id),
                _ => None,
            };
            let returned = error.map_or(Ok(id), |status| Err(status.into()));
            job.returned
                .set(returned)
                .map_err(|_| Status::invalid("the build has a result already"))?;
            output.send(ReturnResponse {}).await
        }
        // There is nothing to evaluate, because a result is already complete when it gets its
        // reference. So only check that the result exists.
        "Evaluate" => {
            result(service, &input.one::<EvaluateRequest>().await?.r#ref)?;
            output.send(EvaluateResponse {}).await
        }
        "ReadFile" => {
            let ReadFileRequest { r#ref: id, file_path, range, .. } = input.one().await?;
            output
                .send(
                    with_file(service, &id, file_path, move |node, _| read_file(node, range))
                        .await?,
                )
                .await
        }
        "StatFile" => {
            let StatFileRequest { r#ref: id, path, .. } = input.one().await?;
            output.send(with_file(service, &id, path, stat_file).await?).await
        }
        _ => Err(Status::unsupported(format!("`{method}` is not supported; {}", llb::refusal()))),
    }
}

/// Finds a result among those of all running jobs, because the targets of `bake` build on each
/// other.
pub(crate) fn result(service: &Service, id: &str) -> Result<Arc<Solved>> {
    let found = service.jobs.all().iter().find_map(|job| job.result(id));
    found.ok_or_else(|| {
        Status::new(code::NOT_FOUND, format!("no running build has the result `{id:.64}`"))
    })
}

async fn solve(
    service: &Service,
    job: &Arc<Job>,
    request: SolveRequest,
) -> Result<gateway::Result> {
    let mut metadata = Vec::new();
    let id = if request.frontend.is_empty() {
        fetch(service, job, Definition::parse(request.definition.unwrap_or_default())?).await?
    } else {
        let attributes: Attributes = request.frontend_opt.into_iter().collect();
        frontend::check_name(&request.frontend, &attributes)?;
        let wanted =
            frontend::read(&attributes, &job.request, &inputs(service, request.frontend_inputs)?)?;
        let received = solve::receive(service, job, wanted).await?;
        match attributes.get("requestid").map(|name| name.trim_start_matches("frontend.")) {
            None => {}
            Some("lint") => return Ok(with_metadata(solve::check(service, job, received).await?)),
            Some(name) => {
                let report = received.0.describe(name).await?;
                return Ok(with_metadata(vec![("result.json", format!("{report:#}"))]));
            }
        }
        let built = solve::build(service, job, received).await?;
        metadata.push(("containerimage.config", built.image.json.to_string()));
        job.keep(Solved::Image(Box::new(built)))?
    };
    let reference = Ref { def: Some(llb::of_result(&id)), id };
    Ok(gateway::Result {
        result: Some(gateway::result::Result::Ref(reference)),
        ..with_metadata(metadata)
    })
}

fn with_metadata(metadata: Vec<(&str, String)>) -> gateway::Result {
    let metadata = metadata.into_iter().map(|(key, value)| (key.to_owned(), value.into_bytes()));
    gateway::Result { metadata: metadata.collect(), ..gateway::Result::default() }
}

async fn fetch(service: &Service, job: &Job, definition: Definition) -> Result<String> {
    let (url, name) = match definition {
        Definition::Result(id) => return result(service, &id).map(|_| id),
        Definition::Remote(url) => (url, None),
        Definition::Download(url, name) => (url, Some(name)),
    };
    let files = async { Ok(service.builder.fetch(&url, name.as_deref()).await?) };
    job.keep(Solved::Files(job.unless_cancelled(files).await?))
}

/// Converts the LLB definitions that a frontend receives as inputs into named build contexts.
pub(crate) fn inputs(
    service: &Service,
    definitions: HashMap<String, pb::Definition>,
) -> Result<Inputs> {
    let read = |(name, definition)| {
        let context = match Definition::parse(definition)? {
            Definition::Result(id) => match &*result(service, &id)? {
                Solved::Image(built) => NamedContext::Built(built.platforms.clone()),
                Solved::Files(_) => return Err(llb::refusal()),
            },
            Definition::Remote(url) => NamedContext::Remote(url),
            Definition::Download(..) => return Err(llb::refusal()),
        };
        Ok((name, context))
    };
    definitions.into_iter().map(read).collect()
}

/// Runs `work` on a blocking thread, with the file at `path` in the result `id`.
async fn with_file<T: Send + 'static>(
    service: &Service,
    id: &str,
    path: String,
    work: impl FnOnce(&Node, &str) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    let solved = result(service, id)?;
    let root: Arc<Root> = match &*solved {
        Solved::Image(built) => {
            service.engine.mount_image(&built.image, None).await.map_err(BuildError::from)?.into()
        }
        Solved::Files(files) => Arc::clone(&files.root),
    };
    let done = shoal_spawn::spawn_blocking(move || {
        let missing = || Status::new(code::NOT_FOUND, format!("{path}: no such file or directory"));
        Ok(work(&root.follow(Path::new(&path))?.ok_or_else(missing)?, &path)?)
    });
    done.await.map_err(io::Error::from)?
}

fn read_file(node: &Node, range: Option<gateway::FileRange>) -> io::Result<ReadFileResponse> {
    let mut file = node.open()?;
    let mut data = Vec::new();
    let (offset, length) = range.map_or((0, u64::MAX), |range| {
        (range.offset.cast_unsigned(), range.length.cast_unsigned())
    });
    file.seek(io::SeekFrom::Start(offset))?;
    if file.take(length.min(FILE_BYTES_MAX + 1)).read_to_end(&mut data)? as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(ReadFileResponse { data })
}

fn stat_file(node: &Node, path: &str) -> io::Result<StatFileResponse> {
    let kind = node.kind().ok_or(io::ErrorKind::Unsupported)?;
    let stat = &node.stat;
    let entry = Entry {
        size: stat.st_size.cast_unsigned(),
        mtime: (stat.st_mtime, 0),
        uid: stat.st_uid,
        gid: stat.st_gid,
        ..Entry::new(path, kind, stat.st_mode)
    };
    Ok(StatFileResponse { stat: Some(filesync::stat(&entry)) })
}
