//! The Dockerfile of a build, and where its files come from.

use crate::client::Archive;
use crate::error::{Result, blocking, invalid};
use crate::files::{
    ContextOrigin, Fetcher, Origin, Supply, blame_context, read_rules, read_text, selection,
};
use crate::options::{BuildOptions, NamedContext};
use shoal_tree::budget::Budget;
use shoal_tree::{IgnoreRules, Root, normal, path_of};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The file name prefix that clients use to add a Dockerfile that is not part of the context.
const ADDED_DOCKERFILE: &str = ".dockerfile.";

/// Where a context comes from.
pub enum ContextSource {
    /// An archive from which the client has already removed the files that `.dockerignore`
    /// excludes.
    Archive(Archive),
    /// The URL of a git repository, an archive or a Dockerfile.
    Remote(String),
    /// A directory on the client, identified by the client's name for it.
    Directory(String),
}

/// A received Dockerfile, and access to the files of its build context.
pub struct Context {
    /// The Dockerfile's name in errors.
    pub dockerfile_name: String,
    pub dockerfile: String,
    pub(crate) main: Supply,
    /// The named contexts that are not images.
    pub(crate) named: BTreeMap<String, Supply>,
}

/// A Dockerfile, and the rules of `NAME.dockerignore` beside it.
type Found = Option<(String, Option<IgnoreRules>)>;

impl Context {
    pub(crate) async fn receive(
        source: ContextSource,
        options: &BuildOptions,
        fetcher: Fetcher<'_>,
    ) -> Result<Self> {
        let name = normal(Path::new(options.dockerfile.as_deref().unwrap_or("Dockerfile")));
        let mut name = name.to_string_lossy()[1..].to_owned();
        let lone = format!("{ADDED_DOCKERFILE}Dockerfile");
        let place = match source {
            ContextSource::Archive(tar) => ContextOrigin::Here(fetcher.archive(tar).await?),
            ContextSource::Remote(url) => ContextOrigin::Here(fetcher.remote(&url, &lone).await?),
            ContextSource::Directory(directory) => ContextOrigin::Directory(directory),
        };
        let budget = options.budget.clone();
        let found = match (&options.dockerfile_directory, &place) {
            (Some(directory), _)
            | (None, ContextOrigin::Directory(directory) | ContextOrigin::Remote(directory)) => {
                let paths = [name.clone(), format!("{name}.dockerignore"), "dockerfile".to_owned()];
                let files = fetcher.directory(directory, &selection(&paths), &[]).await?;
                let name = name.clone();
                blocking("read the Dockerfile", move || {
                    read_dockerfile(&files.root, &name, &budget)
                })
                .await?
            }
            (None, ContextOrigin::Here(files)) => {
                if files.origin == Origin::File {
                    name = lone;
                }
                let root = Arc::clone(&files.root);
                let name = name.clone();
                blocking("read the Dockerfile", move || read_dockerfile(&root, &name, &budget))
                    .await?
            }
        };
        let dockerfile_name = name.trim_start_matches(ADDED_DOCKERFILE).to_owned();
        let (dockerfile, rules) = found.ok_or_else(|| {
            invalid(format!("Cannot locate specified Dockerfile: {dockerfile_name}"))
        })?;
        if dockerfile.is_empty() {
            return Err(invalid(format!("the Dockerfile ({dockerfile_name}) cannot be empty")));
        }
        if let ContextOrigin::Here(files) = &place {
            let root = Arc::clone(&files.root);
            let rules = rules.clone();
            let is_git = files.origin == Origin::Git;
            let budget = options.budget.clone();
            blocking("read the build context", move || {
                exclude(&root, &name, rules, is_git, &budget).map_err(blame_context)
            })
            .await?;
        }
        let named = options.contexts.iter().filter_map(|(name, context)| {
            let place = match context {
                NamedContext::Directory(directory) => ContextOrigin::Directory(directory.clone()),
                NamedContext::Remote(url) => ContextOrigin::Remote(url.clone()),
                NamedContext::Image(_) | NamedContext::Built(_) => return None,
            };
            Some((name.clone(), Supply::new(place, None)))
        });
        Ok(Self {
            dockerfile_name,
            dockerfile,
            main: Supply::new(place, rules),
            named: named.collect(),
        })
    }
}

fn read_dockerfile(root: &Root, name: &str, budget: &Budget) -> io::Result<Found> {
    match read_text(root, name)? {
        Some(text) => Ok(Some((text, read_rules(root, &format!("{name}.dockerignore"), budget)?))),
        None if name == "Dockerfile" => read_dockerfile(root, "dockerfile", budget),
        None => Ok(None),
    }
}

/// Removes the files that the ignore rules exclude. Clients send the Dockerfile and the ignore file
/// even if these are excluded.
fn exclude(
    root: &Root,
    dockerfile: &str,
    own_rules: Option<IgnoreRules>,
    is_unfiltered: bool,
    budget: &Budget,
) -> io::Result<()> {
    // Docker's clients don't apply a Dockerfile's own `NAME.dockerignore` when they send an
    // archive, so it has to be applied here.
    let is_unfiltered = is_unfiltered || own_rules.is_some();
    let rules = match own_rules {
        Some(rules) => rules,
        None => read_rules(root, ".dockerignore", budget)?.unwrap_or_default(),
    };
    for file in [dockerfile, "dockerfile", ".dockerignore"] {
        if file.starts_with(ADDED_DOCKERFILE) || rules.excludes(file.as_bytes())? {
            root.remove(Path::new(file))?;
        }
    }
    if is_unfiltered {
        let mut kept = std::collections::BTreeSet::new();
        rules.walk(&root.top()?, &mut |path, _| {
            kept.insert(path.to_vec());
            Ok(())
        })?;
        root.top()?.walk(&mut |path, _| {
            if kept.contains(path) { Ok(true) } else { root.remove(path_of(path)).map(|()| false) }
        })?;
    }
    Ok(())
}
