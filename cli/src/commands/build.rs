//! `build`: packs the context and follows the daemon's builder. Hanging up cancels the build.

use crate::archive::pack::chunks;
use crate::args::build::BuildArgs;
use crate::client::{Chunks, Client};
use crate::commands::progress::Progress;
use crate::commands::{create, print, registry};
use crate::error::{CliError, Result};
use crate::spec::{parse, resources::bytes};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use serde_json::{Value, json};
use shoal_engine::image::tree::{Entry, IgnoreRules, Kind, Packer, Root, is_archive, read_archive};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

/// Enough of standard input to tell an archive from a Dockerfile: more than a block of zstd.
const PEEK_BYTES: u64 = 256 << 10;
/// Secrets travel in a header.
const SECRETS_BYTES_MAX: usize = 128 << 10;

pub(crate) async fn build(client: &Client, args: &BuildArgs) -> Result<()> {
    let hosts: Vec<_> = args.add_host.iter().map(|text| text.replacen('=', ":", 1)).collect();
    let call = client
        .post(&["build"])
        .query(&query(client, args)?)
        .repeated("t", &args.tag)
        .repeated("extrahosts", &hosts);
    let call = call
        .json_header("X-Registry-Config", &json!(registry::all()?))
        .json_header("X-Shoal-Secrets", &secrets(&args.secret)?);
    let is_remote = args.context.contains("://")
        || ["git@", "github.com/"].iter().any(|start| args.context.starts_with(start));
    let call = if is_remote && !Path::new(&args.context).is_dir() {
        call.query(&json!({"remote": args.context, "dockerfile": args.file}))
    } else {
        let (dockerfile, tar) =
            if args.context == "-" { from_input(args)? } else { from_directory(args)? };
        call.query(&json!({"dockerfile": dockerfile})).archive(tar)
    };
    let quiet = args.quiet || args.progress.as_deref() == Some("quiet");
    let result = if quiet { Progress::Hidden } else { Progress::Stdout }.result(call).await?;
    let id = result["ID"]
        .as_str()
        .ok_or_else(|| CliError::Protocol("the build ended without an image".to_owned()))?;
    if let Some(path) = &args.iidfile {
        std::fs::write(path, id).map_err(CliError::file("write", path))?;
    }
    if quiet { print(&format!("{id}\n")) } else { Ok(()) }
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
        "target": args.target,
        "buildargs": variables,
        "labels": parse::pairs(&args.label),
        "platform": args.platform,
        "pull": args.pull,
        "nocache": args.no_cache,
        "cachefrom": args.cache_from,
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
        "ulimits": parse::each(&args.ulimit, parse::ulimit)?,
    }))
}

fn secrets(texts: &[String]) -> Result<Value> {
    let (mut secrets, mut total) = (json!({}), 0);
    for text in texts {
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
        let value = match is_variable {
            true => {
                std::env::var_os(name).ok_or_else(|| wrong("a variable that is set"))?.into_vec()
            }
            false => std::fs::read(&name).map_err(CliError::file("read", Path::new(&name)))?,
        };
        total += value.len();
        if total > SECRETS_BYTES_MAX {
            return Err(wrong("at most 128 KiB of secrets"));
        }
        secrets[id] = URL_SAFE.encode(value).into();
    }
    Ok(secrets)
}

/// The name of the Dockerfile in an archive, and the archive.
type Packed = (Option<String>, Chunks);

fn from_input(args: &BuildArgs) -> Result<Packed> {
    let mut start = read_input(PEEK_BYTES)?;
    if is_archive(&mut start.as_slice()) {
        let tar =
            chunks(move |sink| read_archive(&mut start.as_slice().chain(io::stdin().lock()), sink));
        return Ok((args.file.clone(), tar));
    }
    if args.file.is_some() {
        return Err(CliError::refused(
            "standard input is not a tar archive, so --file has no context to be in",
        ));
    }
    start.extend(read_input(u64::MAX)?);
    Ok(with_dockerfile(Path::new("Dockerfile"), start, None))
}

fn from_directory(args: &BuildArgs) -> Result<Packed> {
    let dir = Path::new(&args.context);
    let root = Root::open(dir).map_err(CliError::file("open the context", dir))?;
    let usual = ["Dockerfile", "dockerfile"].into_iter().find(|name| dir.join(name).exists());
    let path =
        args.file.as_ref().map_or_else(|| dir.join(usual.unwrap_or("Dockerfile")), PathBuf::from);
    let dockerfile = match args.file.as_deref() {
        Some("-") => read_input(u64::MAX)?,
        _ => std::fs::read(&path).map_err(CliError::file("read", &path))?,
    };
    let places = [path.with_added_extension("dockerignore"), dir.join(".dockerignore")];
    let read = |path: &PathBuf| {
        std::fs::read_to_string(path)
            .and_then(|text| IgnoreRules::parse(&text))
            .map_err(CliError::file("read", path))
    };
    let rules = places.iter().find(|path| path.exists()).map(read).transpose()?;
    Ok(with_dockerfile(&path, dockerfile, Some((root, rules.unwrap_or_default()))))
}

/// The daemon removes a Dockerfile with this prefix from the context once it has read it.
fn with_dockerfile(path: &Path, dockerfile: Vec<u8>, files: Option<(Root, IgnoreRules)>) -> Packed {
    let name = format!(".dockerfile.{}", path.file_name().unwrap_or_default().display());
    let entry =
        Entry { size: dockerfile.len() as u64, ..Entry::new(name.as_str(), Kind::File, 0o600) };
    let tar = chunks(move |sink| {
        if let Some((root, rules)) = files {
            let mut packer = Packer::new(&mut *sink);
            rules.walk(&root.top()?, &mut |path, node| {
                packer.add(path, node).map_err(|err| {
                    io::Error::other(format!(
                        "failed to send `{}`: {err}",
                        String::from_utf8_lossy(path)
                    ))
                })
            })?;
        }
        // Last, so that a context that broke off is never built.
        sink(entry, &mut dockerfile.as_slice())
    });
    (Some(name), tar)
}

fn read_input(bytes_max: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin()
        .take(bytes_max)
        .read_to_end(&mut bytes)
        .map_err(CliError::io("read from standard input"))?;
    Ok(bytes)
}
