//! `build`: packs the context and shows the progress of the daemon's builder. Disconnecting cancels
//! the build.

use crate::archive::pack::chunks;
use crate::args::build::BuildArgs;
use crate::args::image::{PushArgs, TransferArgs};
use crate::client::{Call, Chunks, Client};
use crate::commands::build_context::{LocalContext, read_dockerfile, read_input};
use crate::commands::build_delta::{KeptContext, Upload, with_changes_first};
use crate::commands::build_parts::{Parts, plans};
use crate::commands::build_session::Session;
use crate::commands::image::push;
use crate::commands::progress::{Progress, unless_error};
use crate::commands::{create, print, registry};
use crate::error::{CliError, Result};
use crate::render::build_steps::Steps;
use crate::spec::{parse, resources::bytes};
use crate::terminal;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use flate2::write::GzEncoder;
use futures_util::{FutureExt as _, StreamExt as _};
use hyper::body::Bytes;
use serde_json::{Value, json};
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images;
use shoal_tree::{Entry, Kind, is_archive, read_archive};
use shoal_wire::docker::progress::{Aux, Message};
use shoal_wire::v1::build_plan::WantedBuild;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::MissedTickBehavior;

/// How much of standard input is read to tell an archive from a Dockerfile: more than one bzip2
/// block.
const PEEK_BYTES: u64 = 1 << 20;
const REDRAW_PERIOD: Duration = Duration::from_millis(100);
/// The size limit for a build's secrets. It is small because they are sent in an HTTP header.
const SECRETS_BYTES_MAX: usize = 128 << 10;

pub(crate) async fn build(client: &Client, args: &BuildArgs) -> Result<()> {
    let args = &with_names_of_stack(args)?;
    if args.check || args.call.as_deref().is_some_and(|name| name != "build") {
        return with_changes_first(async |upload| check_once(client, args, upload).await).await;
    }
    let wanted = WantedBuild { platforms: args.platform.clone(), ..WantedBuild::default() };
    let wanted = Vec::from_iter((!args.platform.is_empty()).then_some(wanted));
    let plan = plans(client, wanted).await?.pop().unwrap_or_default();
    let parts = Parts::new(client, args, &plan);
    let quiet = ["quiet", "none"].contains(&style(args));
    let is_verbose = !quiet && style(args) != "rawjson";
    let mut ids = Vec::new();
    let mut takes_stdout = false;
    for part in &parts.list {
        if let Some(title) = part.title.as_ref().filter(|_| is_verbose) {
            eprintln!("Building for {title}");
        }
        let built =
            with_changes_first(async |upload| build_once(&part.client, &part.args, upload).await);
        let built = built.await.map_err(|error| part.explain(error))?;
        ids.push(built.id);
        takes_stdout |= built.took_stdout;
    }
    let id = parts.combine(client, ids).await?;
    if parts.is_split() && is_verbose {
        eprintln!("Combined into {id}");
    }
    for name in args.tag.iter().filter(|_| args.push) {
        let image = name.clone();
        let transfer = TransferArgs {
            disable_content_trust: None,
            all_tags: false,
            quiet,
            platform: None,
            image,
        };
        push(client, PushArgs { cluster: false, transfer, compression: None }).await?;
    }
    let metadata = json!({"containerimage.config.digest": id, "image.name": args.tag.join(",")});
    for (path, content) in [(&args.iidfile, &id), (&args.metadata_file, &format!("{metadata:#}"))] {
        if let Some(path) = path {
            std::fs::write(path, content).map_err(CliError::file("write", path))?;
        }
    }
    if style(args) == "quiet" && !takes_stdout { print(&format!("{id}\n")) } else { Ok(()) }
}

fn with_names_of_stack(args: &BuildArgs) -> Result<BuildArgs> {
    let Some(stack) = &args.stack else { return Ok(args.clone()) };
    let tag = args.tag.iter().map(|name| name_in_stack(stack, name)).collect::<Result<_>>()?;
    Ok(BuildArgs { tag, ..args.clone() })
}

/// The name that an image gets if it is built for `stack` as `name`.
pub(crate) fn name_in_stack(stack: &str, name: &str) -> Result<String> {
    let own = Reference::parse(name).and_then(|name| stack_images::name_in(stack, &name));
    own.map(|own| own.familiar()).map_err(|err| {
        CliError::Refused(format!(
            "an image of stack `{stack}` can't be named after `{name}`: {err}"
        ))
    })
}

/// Returns the style of the progress output: `quiet`, or the value of `--progress`.
fn style(args: &BuildArgs) -> &str {
    if args.quiet { "quiet" } else { args.progress.as_deref().unwrap_or("auto") }
}

/// Runs `--check` or `--call`. Neither builds an image.
async fn check_once(client: &Client, args: &BuildArgs, upload: Upload) -> Result<()> {
    let session = Session::open(client, args).await?;
    let call = request(client, args, &session, upload).await?;
    let name = args.call.as_deref().filter(|name| !["build", "check"].contains(name));
    let call = call.query(&(("check", true), ("call", name)));
    let result = Progress::Stdout.result(call).await?;
    if result == Some(Aux::Checked { warnings: 0 }) { Ok(()) } else { Err(CliError::Exit(1)) }
}

/// Asks the daemon to check that the images a build needs are available to it. The Dockerfile is
/// the only file sent.
pub(crate) async fn check_images(client: &Client, args: &BuildArgs) -> Result<()> {
    if is_remote(args) {
        return Ok(());
    }
    let (path, _, text) = read_dockerfile(args)?;
    let (dockerfile, tar) = with_dockerfile(&path, text, None);
    let mut contexts = parse::pairs(&args.build_context);
    for place in contexts.values_mut().filter(|place| !place.starts_with("docker-image://")) {
        "local:unsent".clone_into(place);
    }
    let own =
        json!({"check": true, "call": "images", "dockerfile": dockerfile, "contexts": contexts});
    let call = client.post(&["build"]).query(&query(client, args)?).query(&own);
    let call = call.repeated("t", &args.tag).json_header("X-Registry-Config", &registry::all()?);
    Progress::Hidden.follow(call.archive(tar)).await
}

fn is_remote(args: &BuildArgs) -> bool {
    let is_url = args.context.contains("://")
        || ["git@", "github.com/"].iter().any(|start| args.context.starts_with(start));
    is_url && !Path::new(&args.context).is_dir()
}

/// The result of one request to a builder.
struct Built {
    id: String,
    /// Whether an archive was written to standard output.
    took_stdout: bool,
}

async fn build_once(client: &Client, args: &BuildArgs, upload: Upload) -> Result<Built> {
    let session = Session::open(client, args).await?;
    let call = request(client, args, &session, upload).await?;
    let took_stdout = session.takes_stdout();
    let progress = match style(args) {
        "quiet" | "none" => Progress::Hidden,
        _ if took_stdout => Progress::Stderr,
        _ => Progress::Stdout,
    };
    let following = match style(args) {
        "plain" => show_steps(call, false).boxed(),
        "tty" => show_steps(call, true).boxed(),
        "rawjson" => show_raw(call).boxed(),
        "auto" if io::stdout().is_terminal() && io::stderr().is_terminal() => {
            show_steps(call, true).boxed()
        }
        _ => progress.result(call).boxed(),
    };
    let Some(Aux::Built { id }) = session.during(following).await? else {
        return Err(CliError::Protocol("the build ended without an image".to_owned()));
    };
    Ok(Built { id, took_stdout })
}

/// Builds an image without printing anything, and returns its id. `hear` is called with each
/// progress message.
pub(crate) async fn build_observed(
    client: &Client,
    args: &BuildArgs,
    hear: &mut (dyn FnMut(&Message) + Send),
) -> Result<String> {
    with_changes_first(async |upload| observe_once(client, args, upload, &mut *hear).await).await
}

async fn observe_once(
    client: &Client,
    args: &BuildArgs,
    upload: Upload,
    hear: &mut (dyn FnMut(&Message) + Send),
) -> Result<String> {
    let session = Session::open(client, args).await?;
    let call = request(client, args, &session, upload).await?;
    let following = async move {
        let mut messages = call.query(&[("steps", true)]).json_lines::<Message>().await?;
        let mut result = None;
        while let Some(reported) = messages.next().await {
            let reported = reported.and_then(unless_error)?;
            hear(&reported);
            result = reported.aux.or(result);
        }
        Ok(result)
    };
    match session.during(following.boxed()).await? {
        Some(Aux::Built { id }) => Ok(id),
        _ => Err(CliError::Protocol("the build ended without an image".to_owned())),
    }
}

async fn request(
    client: &Client,
    args: &BuildArgs,
    session: &Session,
    upload: Upload,
) -> Result<Call> {
    let hosts: Vec<_> = args.add_host.iter().map(|text| text.replacen('=', ":", 1)).collect();
    let security = args.security_opt.iter().map(|text| parse::security_option(text));
    let call = client
        .post(&["build"])
        .query(&query(client, args)?)
        .query(&session.query)
        .repeated("cacheto", &session.cache_to)
        .repeated("t", &args.tag)
        .repeated("allow", &args.allow)
        .repeated("attest", &attestations(args))
        .repeated("nocachefilter", &args.no_cache_filter)
        .repeated("securityopt", &security.collect::<Result<Vec<_>>>()?)
        .repeated("extrahosts", &hosts);
    let call = call
        .json_header("X-Registry-Config", &registry::all()?)
        .json_header("X-Shoal-Secrets", &secrets(args)?);
    if is_remote(args) {
        return Ok(call.query(&(("remote", &args.context), ("dockerfile", &args.file))));
    }
    let (dockerfile, mut tar) =
        if args.context == "-" { from_input(args)? } else { from_directory(args)? };
    let kept =
        if args.context == "-" { None } else { KeptContext::ask(client, args, upload).await };
    if let Some(kept) = &kept {
        tar = kept.delta(tar);
    }
    if args.compress {
        // Concatenated gzip streams form a valid gzip stream.
        let gzip = |chunk: io::Result<Bytes>| {
            let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
            encoder.write_all(&chunk?)?;
            encoder.finish().map(Bytes::from)
        };
        tar = tar.map(gzip).boxed();
    }
    Ok(call
        .query(&[("dockerfile", dockerfile), ("delta", kept.map(|kept| kept.name))])
        .archive(tar))
}

/// Returns the attestations that are requested with `--attest` or its shorthand flags.
fn attestations(args: &BuildArgs) -> Vec<String> {
    let mut all = Vec::new();
    for (kind, text) in [("provenance", &args.provenance), ("sbom", &args.sbom)] {
        let Some(text) = text.as_deref().filter(|text| !text.is_empty()) else { continue };
        all.push(match crate::spec::parse::boolean(text) {
            Some(on) => format!("type={kind},disabled={}", !on),
            None => format!("type={kind},{text}"),
        });
    }
    all.extend_from_slice(&args.attest);
    all
}

/// Follows a build on standard error, and returns its result.
async fn show_steps(call: Call, redraws: bool) -> Result<Option<Aux>> {
    let mut steps = Steps::default();
    let start = Instant::now();
    let mut result = None;
    let mut messages = call.query(&[("steps", true)]).json_lines::<Message>().await?;
    let mut ticks = tokio::time::interval(REDRAW_PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let ended = loop {
        let size = terminal::size().filter(|size| size.1 > 0).unwrap_or((24, 80));
        steps.terminal = redraws.then_some((size.0.into(), size.1.into()));
        tokio::select! {
            _ = ticks.tick() => {}
            reported = messages.next() => match reported.map(|reported| reported.and_then(unless_error)) {
                None => break Ok(result),
                Some(Err(err)) => break Err(err),
                Some(Ok(reported)) => {
                    steps.hear(&reported, start.elapsed());
                    result = reported.aux.or(result);
                    if redraws {
                        continue;
                    }
                }
            }
        }
        std::eprint!("{}", steps.draw(start.elapsed()));
    };
    std::eprint!("{}", steps.end(start.elapsed()));
    if let Ok(Some(Aux::Built { id })) = &ended {
        eprintln!("\nSuccessfully built {id}");
    }
    ended
}

/// Like [`show_steps`], with one line of BuildKit's JSON for each update.
async fn show_raw(call: Call) -> Result<Option<Aux>> {
    let mut messages = call.query(&[("rawjson", true)]).json_lines::<Message>().await?;
    let mut result = None;
    while let Some(reported) = messages.next().await {
        let reported = reported.and_then(unless_error)?;
        if let Some(update) = reported.rawjson {
            eprintln!("{update}");
        }
        result = reported.aux.or(result);
    }
    Ok(result)
}

fn query(client: &Client, args: &BuildArgs) -> Result<Value> {
    let mut variables: std::collections::HashMap<_, _> =
        create::proxies(client).into_iter().collect();
    for text in &args.build_arg {
        match text.split_once('=') {
            Some((name, value)) => variables.extend([(name.to_owned(), value.to_owned())]),
            None => variables.extend(std::env::var(text).map(|value| (text.clone(), value))),
        }
    }
    Ok(json!({
        "stack": args.stack,
        "measuredas": args.measured_as,
        "target": args.target,
        "skipunused": true,
        "buildargs": variables,
        "labels": parse::pairs(&args.label),
        "platform": args.platform.join(","),
        "pull": args.pull,
        "nocache": args.no_cache,
        "squash": args.squash,
        "rm": args.rm,
        "forcerm": args.force_rm || args.rm != Some(false),
        "networkmode": args.network,
        "memory": bytes("--memory", args.memory.as_deref())?,
        "memswap": bytes("--memory-swap", args.memory_swap.as_deref())?,
        "shmsize": bytes("--shm-size", args.shm_size.as_deref())?,
        "cpushares": args.cpu_shares,
        "cpuquota": args.cpu_quota,
        "cpuperiod": args.cpu_period,
        "cpusetcpus": args.cpuset_cpus,
        "cpusetmems": args.cpuset_mems,
        "cgroupparent": args.cgroup_parent,
        "isolation": args.isolation,
        "ulimits": parse::each(&args.ulimit, parse::ulimit)?,
    }))
}

fn secrets(args: &BuildArgs) -> Result<Value> {
    let mut secrets = args.given_secrets.clone();
    for text in &args.secret {
        let wrong = |expected| parse::invalid("--secret", text, expected);
        let mut fields = parse::pairs(&parse::fields(text));
        let [id, kind, src, source, env] =
            ["id", "type", "src", "source", "env"].map(|key| fields.remove(key));
        let id =
            id.filter(|_| fields.is_empty()).ok_or_else(|| wrong("id=ID[,src=FILE|,env=NAME]"))?;
        let file = src.or(source);
        let is_variable = kind
            .map_or(file.is_none() && std::env::var_os(&id).is_some(), |kind| kind == "env")
            || env.is_some();
        let name = env.or(file).unwrap_or(id.clone());
        let value = if is_variable {
            std::env::var_os(name).ok_or_else(|| wrong("a variable that is set"))?.into_vec()
        } else {
            std::fs::read(&name).map_err(CliError::file("read", Path::new(&name)))?
        };
        secrets.push((id, value));
    }
    if secrets.iter().map(|(_, value)| value.len()).sum::<usize>() > SECRETS_BYTES_MAX {
        return Err(CliError::Usage("a build accepts at most 128 KiB of secrets".to_owned()));
    }
    Ok(secrets.into_iter().map(|(id, value)| (id, URL_SAFE.encode(value))).collect())
}

/// The name of the Dockerfile in an archive, and the archive.
type Packed = (Option<String>, Chunks);

fn from_input(args: &BuildArgs) -> Result<Packed> {
    let mut start = read_input(PEEK_BYTES)?;
    if is_archive(&mut start.as_slice()).map_err(CliError::io("read standard input".to_owned()))? {
        let tar =
            chunks(move |sink| read_archive(&mut start.as_slice().chain(io::stdin().lock()), sink));
        return Ok((args.file.clone(), tar));
    }
    if args.file.is_some() {
        return Err(CliError::refused(
            "--file needs a build context, but standard input is not a tar archive",
        ));
    }
    start.extend(read_input(u64::MAX)?);
    Ok(with_dockerfile(Path::new("Dockerfile"), start, None))
}

fn from_directory(args: &BuildArgs) -> Result<Packed> {
    let context = LocalContext::open(args)?;
    Ok(with_dockerfile(&context.dockerfile_path.clone(), context.dockerfile.clone(), Some(context)))
}

/// Packs the context and the Dockerfile into an archive. The Dockerfile's name gets the prefix
/// `.dockerfile.`, which makes the daemon remove it from the context after reading it.
fn with_dockerfile(path: &Path, dockerfile: Vec<u8>, files: Option<LocalContext>) -> Packed {
    let name = format!(".dockerfile.{}", path.file_name().unwrap_or_default().display());
    let entry =
        Entry { size: dockerfile.len() as u64, ..Entry::new(name.as_str(), Kind::File, 0o600) };
    let tar = chunks(move |sink| {
        if let Some(context) = files {
            context.pack(&mut *sink)?;
        }
        // The Dockerfile is sent last, so that a truncated context is never built.
        sink(entry, &mut dockerfile.as_slice())
    });
    (Some(name), tar)
}
