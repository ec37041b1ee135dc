//! COPY, ADD and WORKDIR. These instructions write through an overlay mount of the stage's layers,
//! so the stage's symlinks resolve as they do in a container.

use crate::address;
use crate::client::{Input, permit};
use crate::error::{Result, blocking, failed, invalid};
use crate::fetch;
use crate::job::{Job, Miss, cancellable};
use crate::key::{Ancestor, CopyBase, CopyInputs, StepInputs};
use crate::origin;
use crate::sources::{CopySource, digest};
use crate::stage::Stage;
use crate::workspace::{Scratch, set_access};
use shoal_dockerfile::{Instruction, Keyword, ModeChange, Scope};
use shoal_image::{Algorithm, Digest, Image};
use shoal_tree::{Clash, Entry, Extractor, IgnoreRules, Kind, Root, read_archive};
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The destination of a copy, and the metadata to set on the copied files.
struct Destination {
    path: PathBuf,
    /// Whether the destination is a directory, even if it does not exist yet.
    is_dir: bool,
    owner: Option<(u32, u32)>,
    mode: Option<ModeChange>,
    /// The modification time to set on all copied files, except those unpacked from archives.
    time: Option<i64>,
    parents: bool,
    excluded: IgnoreRules,
    cancel: CancellationToken,
}

/// Carries out a COPY or an ADD.
pub(crate) async fn copy(
    job: &Job<'_>,
    stage: &mut Stage,
    written: &Instruction,
    scope: &Scope,
) -> Result<()> {
    let mut instruction = written.clone();
    // `--exclude` patterns are not expanded, so they keep their backslashes and dollar signs.
    for flag in instruction.flags.iter_mut().filter(|flag| !flag.starts_with("exclude=")) {
        *flag = scope.word(flag)?;
    }
    let target = scope.word(&instruction.args.pop().unwrap_or_default())?;
    let parents = switch(&instruction, "parents")? == Some(true);
    let (sources, _fetched) = gather(job, stage, &instruction, scope, parents).await?;
    let to = Arc::new(Destination {
        path: stage.settings.absolute(&target).into(),
        is_dir: sources.len() > 1 || matches!(target.rsplit('/').next(), Some("" | "." | "..")),
        owner: owner(job, stage, instruction.flag("chown")).await?,
        mode: instruction.flag("chmod").map(ModeChange::parse).transpose()?,
        // The modification times in a context differ between machines and are not part of any cache
        // key, so `SOURCE_DATE_EPOCH` replaces them if it is set.
        time: job.plan.epoch.filter(|_| instruction.flag("from").is_none()),
        parents,
        excluded: IgnoreRules::parse_within(
            &instruction.flag_values("exclude").join("\n"),
            &scope.budget,
        )
        .map_err(failed("read --exclude"))?,
        cancel: job.cancel.clone(),
    });
    let read = sources.clone();
    let rules = Arc::clone(&to);
    let content =
        blocking("read the sources", move || digest(&read, &rules.excluded, &rules.cancel)).await?;
    let unpacked: Vec<_> = sources.iter().map(|source| source.unpack).collect();
    let is_linked = switch(&instruction, "link")? == Some(true);
    let base =
        if is_linked { CopyBase::Nothing } else { copy_base(job, stage, &sources, &to).await? };
    let key = job.key(
        stage,
        &StepInputs::Copy(CopyInputs {
            below: base,
            content,
            unpacked,
            flags: &instruction.flags,
            owner: to.owner,
            destination: &to.path,
            is_dir: to.is_dir,
            time: to.time,
        }),
    );
    let Some(miss) = job.reuse(stage, &written.text, key).await? else { return Ok(()) };
    let below =
        if is_linked { job.image("scratch", None, stage.step).await? } else { stage.files.clone() };
    let write = move |root: &Root| sources.iter().try_for_each(|source| to.write(source, root));
    edit(job, stage, miss, &below, Box::new(write)).await
}

/// Returns the part of the stage's current files that the result of a copy depends on.
async fn copy_base(
    job: &Job<'_>,
    stage: &Stage,
    sources: &[CopySource],
    to: &Arc<Destination>,
) -> Result<CopyBase> {
    let root = job.engine.mount_image(&stage.files, None).await?;
    let sources = sources.to_vec();
    let to = Arc::clone(to);
    let has_times = job.plan.epoch.is_some();
    let way =
        blocking("inspect the destination", move || to.way_if_free(&sources, &root, has_times))
            .await?;
    Ok(way.unwrap_or_else(|| CopyBase::Everything(stage.top().cloned())))
}

/// Creates the working directory, owned by the stage's user.
pub(crate) async fn workdir(job: &Job<'_>, stage: &mut Stage, text: &str) -> Result<()> {
    let [path, user] = ["WorkingDir", "User"].map(|key| stage.settings.text(key).to_owned());
    let key = job
        .key(stage, &StepInputs::Workdir { below: stage.top().cloned(), path: &path, user: &user });
    let Some(miss) = job.reuse(stage, text, key).await? else {
        return Ok(());
    };
    let below = stage.files.clone();
    let root = job.engine.mount_image(&below, None).await?;
    let dir = PathBuf::from(&path);
    if blocking("look for the directory", move || root.follow(&dir))
        .await?
        .is_some_and(|there| there.is_dir())
    {
        return job.record(stage, miss, None).await;
    }
    // An unknown user is no error here: a later step may create the user, or a mount may provide
    // it.
    let owner = job.engine.owner_in(&below, &user).await.ok();
    edit(job, stage, miss, &below, Box::new(move |root| make_dirs(root, Path::new(&path), owner)))
        .await
}

type Edit = Box<dyn FnOnce(&Root) -> io::Result<()> + Send>;

async fn edit(
    job: &Job<'_>,
    stage: &mut Stage,
    miss: Miss,
    below: &Image,
    write: Edit,
) -> Result<()> {
    let scratch = job.workspace.scratch().await?;
    let root = job.engine.mount_image(below, Some(&scratch.0)).await?;
    blocking("write the files", move || write(&root)).await?;
    let changes = job.engine.changes_in(&scratch.0.join("upper"), below).await?;
    job.record(stage, miss, Some(changes)).await
}

fn switch(instruction: &Instruction, name: &str) -> Result<Option<bool>> {
    let value = instruction.flag(name).map(|text| text.to_ascii_lowercase().parse());
    value.transpose().map_err(|_| invalid(format!("--{name} must be true or false")))
}

async fn owner(job: &Job<'_>, stage: &Stage, chown: Option<&str>) -> Result<Option<(u32, u32)>> {
    let Some(text) = chown else { return Ok(None) };
    let (uid, gid) = job.engine.owner_in(&stage.files, text).await?;
    Ok(Some((uid, if text.parse::<u32>().is_ok() { uid } else { gid })))
}

/// Returns the sources of the copy, and the temporary directories that contain the fetched sources.
async fn gather(
    job: &Job<'_>,
    stage: &Stage,
    instruction: &Instruction,
    scope: &Scope,
    parents: bool,
) -> Result<(Vec<CopySource>, Vec<Scratch>)> {
    let mut sources = Vec::new();
    let mut fetched = Vec::new();
    let mut words = Vec::new();
    let mut paths = Vec::new();
    let heredocs = instruction.heredocs.iter().rev().map(|heredoc| (&heredoc.marker, heredoc));
    let heredocs: std::collections::BTreeMap<_, _> = heredocs.collect();
    for word in &instruction.args {
        let text = scope.word(word)?;
        if !heredocs.contains_key(word) && !address::is_url(&text) && !address::is_git(&text) {
            paths.push(text.clone());
        }
        words.push((word, text));
    }
    let mut files = None;
    let is_add = instruction.keyword == Keyword::Add;
    for (word, text) in words {
        // For each source, the flags are searched again and the same here-document may be written
        // again. Both costs are charged to the budget.
        scope.budget.spend(instruction.flags.len())?;
        if let Some(heredoc) = heredocs.get(word) {
            scope.budget.copy(heredoc.content.len())?;
            let content = if word.contains(['"', '\'']) {
                heredoc.content.clone()
            } else {
                scope.document(&heredoc.content)?
            };
            let scratch = job.workspace.scratch().await?;
            tokio::fs::write(scratch.0.join(LONE_FILE), content)
                .await
                .map_err(failed("write a here-document"))?;
            sources.push(lone_file(&scratch, Path::new(&heredoc.name), 0o644)?);
            fetched.push(scratch);
        } else if address::is_url(&text) || address::is_git(&text) {
            if !is_add {
                return Err(invalid("source can't be a URL for COPY: use ADD"));
            }
            let scratch = job.workspace.scratch().await?;
            sources.push(job.unless_cancelled(remote(job, instruction, &text, &scratch)).await??);
            fetched.push(scratch);
        } else if instruction.flag("checksum").is_some() {
            return Err(invalid("--checksum needs an HTTP or git source"));
        } else {
            let root = match files.take() {
                Some(root) => root,
                None => job.files(instruction.flag("from"), &paths, stage).await?,
            };
            files = Some(Arc::clone(&root));
            let unpack = switch(instruction, "unpack")?.unwrap_or(is_add);
            let budget = scope.budget.clone();
            let find = move || CopySource::matching(&root, &text, parents, unpack, &budget);
            sources.extend(blocking("find the sources", find).await?);
        }
    }
    Ok((sources, fetched))
}

async fn remote(
    job: &Job<'_>,
    instruction: &Instruction,
    url: &str,
    scratch: &Scratch,
) -> Result<CopySource> {
    let input = if address::is_git(url) { Input::Git(url) } else { Input::Url(url) };
    permit(job.options.client.as_deref(), input).await?;
    let checksum = instruction.flag("checksum");
    let secrets = job.options.all_secrets();
    let mismatch = |found: &str| {
        let url = shoal_http::mask_credentials(url);
        invalid(format!("digest mismatch: `{url}` has {found}, which does not match --checksum"))
    };
    if address::is_git(url) {
        let keeps_git_dir = switch(instruction, "keep-git-dir")? == Some(true);
        let named_by = fetch::NamedBy::Dockerfile;
        let client = job.options.client.clone();
        let reach = origin::reach(&job.options);
        let clone = fetch::Cloning { named_by, reach, keeps_git_dir, secrets, client };
        let checkout = clone.run(url, &scratch.0).await?;
        if checksum.is_some_and(|start| !checkout.commit.starts_with(start)) {
            return Err(mismatch(&checkout.commit));
        }
        job.options.attest.materials.add_commit(url, &checkout.commit, false);
        return Ok(CopySource::new(Arc::new(checkout.root), "/".into(), PathBuf::new()));
    }
    let wanted = checksum
        .map(str::parse::<Digest>)
        .transpose()
        .map_err(|err| invalid(format!("--checksum: {err}")))?;
    let algorithm = wanted.as_ref().map_or(Algorithm::Sha256, Digest::algorithm);
    let reach = origin::add_reach(&job.options);
    let found =
        fetch::download(job.engine, (secrets, reach), url, &scratch.0.join(LONE_FILE), algorithm)
            .await?;
    if wanted.is_some_and(|wanted| wanted != found) {
        return Err(mismatch(&found.to_string()));
    }
    job.options.attest.materials.add_download(url, &found, false);
    Ok(CopySource {
        unpack: switch(instruction, "unpack")? == Some(true),
        has_lasting_time: true,
        ..lone_file(scratch, &address::file_name(&address::http_url(url)?), 0o600)?
    })
}

/// The file name under which a download or here-document is stored on the host. It is fixed, so
/// that the Dockerfile can't influence it.
const LONE_FILE: &str = "file";

fn lone_file(scratch: &Scratch, name: &Path, mode: u32) -> Result<CopySource> {
    let root =
        set_access(&scratch.0.join(LONE_FILE), (0, 0), mode).and_then(|()| Root::open(&scratch.0));
    Ok(CopySource::new(
        Arc::new(root.map_err(failed("open a source"))?),
        LONE_FILE.into(),
        name.into(),
    ))
}

impl Destination {
    /// Describes the destination's ancestor directories, provided that none of the copied names
    /// exists in the destination yet. In that case the result of the copy depends on no other file
    /// of the stage.
    fn way_if_free(
        &self,
        sources: &[CopySource],
        root: &Root,
        has_times: bool,
    ) -> io::Result<Option<CopyBase>> {
        let path = root.real_path(&self.path)?;
        let there = root.follow(&path)?;
        if self.parents || there.as_ref().is_some_and(|there| !there.is_dir()) {
            return Ok(None);
        }
        let taken = there.map(|dir| dir.names()).transpose()?.unwrap_or_default();
        // The name of a here-document may be a path. A path can't be looked up in `taken`, so it is
        // assumed to exist already.
        let is_taken = |name: &Vec<u8>| {
            name.contains(&b'/') || name == b".." || taken.binary_search(name).is_ok()
        };
        for source in sources {
            let node = source.node()?;
            let own = source.name.as_os_str().as_encoded_bytes();
            let names = if node.is_dir() { node.names()? } else { vec![own.to_vec()] };
            // An archive or a second source directory may write through a symlink that this same
            // copy has created.
            let may_stray = (node.is_dir() && sources.len() > 1)
                || (source.unpack && fetch::holds_archive(&node)?);
            if may_stray || names.iter().any(is_taken) {
                return Ok(None);
            }
        }
        let mut ancestors = Vec::new();
        for dir in path.ancestors().filter(|dir| dir.parent().is_some()) {
            let entry = root.follow(dir)?.map(|node| node.entry(b"")).transpose()?;
            ancestors.push(entry.map(|(entry, _)| Ancestor {
                is_dir: entry.kind == Kind::Directory,
                mode: entry.mode,
                owner: (entry.uid, entry.gid),
                xattrs: entry.xattrs,
                time: has_times.then_some(entry.mtime.0),
            }));
        }
        Ok(Some(CopyBase::Directories {
            path: path.into_os_string().into_encoded_bytes(),
            ancestors,
        }))
    }

    fn write(&self, source: &CopySource, root: &Root) -> io::Result<()> {
        let node = source.node()?;
        if !node.is_dir() && self.excluded.excludes(source.name.as_os_str().as_encoded_bytes())? {
            return Ok(());
        }
        let is_archive = source.unpack && fetch::holds_archive(&node)?;
        let is_tree = is_archive || node.is_dir();
        let is_inside = self.parents
            || (!is_tree
                && (self.is_dir || root.follow(&self.path)?.is_some_and(|there| there.is_dir())));
        let mut base = root.real_path(&self.path)?;
        if is_inside {
            base.push(&source.name);
        }
        // A directory that exists keeps its owner and mode.
        let mut name = PathBuf::new();
        if !is_tree || (!is_archive && root.follow(&base)?.is_none()) {
            name.extend(base.file_name());
            base.pop();
        }
        make_dirs(root, &base, self.owner)?;
        let mut extractor = Extractor::new(root, &base, Clash::KeepLinks);
        let mut sink = |mut entry: Entry, data: &mut dyn BufRead| {
            (entry.uid, entry.gid) = self.owner.unwrap_or((entry.uid, entry.gid));
            if let Some(change) = self.mode.as_ref().filter(|_| !is_archive) {
                entry.mode = change.apply(entry.mode, entry.kind == Kind::Directory);
            }
            if let Some(seconds) = self.time.filter(|_| !is_archive) {
                entry.mtime = (seconds, 0);
            }
            extractor.put(entry, data)
        };
        if is_archive {
            read_archive(
                &mut io::BufReader::new(node.open()?),
                &mut cancellable(&self.cancel, &mut sink),
            )?
        } else {
            source.pack(&name, &self.excluded, &mut cancellable(&self.cancel, &mut sink))?
        }
        extractor.finish()
    }
}

/// Creates the missing directories of a path.
fn make_dirs(root: &Root, path: &Path, owner: Option<(u32, u32)>) -> io::Result<()> {
    let (uid, gid) = owner.unwrap_or_default();
    let mut dir = PathBuf::new();
    for name in &root.real_path(path)? {
        dir.push(name);
        if !root.follow(&dir)?.is_some_and(|there| there.is_dir()) {
            let entry = Entry::new(dir.as_os_str().as_encoded_bytes(), Kind::Directory, 0o755);
            let entry = Entry { uid, gid, mtime: (crate::cache::now().seconds(), 0), ..entry };
            Extractor::new(root, Path::new("/"), Clash::Refuse).put(entry, &mut io::empty())?;
        }
    }
    Ok(())
}
