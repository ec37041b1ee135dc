//! The service `LLBBridge`. buildx opens a job with `Control.Solve`, builds here, and returns the result to that job.

use super::filesync;
use super::frontend::{self, Inputs};
use super::job::{Job, Solved};
use super::llb::{self, Definition};
use super::solve;
use crate::error::ApiError;
use crate::state::Api;
use shoal_build::NamedContext;
use shoal_transport::grpc::{Call, Result, Status, code, header};
use shoal_transport::protobuf::{Encoded, Message, message};
use shoal_tree::{Entry, Node, Root};
use std::io::{self, Read as _, Seek as _};
use std::path::PathBuf;
use std::sync::Arc;

/// It has to fit into one message.
const FILE_BYTES_MAX: u64 = 15 << 20;
const GATEWAY_ABILITIES: &str = "solve.base solve.inlinereturn readfile statfile return returnmap importcaches \
    proto.refarray reference.output frontend.inputs frontend.caps gateway.solve.metadata gateway.solve.evaluate \
    gateway.evaluate";
/// The capabilities that the definitions in [`llb`] use, and those that buildx checks for.
const LLB_ABILITIES: &str = "source.git source.git.fullurl source.git.subdir source.git.httpauth \
    source.git.knownsshhosts source.git.mountsshsock source.http file.base constraints platform meta.description \
    exporter.image.attestations exporter.multiple exporter.sourcedateepoch gc.freespacefilter";

pub(crate) async fn answer(api: &Api, method: &str, call: &mut Call) -> Result<()> {
    let request = call.input.one().await?;
    if method == "Ping" {
        let enabled =
            |ids: &'static str| ids.split(' ').map(|id| message().put(1, id).flag(2, true));
        let pong = message().each(1, enabled(GATEWAY_ABILITIES)).each(2, enabled(LLB_ABILITIES));
        return call.output.send(pong).await;
    }
    let job =
        api.buildkit.jobs.wait_for(header(&call.headers, "buildkit-controlapi-buildid")).await?;
    if let Some(failure) = job.failure() {
        return Err(failure);
    }
    let response = match method {
        "Solve" => {
            let mut solving = Box::pin(solve(api, &job, &request));
            match call.cancel.run_until_cancelled(&mut solving).await {
                Some(solved) => solved?,
                None => {
                    job.cancel.cancel();
                    solving.await?
                }
            }
        }
        "Return" => {
            job.returned
                .set(request)
                .map_err(|_| Status::invalid("the build has a result already"))?;
            message()
        }
        // A result is complete as soon as it has a reference.
        "Evaluate" => result(api, &request.text(1)).map(|_| message())?,
        "ReadFile" => with_file(api, request, read_file).await?,
        "StatFile" => with_file(api, request, stat_file).await?,
        _ => {
            return Err(Status::unsupported(format!(
                "`{method}` is not supported; {}",
                llb::refusal()
            )));
        }
    };
    call.output.send(response).await
}

/// A result of any running job: the targets of `bake` build on each other.
pub(crate) fn result(api: &Api, id: &str) -> Result<Arc<Solved>> {
    let found = api.buildkit.jobs.all().iter().find_map(|job| job.result(id));
    found.ok_or_else(|| {
        Status::new(code::NOT_FOUND, format!("no running build has the result `{id:.64}`"))
    })
}

async fn solve(api: &Api, job: &Arc<Job>, request: &Message) -> Result<Encoded> {
    let (name, attributes, mut metadata) = (request.text(2), request.map(3)?, Vec::new());
    let id = if name.is_empty() {
        fetch(api, job, Definition::parse(&request.message(1)?)?).await?
    } else {
        frontend::check_name(&name, &attributes)?;
        let wish = frontend::read(&attributes, &job.order, &inputs(api, request, 13)?)?;
        match attributes.get("requestid").map(|name| name.trim_start_matches("frontend.")) {
            None => {}
            Some("lint") => {
                let report = solve::check(api, job, solve::receive(api, job, wish).await?).await?;
                return Ok(message().put(3, message().map(10, report)));
            }
            Some(name) => {
                let (build, _) = solve::receive(api, job, wish).await?;
                let report = build.describe(name).await.map_err(ApiError::from)?;
                let report = [("result.json", format!("{report:#}"))];
                return Ok(message().put(3, message().map(10, report)));
            }
        }
        let built = solve::build(api, job, solve::receive(api, job, wish).await?).await?;
        metadata.push(("containerimage.config", built.image.json.to_string()));
        job.keep(Solved::Image(Box::new(built)))?
    };
    let reference = message().put(1, &id).put(2, llb::of_result(&id));
    Ok(message().put(3, message().put(3, reference).map(10, metadata)))
}

async fn fetch(api: &Api, job: &Job, definition: Definition) -> Result<String> {
    let (url, name) = match definition {
        Definition::Result(id) => return result(api, &id).map(|_| id),
        Definition::Remote(url) => (url, None),
        Definition::Download(url, name) => (url, Some(name)),
    };
    let files =
        async { Ok(api.builder.fetch(&url, name.as_deref()).await.map_err(ApiError::from)?) };
    job.keep(Solved::Files(job.unless_cancelled(files).await?))
}

/// Reads the `FrontendInputs` in a field of a request.
pub(crate) fn inputs(api: &Api, request: &Message, field: u64) -> Result<Inputs> {
    let read = |pair: &Message| {
        let context = match Definition::parse(&pair.message(2)?)? {
            Definition::Result(id) => match &*result(api, &id)? {
                Solved::Image(built) => NamedContext::Built(built.platforms.clone()),
                Solved::Files(_) => return Err(llb::refusal()),
            },
            other => frontend::remote_input(other)?,
        };
        Ok((pair.text(1), context))
    };
    request.messages(field)?.iter().map(read).collect()
}

async fn with_file(
    api: &Api,
    request: Message,
    work: fn(&Node, &Message) -> io::Result<Encoded>,
) -> Result<Encoded> {
    let solved = result(api, &request.text(1))?;
    let root: Arc<Root> = match &*solved {
        Solved::Image(built) => {
            api.engine.mount_image(&built.image, None).await.map_err(ApiError::from)?.into()
        }
        Solved::Files(files) => Arc::clone(&files.root),
    };
    let done = shoal_spawn::spawn_blocking(move || {
        let path = PathBuf::from(request.text(2));
        let missing = || {
            Status::new(code::NOT_FOUND, format!("{}: no such file or directory", path.display()))
        };
        Ok(work(&root.follow(&path)?.ok_or_else(missing)?, &request)?)
    });
    done.await.map_err(io::Error::from)?
}

fn read_file(node: &Node, request: &Message) -> io::Result<Encoded> {
    let (mut file, mut bytes) = (node.open()?, Vec::new());
    let range = request.message(3).map_err(io::Error::other)?;
    let length = if request.has(3) { range.number(2) } else { u64::MAX };
    file.seek(io::SeekFrom::Start(range.number(1)))?;
    if file.take(length.min(FILE_BYTES_MAX + 1)).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(message().put(1, bytes))
}

fn stat_file(node: &Node, request: &Message) -> io::Result<Encoded> {
    let (kind, stat) = (node.kind().ok_or(io::ErrorKind::Unsupported)?, &node.stat);
    let entry = Entry {
        size: stat.st_size.cast_unsigned(),
        mtime: (stat.st_mtime, 0),
        uid: stat.st_uid,
        gid: stat.st_gid,
        ..Entry::new(request.text(2), kind, stat.st_mode)
    };
    Ok(message().put(1, filesync::stat(&entry)))
}
