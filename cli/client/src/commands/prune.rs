//! `prune` of containers, networks, volumes and images, alone or together.

use crate::args::PruneArgs;
use crate::client::Client;
use crate::commands::{filters, print};
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::json::{items, text};
use crate::render::{human, images};
use shoal_wire::docker::usage::{PruneReport, Pruned};

/// The kind of object to prune.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unused {
    Containers,
    Networks,
    Volumes { named: bool },
    Images { tagged: bool },
    BuildCache { all: bool, keep_bytes: Option<i64> },
}

impl Unused {
    fn title(self) -> &'static str {
        match self {
            Self::Containers => "Containers",
            Self::Networks => "Networks",
            Self::Volumes { .. } => "Volumes",
            Self::Images { .. } => "Images",
            Self::BuildCache { .. } => "Caches",
        }
    }

    fn warning(self) -> &'static str {
        match self {
            Self::Containers => "all stopped containers",
            Self::Networks => "all custom networks not used by at least one container",
            Self::Volumes { named: false } => {
                "anonymous local volumes not used by at least one container"
            }
            Self::Volumes { named: true } => "all local volumes not used by at least one container",
            Self::BuildCache { all: false, .. } => "unused build cache",
            Self::BuildCache { all: true, .. } => "all build cache",
            Self::Images { tagged: false } => "all dangling images",
            Self::Images { tagged: true } => {
                "all images without at least one container associated to them"
            }
        }
    }

    fn filter(self) -> Option<String> {
        match self {
            Self::Volumes { named: true } => Some("all=true".to_owned()),
            Self::Images { tagged } => Some(format!("dangling={}", !tagged)),
            _ => None,
        }
    }
}

pub(crate) async fn prune(client: &Client, kinds: &[Unused], mut args: PruneArgs) -> Result<()> {
    // Users protect objects with the `pruneFilters` setting, so its filters are always added.
    args.filters
        .extend(items(config::setting("pruneFilters")).iter().map(|one| text(one).to_owned()));
    let by_age = filters(&args.filters)?.is_some_and(|all| all.contains_key("until"));
    if by_age && kinds.iter().any(|kind| matches!(kind, Unused::Volumes { .. })) {
        return Err(CliError::refused("the \"until\" filter is not supported for volumes"));
    }
    if !args.force && !confirmed(kinds, &args.filters)? {
        return Ok(());
    }
    let mut reclaimed = 0;
    for kind in kinds {
        let title = kind.title();
        let texts: Vec<_> = args.filters.iter().cloned().chain(kind.filter()).collect();
        let call = match kind {
            Unused::BuildCache { all, keep_bytes } => client
                .post(&["build", "prune"])
                .query(&(("all", all), ("reserved-space", keep_bytes))),
            _ => client.post(&[&title.to_lowercase(), "prune"]),
        };
        let report: PruneReport = call.query(&[("filters", filters(&texts)?)]).json().await?;
        let lines: String = match report.deleted {
            Pruned::Images(steps) => steps
                .iter()
                .flatten()
                .map(|it| images::removal(it, ["untagged", "deleted"]))
                .collect(),
            Pruned::Containers(names)
            | Pruned::Networks(names)
            | Pruned::Volumes(names)
            | Pruned::Caches(names) => {
                names.into_iter().flatten().map(|name| name + "\n").collect()
            }
        };
        if !lines.is_empty() {
            print(&format!("Deleted {title}:\n{lines}\n"))?;
        }
        reclaimed += report.space_reclaimed.unwrap_or(0).cast_signed();
    }
    if kinds == [Unused::Networks] {
        return Ok(());
    }
    print(&format!("Total reclaimed space: {}\n", human::precise_size(reclaimed)))
}

/// Prompts on standard error. Any answer but yes counts as no.
fn confirmed(kinds: &[Unused], filters: &[String]) -> Result<bool> {
    if let [kind] = kinds {
        eprintln!("WARNING! This will remove {}.", kind.warning());
    } else {
        let warnings: Vec<_> = kinds.iter().map(|kind| kind.warning()).collect();
        eprintln!("WARNING! This will remove:\n  - {}\n", warnings.join("\n  - "));
    }
    if !filters.is_empty() {
        eprintln!("  Items to be pruned will be filtered with:\n  - {}\n", filters.join("\n  - "));
    }
    confirm()
}

/// Asks whether to go on after a warning.
pub(crate) fn confirm() -> Result<bool> {
    agrees("Are you sure you want to continue?")
}

/// Asks a question whose default answer is no.
pub(crate) fn agrees(question: &str) -> Result<bool> {
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(CliError::io("read from standard input"))?;
    Ok(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes"))
}
