//! Commands on images.

use crate::archive::{self, pack};
use crate::args::image::{
    CommitArgs, HistoryArgs, ImagesArgs, ImportArgs, InspectArgs, LoadArgs, PushArgs, RmiArgs,
    SaveArgs, SearchArgs, TagArgs, TransferArgs,
};
use crate::client::{Call, Client};
use crate::commands::progress::Progress;
use crate::commands::registry::credentials;
use crate::commands::{filters, for_each, inspect_each, print, style};
use crate::error::{CliError, Result};
use crate::render::images;
use crate::render::list::{self, Column, ListStyle};
use shoal_model::image::reference::{Reference, split_tag};
use shoal_model::spec::Platform;
use shoal_wire::docker::container::IdResponse;
use shoal_wire::docker::image::{self as wire, HistoryItem, ImageSummary, Removed, SearchResult};
use shoal_wire::v1::ErrorCode;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const SEARCH_COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("DESCRIPTION", "Description"),
    ("STARS", "StarCount"),
    ("OFFICIAL", "IsOfficial"),
];

pub(crate) async fn pull(client: &Client, args: TransferArgs) -> Result<()> {
    let progress = begin_transfer(&args)?;
    pull_reference(client, &args.image, args.platform.as_deref(), args.all_tags, progress).await?;
    print_full_name(&args)
}

/// Asks the daemon to pull an image.
pub(super) async fn pull_reference(
    client: &Client,
    image: &str,
    platform: Option<&str>,
    all_tags: bool,
    progress: Progress,
) -> Result<()> {
    // Default to `latest`, because the API pulls all tags if none is given.
    let tag = (is_bare(image) && !all_tags).then_some("latest");
    let query = (("fromImage", image), ("tag", tag), ("platform", platform));
    progress
        .follow(client.post(&["images", "create"]).query(&query).registry_auth(credentials(image)?))
        .await
}

pub(crate) async fn push(client: &Client, args: PushArgs) -> Result<()> {
    if args.cluster {
        return super::spread::push(client, args.transfer).await;
    }
    let PushArgs { transfer: args, compression, .. } = args;
    let progress = begin_transfer(&args)?;
    let (repository, tag) = split_tag(&args.image);
    let call = client
        .post(&["images", repository, "push"])
        .query(&(
            ("tag", tag.or((!args.all_tags).then_some("latest"))),
            ("compression", compression),
        ))
        .repeated("platform", &platforms(args.platform.as_slice()))
        .registry_auth(Some(credentials(&args.image)?.unwrap_or_default()));
    progress.follow(call).await?;
    if args.quiet { print_full_name(&args) } else { Ok(()) }
}

fn begin_transfer(args: &TransferArgs) -> Result<Progress> {
    match (is_bare(&args.image), args.all_tags) {
        (false, true) => return Err(CliError::refused("tag can't be used with --all-tags/-a")),
        (true, false) if !args.quiet => print("Using default tag: latest\n")?,
        _ => {}
    }
    Ok(if args.quiet { Progress::Hidden } else { Progress::Stdout })
}

fn print_full_name(args: &TransferArgs) -> Result<()> {
    let full = if args.all_tags {
        Reference::parse_name(&args.image)
    } else {
        Reference::parse(&args.image)
    };
    print(&(full.map_or(args.image.clone(), |name| name.to_string()) + "\n"))
}

pub(super) fn is_bare(image: &str) -> bool {
    Reference::parse_name(image).is_ok_and(|name| name.tag().is_none() && name.digest().is_none())
}

/// `OS/ARCHITECTURE/VARIANT` as the JSON that newer parts of the API want.
fn platforms(texts: &[String]) -> Vec<String> {
    let own = Platform::of_this_binary().architecture;
    let platform = |text: &String| {
        let [os, architecture, variant] = match text.splitn(3, '/').collect::<Vec<_>>()[..] {
            [os, architecture, variant] => [os, architecture, variant],
            [os, architecture] => [os, architecture, ""],
            ["linux"] => ["linux", own.as_str(), ""],
            _ => ["linux", text.as_str(), ""],
        }
        .map(str::to_owned);
        let platform = wire::Platform { os, architecture, variant, ..Default::default() };
        serde_json::to_string(&platform).unwrap_or_default()
    };
    texts.iter().map(platform).collect()
}

/// Whether the daemon lacks the image, or has it only for another platform.
pub(super) async fn is_missing(client: &Client, image: &str, platform: Option<&str>) -> bool {
    let platforms = platforms(platform.map(str::to_owned).as_slice());
    let found =
        client.get(&["images", image, "json"]).repeated("platform", &platforms).send().await;
    found.is_err_and(|error| error.is_not_found())
}

pub(crate) async fn images(client: &Client, mut args: ImagesArgs) -> Result<()> {
    args.list.filters.extend(args.repository.map(|name| format!("reference={name}")));
    let query =
        (("all", args.all), ("manifests", args.tree), ("filters", filters(&args.list.filters)?));
    let mut found: Vec<ImageSummary> = client.get(&["images", "json"]).query(&query).json().await?;
    if args.tree {
        return print(&images::tree(&found, args.all));
    }
    found.sort_by_key(|image| std::cmp::Reverse(image.created));
    let now = SystemTime::now().into();
    let rows =
        list::rows(found.iter().flat_map(|image| images::rows(image, now, args.list.no_trunc)));
    let mut columns = images::COLUMNS.to_vec();
    if args.digests {
        columns.insert(2, ("DIGEST", "Digest"));
    }
    let raw = images::raw_format(args.list.quiet, args.digests);
    let style = style(&args.list, "imagesFormat", "ID").with_raw(&raw);
    print(&list::render(&rows, &columns, &[], &style)?)
}

pub(crate) async fn inspect(client: &Client, args: InspectArgs) -> Result<()> {
    let platforms = platforms(&args.platform);
    inspect_each(&args.images, &args.format, async |name| {
        client.get(&["images", name, "json"]).repeated("platform", &platforms).json().await
    })
    .await
}

pub(crate) async fn history(client: &Client, args: HistoryArgs) -> Result<()> {
    let call = client.get(&["images", &args.image, "history"]);
    let steps: Vec<HistoryItem> =
        call.repeated("platform", &platforms(&args.platform)).json().await?;
    let now = args.human.then(|| SystemTime::now().into());
    let rows = list::rows(steps.iter().map(|step| images::history_row(step, now, args.no_trunc)));
    let created = (if args.human { "CREATED" } else { "CREATED AT" }, "CreatedSince");
    let columns = [
        ("IMAGE", "ID"),
        created,
        ("CREATED BY", "CreatedBy"),
        ("SIZE", "Size"),
        ("COMMENT", "Comment"),
    ];
    let style = ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some("ID") };
    print(&list::render(&rows, &columns, &[], &style)?)
}

pub(crate) async fn search(client: &Client, args: SearchArgs) -> Result<()> {
    let query = (("term", &args.term), ("limit", args.limit), ("filters", filters(&args.filters)?));
    // A search term need not be a valid image name. If it isn't, the Docker Hub credentials must
    // not be sent with it.
    let name =
        args.term.split_once('/').map_or("any".to_owned(), |(first, _)| format!("{first}/any"));
    let auth = if is_bare(&name) { credentials(&name)? } else { None };
    let found: Vec<SearchResult> =
        client.get(&["images", "search"]).query(&query).registry_auth(auth).json().await?;
    let format = args.format.as_deref();
    let json = format.is_some_and(|format| format.contains("json"));
    let rows = list::rows(found.iter().map(|one| images::search_row(one, json, args.no_trunc)));
    print(&list::render(
        &rows,
        SEARCH_COLUMNS,
        &[("AUTOMATED", "IsAutomated")],
        &ListStyle { format, quiet: None },
    )?)
}

pub(crate) async fn rmi(client: &Client, args: RmiArgs) -> Result<()> {
    let query = [("force", args.force), ("noprune", args.no_prune)];
    for_each(&args.images, async |name| {
        let call = client.delete(&["images", name]).query(&query);
        match call.repeated("platforms", &platforms(&args.platform)).json::<Vec<Removed>>().await {
            Err(CliError::Daemon {
                code: ErrorCode::NotFound | ErrorCode::NoSuchImage,
                message,
                ..
            }) if args.force => {
                eprintln!("{message}");
                Ok(())
            }
            removed => removed?
                .iter()
                .try_for_each(|gone| print(&images::removal(gone, ["Untagged", "Deleted"]))),
        }
    })
    .await
}

pub(crate) async fn tag(client: &Client, args: TagArgs) -> Result<()> {
    client.post(&["images", &args.source, "tag"]).query(&new_name(Some(&args.target))).send().await
}

/// Returns the `repo` and `tag` query parameters for a new image name.
fn new_name(name: Option<&str>) -> Option<[(&str, &str); 2]> {
    name.map(split_tag).map(|(repo, tag)| [("repo", repo), ("tag", tag.unwrap_or("latest"))])
}

pub(crate) async fn commit(client: &Client, args: CommitArgs) -> Result<()> {
    let query = (
        ("container", &args.container),
        ("author", &args.author),
        ("comment", &args.message),
        ("pause", args.pause && !args.no_pause),
    );
    let call = client.post(&["commit"]).query(&query).query(&new_name(args.reference.as_deref()));
    let made: IdResponse = call.repeated("changes", &args.changes).json().await?;
    print(&format!("{}\n", made.id))
}

pub(crate) async fn save(client: &Client, args: SaveArgs) -> Result<()> {
    let call = client.get(&["images", "get"]).repeated("names", &args.images);
    archive::download(call.repeated("platform", &platforms(&args.platform)), args.output.as_deref())
        .await
}

pub(crate) async fn load(client: &Client, args: LoadArgs) -> Result<()> {
    if args.input.is_none() && std::io::stdin().is_terminal() {
        return Err(CliError::refused("requested load from stdin, but stdin is empty"));
    }
    let quiet = args.quiet || !std::io::stdout().is_terminal();
    let call = client.post(&["images", "load"]).query(&[("quiet", quiet)]);
    upload(call.repeated("platform", &platforms(&args.platform)), args.input.as_deref()).await
}

pub(crate) async fn import(client: &Client, args: ImportArgs) -> Result<()> {
    let url = args
        .file
        .to_str()
        .filter(|text| text.starts_with("http://") || text.starts_with("https://"));
    let query =
        (("fromSrc", url.unwrap_or("-")), ("message", &args.message), ("platform", &args.platform));
    let call = client
        .post(&["images", "create"])
        .query(&query)
        .query(&new_name(args.reference.as_deref()))
        .repeated("changes", &args.changes);
    match url {
        Some(_) => Progress::Stdout.follow(call).await,
        None => upload(call, (args.file.as_os_str() != "-").then_some(&args.file)).await,
    }
}

/// Sends an archive, a directory, or standard input.
async fn upload(call: Call, path: Option<&Path>) -> Result<()> {
    let send = |chunks| Progress::Stdout.follow(call.archive(chunks));
    match path {
        None => send(pack::pieces(Box::new(tokio::io::stdin()))).await,
        Some(dir) if dir.is_dir() => send(pack::pack(dir.join("."), PathBuf::new())).await,
        Some(path) => {
            let file = tokio::fs::File::open(path).await.map_err(CliError::file("open", path))?;
            send(pack::pieces(Box::new(file))).await
        }
    }
}
