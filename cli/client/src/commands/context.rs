//! `shoal context …`

use crate::archive::{self, pack};
use crate::args::GlobalFlags;
use crate::args::system::{ContextCommand, ContextFlags};
use crate::commands::{for_each, inspect_each, print};
use crate::connection::access_port::TOKEN_VARIABLE;
use crate::connection::context::{self, Context, DEFAULT};
use crate::connection::dial::{Dialer, Endpoint};
use crate::connection::roster::Roster;
use crate::connection::tls::{self, TlsFiles};
use crate::connection::{choice, config, current_context, default_endpoint, host_variable};
use crate::error::{CliError, Result};
use crate::json::text;
use crate::render::list::{self, ListStyle};
use crate::spec::parse;
use serde_json::{Value, json};
use shoal_tree::read_archive;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;

/// The size limit for an imported context, which holds only a few certificates.
const IMPORT_BYTES_MAX: u64 = 10 << 20;
const TABLE: &str =
    "table {{.Name}}{{if .Current}} *{{end}}\t{{.Description}}\t{{.DockerEndpoint}}\t{{.Error}}";

pub(crate) async fn dispatch(flags: &GlobalFlags, command: ContextCommand) -> Result<()> {
    let current = current_context(flags);
    match command {
        ContextCommand::Show => print(&format!("{current}\n")),
        ContextCommand::Ls { format, quiet } => ls(flags, &current, format.as_deref(), quiet),
        ContextCommand::Create { from, context } => {
            check_free(&context.name)?;
            let from =
                from.unwrap_or(if context.docker.is_empty() { current } else { DEFAULT.into() });
            store(flags, load(flags, &from)?, &context)?;
            done("created", &context.name)
        }
        ContextCommand::Update(context) => {
            store(flags, Context::load(&context.name)?, &context)?;
            done("updated", &context.name)
        }
        ContextCommand::Use { name } => {
            load(flags, &name)?;
            choice::choose(&name)?;
            eprintln!("Current context is now \"{name}\"");
            warn_of_variable();
            print(&format!("{name}\n"))
        }
        ContextCommand::Inspect { format, names } => {
            let names = if names.is_empty() { vec![current] } else { names };
            inspect_each(&names, &format, async |name| Ok(details(name, load(flags, name)?))).await
        }
        ContextCommand::Rm { force, names } => {
            for_each(&names, async |name| remove(name, &current, force)).await
        }
        ContextCommand::Export { name, file } => {
            let file = file.unwrap_or_else(|| format!("{name}.dockercontext"));
            export(load(flags, &name)?, &file).await
        }
        ContextCommand::Import { name, file } => {
            check_free(&name)?;
            import(&file).map_err(CliError::file("import", file.as_ref()))?.save_as(&name)?;
            done("imported", &name)
        }
    }
}

fn load(flags: &GlobalFlags, name: &str) -> Result<Context> {
    if name == DEFAULT { Context::new(name, &default_endpoint(flags)) } else { Context::load(name) }
}

fn done(what: &str, name: &str) -> Result<()> {
    print(&format!("{name}\n"))?;
    eprintln!("Successfully {what} context \"{name}\"");
    Ok(())
}

pub(crate) fn check_free(name: &str) -> Result<()> {
    let allowed =
        |(at, c): (usize, char)| c.is_ascii_alphanumeric() || at > 0 && "_.+-".contains(c);
    if name.len() < 2 || !name.char_indices().all(allowed) {
        let rule = "it must match [a-zA-Z0-9][a-zA-Z0-9_.+-]+";
        return Err(CliError::Refused(format!("context name \"{name}\" is invalid: {rule}")));
    }
    if name == DEFAULT || context::exists(name) {
        return Err(CliError::Refused(format!("context \"{name}\" already exists")));
    }
    Ok(())
}

fn store(flags: &GlobalFlags, mut context: Context, changes: &ContextFlags) -> Result<()> {
    if let Some(description) = &changes.description {
        context.meta["Metadata"]["Description"] = description.as_str().into();
    }
    if !changes.docker.is_empty() {
        let new = from_options(flags, &changes.docker)?;
        // A login's key exists nowhere else, and is valid at every address of its cluster. So a new
        // TCP address alone changes only the host, and keeps the login.
        let is_login = context.endpoint().port.is_some();
        let Endpoint { host, tls, port } = new.endpoint();
        if is_login && tls.is_none() && port.is_none() && host.starts_with("tcp://") {
            context = context.with_host(&host);
        } else {
            context.lead_to(new);
        }
        Roster::forget(&changes.name);
    }
    context.save_as(&changes.name)
}

fn from_options(flags: &GlobalFlags, options: &[String]) -> Result<Context> {
    let mut host = String::new();
    let mut tls = TlsFiles { verify: true, ..TlsFiles::default() };
    for (key, value) in parse::pairs(options) {
        match key.as_str() {
            "from" if options.len() == 1 => return load(flags, &value),
            "host" => host = value,
            "ca" => tls.ca = Some(value.into()),
            "cert" => tls.cert = Some(value.into()),
            "key" => tls.key = Some(value.into()),
            "skip-tls-verify" => tls.verify = !parse::is_true("--docker", &value)?,
            _ => {
                let expected = "expected host, ca, cert, key, skip-tls-verify, or only from";
                return Err(parse::invalid("--docker", &key, expected));
            }
        }
    }
    let host = if host.is_empty() { default_endpoint(flags).host } else { host };
    let host = Dialer::new(&Endpoint::plain(host))?.host;
    Context::new(DEFAULT, &Endpoint { host, tls: Some(tls), port: None })
}

pub(crate) fn warn_of_variable() {
    let mut names = [host_variable(), TOKEN_VARIABLE, "DOCKER_CONTEXT"].into_iter();
    if let Some(name) = names.find(|name| config::variable(name).is_some()) {
        eprintln!("Warning: {name} overrides the active context: unset it, or use --context");
    }
}

fn remove(name: &str, current: &str, force: bool) -> Result<()> {
    let refuse = |why| Err(CliError::Refused(format!("context \"{name}\" {why}")));
    match name {
        DEFAULT => return refuse("cannot be removed"),
        _ if force => {}
        _ if name == current => return refuse("is in use, set -f flag to force remove"),
        _ if !context::exists(name) => return refuse("does not exist"),
        _ => {}
    }
    forget(name)?;
    print(&format!("{name}\n"))
}

/// Removes a context, even the current one.
pub(crate) fn forget(name: &str) -> Result<()> {
    choice::withdraw(name)?;
    context::remove(name)
}

fn ls(flags: &GlobalFlags, current: &str, format: Option<&str>, quiet: bool) -> Result<()> {
    let mut own = load(flags, DEFAULT)?.meta;
    own["Metadata"]["Description"] =
        format!("Current {} based configuration", host_variable()).into();
    let mut all = context::list()?;
    all.push(own);
    all.sort_by(|a, b| text(&a["Name"]).cmp(text(&b["Name"])));
    let rows = list::rows(all.iter().map(|meta| {
        json!({
            "Name": meta["Name"],
            "Current": meta["Name"] == current,
            "Description": text(&meta["Metadata"]["Description"]),
            "DockerEndpoint": text(&meta["Endpoints"]["docker"]["Host"]),
            "Error": "",
        })
    }));
    let format = format.filter(|format| *format != "table").or((!quiet).then_some(TABLE));
    let headers = [("DOCKER ENDPOINT", "DockerEndpoint"), ("", "Current")];
    print(&list::render(&rows, &[], &headers, &ListStyle { format, quiet: Some("Name") })?)?;
    warn_of_variable();
    Ok(())
}

fn details(name: &str, Context { mut meta, files, .. }: Context) -> Value {
    let place = |part| match name {
        DEFAULT => "<IN MEMORY>".to_owned(),
        _ => context::dir(part, name).display().to_string(),
    };
    let files: Vec<_> = files.into_keys().collect();
    meta["TLSMaterial"] = if files.is_empty() { json!({}) } else { json!({"docker": files}) };
    let roster = Roster::load(name, text(&meta["Endpoints"]["docker"]["Host"]));
    if !roster.managers.is_empty() {
        meta["Cluster"] = json!({"ID": roster.cluster_id, "Managers": roster.managers});
    }
    meta["Storage"] = json!({"MetadataPath": place("meta"), "TLSPath": place("tls")});
    meta
}

async fn export(context: Context, file: &str) -> Result<()> {
    let meta = ("meta.json".to_owned(), context.meta.to_string().into_bytes());
    let files =
        context.files.into_iter().map(|(name, bytes)| (format!("tls/docker/{name}"), bytes));
    let chunks = pack::private_files([meta].into_iter().chain(files).collect());
    if file == "-" {
        return archive::write_all(chunks, &mut io::stdout()).await;
    }
    let created = File::options().write(true).create_new(true).mode(0o600).open(file);
    archive::write_all(chunks, &mut created.map_err(CliError::file("write", file.as_ref()))?).await
}

/// Imports only the file names that a context is known to have, so that a name from the archive is
/// never used as a path.
fn import(file: &str) -> io::Result<Context> {
    let input: Box<dyn Read> =
        if file == "-" { Box::new(io::stdin()) } else { Box::new(File::open(file)?) };
    let mut meta = Vec::new();
    let mut files = BTreeMap::new();
    read_archive(&mut io::BufReader::new(input.take(IMPORT_BYTES_MAX)), &mut |entry, data| {
        let path = String::from_utf8_lossy(&entry.path);
        let known = tls::FILES.into_iter().find(|name| path == format!("tls/docker/{name}"));
        let bytes = match known {
            Some(name) => files.entry(name).or_default(),
            None if path == "meta.json" => &mut meta,
            None => return Ok(()),
        };
        bytes.clear();
        data.take(IMPORT_BYTES_MAX).read_to_end(bytes).map(drop)
    })?;
    Ok(Context::imported(context::parse_meta(&meta)?, files))
}
