//! The files that a build may read. They are a private copy, so nothing changes them while the build runs.

use crate::error::{Result, blocking, invalid};
use crate::fetch;
use crate::workspace::{Scratch, private_dir, set_access};
use shoal_engine::image::tree::{
    Clash, Entry, Extractor, IgnoreRules, Root, normal, path_of, read_archive,
};
use shoal_engine::image::{Algorithm, ChunkReader, ImageStore};
use std::io::{self, BufRead};
use std::path::Path;
use std::sync::Arc;
use tokio::io::AsyncRead;

/// Longest Dockerfile and `.dockerignore`.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// Clients add a Dockerfile that is no part of the context under such a name.
const ADDED_DOCKERFILE: &str = ".dockerfile.";

/// Where a context comes from.
pub enum ContextSource {
    /// A tar archive. The client has left out what `.dockerignore` excludes.
    Archive(Box<dyn AsyncRead + Send + Unpin>),
    /// The URL of a git repository, an archive or a Dockerfile.
    Remote(String),
}

pub(crate) struct Context {
    pub(crate) root: Arc<Root>,
    /// For errors.
    pub(crate) dockerfile_name: String,
    pub(crate) dockerfile: String,
    _files: Scratch,
}

impl Context {
    pub(crate) async fn receive(
        source: ContextSource,
        name: Option<String>,
        files: Scratch,
        store: &ImageStore,
    ) -> Result<Self> {
        let (dir, mut is_unfiltered) = (files.0.clone(), false);
        let mut name = normal(Path::new(name.as_deref().unwrap_or("Dockerfile"))).to_string_lossy()
            [1..]
            .to_owned();
        let root = match source {
            ContextSource::Archive(tar) => {
                blocking("read the build context", move || {
                    unpack(&mut ChunkReader::feed(tar), &dir)
                })
                .await?
            }
            ContextSource::Remote(url) if fetch::is_git(&url) || url.starts_with("github.com/") => {
                is_unfiltered = true;
                let scheme = if fetch::is_git(&url) { "" } else { "https://" };
                fetch::clone(&format!("{scheme}{url}"), &dir, fetch::Asker::Client).await?.root
            }
            ContextSource::Remote(url) => {
                let own = format!("{ADDED_DOCKERFILE}Dockerfile");
                fetch::download(store, &url, &dir.join(&own), Algorithm::Sha256).await?;
                let opened = blocking("read the build context", move || {
                    let root = Root::open(&dir)?;
                    let file = root.node(Path::new(&own))?;
                    match fetch::holds_archive(&file)? {
                        true => Ok((unpack(&mut fetch::decompressed(file.open()?)?, &dir)?, None)),
                        false => Ok((root, Some(own))),
                    }
                });
                let (root, own) = opened.await?;
                name = own.unwrap_or(name);
                root
            }
        };
        let dockerfile_name = name.trim_start_matches(ADDED_DOCKERFILE).to_owned();
        let root = Arc::new(root);
        let shared = Arc::clone(&root);
        match blocking("read the build context", move || {
            take_dockerfile(&shared, &name, is_unfiltered)
        })
        .await?
        {
            None => Err(invalid(format!("Cannot locate specified Dockerfile: {dockerfile_name}"))),
            Some(text) if text.is_empty() => {
                Err(invalid(format!("the Dockerfile ({dockerfile_name}) cannot be empty")))
            }
            Some(dockerfile) => Ok(Self { root, dockerfile_name, dockerfile, _files: files }),
        }
    }
}

fn unpack(tar: &mut dyn BufRead, scratch: &Path) -> io::Result<Root> {
    let dir = scratch.join("context");
    private_dir(&dir)?;
    set_access(&dir, (0, 0), 0o755)?;
    let root = Root::open(&dir)?;
    let mut extractor = Extractor::new(&root, Path::new("/"), Clash::Replace);
    read_archive(tar, &mut |entry, data| extractor.put(Entry { uid: 0, gid: 0, ..entry }, data))?;
    extractor.finish()?;
    Ok(root)
}

/// Reads the Dockerfile, and then removes what is excluded. Clients send it and the rules in any case.
fn take_dockerfile(root: &Root, name: &str, is_unfiltered: bool) -> io::Result<Option<String>> {
    let Some(dockerfile) = read_text(root, name)? else {
        return if name == "Dockerfile" {
            take_dockerfile(root, "dockerfile", is_unfiltered)
        } else {
            Ok(None)
        };
    };
    // Docker's clients don't know the rules of a single Dockerfile when they send an archive.
    let own_rules = read_text(root, &format!("{name}.dockerignore"))?;
    let is_unfiltered = is_unfiltered || own_rules.is_some();
    let rules =
        IgnoreRules::parse(&own_rules.or(read_text(root, ".dockerignore")?).unwrap_or_default())?;
    for file in [name, ".dockerignore"] {
        if file.starts_with(ADDED_DOCKERFILE) || rules.excludes(file.as_bytes()) {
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
    Ok(Some(dockerfile))
}

fn read_text(root: &Root, name: &str) -> io::Result<Option<String>> {
    match root.read(Path::new(name), TEXT_BYTES_MAX + 1)? {
        Some(bytes) if bytes.len() as u64 > TEXT_BYTES_MAX => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("`{name}` is larger than {TEXT_BYTES_MAX} bytes"),
        )),
        bytes => Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())),
    }
}
