//! `RUN --mount`. Every mount source on the host is a file that the builder itself has created and
//! named.

use crate::agent;
use crate::cache::Record;
use crate::error::{Result, blocking, failed, invalid};
use crate::job::Job;
use crate::key::{in_stack, mount_key};
use crate::mount_spec::{MountSpec, MountType};
use crate::options::StepEvent;
use crate::sources::{CopySource, digest};
use crate::stage::Stage;
use crate::workspace::{Scratch, private_dir, set_access};
use shoal_engine::HostConfig;
use shoal_image::Digest;
use shoal_tree::{IgnoreRules, copy_tree, normal};
use std::collections::BTreeMap;
use std::path::Path;

/// BuildKit's build argument that gives each project its own namespace for cache mounts.
const NAMESPACE_ARG: &str = "BUILDKIT_CACHE_MOUNT_NS";

pub(crate) struct Mount {
    pub(crate) kind: MountKind,
    pub(crate) target: String,
    pub(crate) writable: bool,
    pub(crate) owner: (u32, u32),
    pub(crate) mode: u32,
}

pub(crate) enum MountKind {
    /// A bind mount. The source is copied, so that writes are discarded.
    Bind(CopySource),
    Cache {
        /// Identifies the cache directory. The key includes the content of the seed, so a different
        /// seed selects a different directory.
        key: Digest,
        exclusive: bool,
        /// The files that a new directory starts with.
        seed: Option<CopySource>,
    },
    Tmpfs {
        bytes: u64,
    },
    Secret(Vec<u8>),
    /// The client's ssh agent with this id.
    Agent(String),
    Script(String),
}

impl Mount {
    /// Resolves the mount's source, and adds its variables to `env`. Also returns the digest of the
    /// mounted files. Returns `None` if the mount only sets a variable, or is optional and was not
    /// provided.
    pub(crate) async fn resolve(
        job: &Job<'_>,
        stage: &Stage,
        mut spec: MountSpec,
        env: &mut Vec<String>,
    ) -> Result<Option<(Self, Option<Digest>)>> {
        let (kind, mode, content) = match spec.kind {
            MountType::Bind => {
                let (source, content) = source(job, stage, &spec).await?;
                (Some(MountKind::Bind(source)), 0, Some(content))
            }
            MountType::Cache => {
                let (seed, content) = match spec.from.as_str() {
                    "" => (None, None),
                    _ => Some(source(job, stage, &spec).await?).unzip(),
                };
                let key = cache_key(job, &spec, content.as_ref());
                (Some(MountKind::Cache { key, exclusive: spec.exclusive, seed }), 0o755, content)
            }
            MountType::Tmpfs => (Some(MountKind::Tmpfs { bytes: spec.bytes }), 0, None),
            MountType::Secret => (secret(job, stage, &mut spec, env).await?, 0o400, None),
            MountType::Ssh => (ssh_agent(job, stage, &mut spec, env).await?, 0o600, None),
        };
        let Some(kind) = kind else { return Ok(None) };
        let target = stage.settings.absolute(&spec.target);
        // A colon is rejected because it would start the options part of a bind mount
        // specification.
        if target == "/" || target.contains(':') {
            return Err(invalid(format!(
                "invalid mount target `{target}`: the target must not be `/` or contain a colon"
            )));
        }
        let writable =
            spec.writable.unwrap_or(matches!(spec.kind, MountType::Cache | MountType::Tmpfs));
        let owner = spec.owner;
        let mode = spec.mode.unwrap_or(mode);
        Ok(Some((Self { kind, target, writable, owner, mode }, content)))
    }

    /// Creates a persistent mount source at `fresh` and moves it to `dir`, unless `dir` already
    /// exists. This function blocks.
    fn fill_once(&self, fresh: &Path, dir: &Path) -> std::io::Result<()> {
        // This lock makes the last check and the rename atomic. Otherwise the rename could replace
        // an empty directory that another step has just mounted.
        static MOVING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        if dir.exists() {
            return Ok(());
        }
        self.fill(fresh)?;
        dir.parent().map(private_dir).transpose()?;
        let _alone = MOVING.lock();
        if dir.exists() { Ok(()) } else { std::fs::rename(fresh, dir) }
    }

    /// Creates the mount's source at `path`, which must not exist yet. This function blocks.
    fn fill(&self, path: &Path) -> std::io::Result<()> {
        match &self.kind {
            MountKind::Bind(source) | MountKind::Cache { seed: Some(source), .. } => {
                let node = source.node()?;
                // The source is opened only as a check: this fails for devices and pipes.
                node.open()?;
                return copy_tree(&node, path);
            }
            MountKind::Cache { seed: None, .. } | MountKind::Tmpfs { .. } => private_dir(path)?,
            MountKind::Secret(bytes) => std::fs::write(path, bytes)?,
            MountKind::Agent(_) => {}
            MountKind::Script(text) => std::fs::write(path, text)?,
        }
        set_access(path, self.owner, self.mode)
    }
}

/// Returns the files that `from` and `source` select, with their digest. A cache key must contain
/// this digest, never just the names.
async fn source(job: &Job<'_>, stage: &Stage, spec: &MountSpec) -> Result<(CopySource, Digest)> {
    let from = Some(spec.from.as_str()).filter(|from| !from.is_empty());
    let root = job.files(from, std::slice::from_ref(&spec.source), stage).await?;
    let source = CopySource::new(root, normal(Path::new(&spec.source)), "source".into());
    let cancel = job.cancel.clone();
    blocking("read the mounted files", move || {
        let content = digest(std::slice::from_ref(&source), &IgnoreRules::default(), &cancel)?;
        Ok((source, content))
    })
    .await
}

fn cache_key(job: &Job<'_>, spec: &MountSpec, seed: Option<&Digest>) -> Digest {
    let id =
        if spec.id.is_empty() { normal(Path::new(&spec.target)) } else { spec.id.clone().into() };
    let namespace = job.options.args.get(NAMESPACE_ARG).map_or("", String::as_str);
    let access = (spec.owner, spec.mode.unwrap_or(0o755));
    in_stack(job.options.stack(), mount_key(namespace, &id, access, seed))
}

/// Resolves a secret mount: sets its default target, or adds its variable to `env`. Returns `None`
/// if there is nothing to mount.
async fn secret(
    job: &Job<'_>,
    stage: &Stage,
    spec: &mut MountSpec,
    env: &mut Vec<String>,
) -> Result<Option<MountKind>> {
    let last_name =
        |path: &str| path.trim_end_matches('/').rsplit('/').next().unwrap_or(path).to_owned();
    let names = [spec.source.clone(), spec.id.clone(), last_name(&spec.target)];
    let id = names.into_iter().find(|name| !name.is_empty());
    let id = id.ok_or_else(|| invalid("a secret mount needs an `id` or a `target`"))?;
    let secret = job.unless_cancelled(job.options.all_secrets().get(&id)).await??;
    if secret.is_none() {
        report_missing(job, stage, spec, ("secret", &id)).await?;
    }
    if !spec.env.is_empty() {
        let text = std::str::from_utf8(secret.as_deref().unwrap_or_default()).ok();
        let binary = || invalid(format!("secret `{id}` is not text: mount it as a file"));
        env.push(format!(
            "{}={}",
            spec.env,
            text.filter(|text| !text.contains('\0')).ok_or_else(binary)?
        ));
    } else if spec.target.is_empty() {
        spec.target = format!("/run/secrets/{}", last_name(&id));
    }
    Ok(secret.filter(|_| !spec.target.is_empty()).map(MountKind::Secret))
}

/// Resolves an SSH mount: sets its default target, and adds the socket path to `env`. Returns
/// `None` if the client forwards no such agent.
async fn ssh_agent(
    job: &Job<'_>,
    stage: &Stage,
    spec: &mut MountSpec,
    env: &mut Vec<String>,
) -> Result<Option<MountKind>> {
    let id = if spec.id.is_empty() { "default" } else { &spec.id }.to_owned();
    let is_lent = match &job.options.client {
        Some(client) => job.unless_cancelled(client.has_agent(&id)).await?,
        None => false,
    };
    if !is_lent {
        return report_missing(job, stage, spec, ("ssh", &id)).await.map(|()| None);
    }
    if spec.target.is_empty() {
        spec.target = format!("/run/buildkit/ssh_agent.{}", env.len());
    }
    // Later variables override earlier ones, so inserting at the front keeps the first SSH agent as
    // the step's default.
    env.insert(0, format!("SSH_AUTH_SOCK={}", stage.settings.absolute(&spec.target)));
    Ok(Some(MountKind::Agent(id)))
}

/// Fails if the mount is required, and otherwise warns.
async fn report_missing(
    job: &Job<'_>,
    stage: &Stage,
    spec: &MountSpec,
    (flag, id): (&str, &str),
) -> Result<()> {
    let text = format!("{flag} `{id}` was not found: pass it with `--{flag}`");
    if spec.required {
        Err(invalid(text))
    } else {
        job.emit(stage.step, StepEvent::Warning(text)).await
    }
}

/// The host resources held by the mounts of one RUN.
#[derive(Default)]
pub(crate) struct Mounted {
    /// For each cache mount's key, whether the step needs exclusive access to that cache.
    pub(crate) caches: BTreeMap<Digest, bool>,
    locks: Vec<Box<dyn Send + Sync>>,
    files: Vec<Scratch>,
}

impl Mounted {
    /// Creates the mount sources, and adds the mounts to `host`.
    pub(crate) async fn prepare(
        job: &Job<'_>,
        stage: &Stage,
        mounts: Vec<Mount>,
        host: &mut HostConfig,
    ) -> Result<Self> {
        host.owns_binds = host.binds.is_empty() && host.mounts.is_empty();
        let mut mounted = Self::default();
        mounted.lock_caches(job, stage, &mounts).await?;
        for mount in mounts {
            let target = mount.target.clone();
            let access = if mount.writable { "rw" } else { "ro" };
            let (scratch, lasting) = match &mount.kind {
                MountKind::Tmpfs { bytes } => {
                    let size = if *bytes > 0 { format!(",size={bytes}") } else { String::new() };
                    host.tmpfs.insert(target, format!("{access},exec{size}"));
                    continue;
                }
                MountKind::Secret(_) => (job.workspace.secret_scratch().await?, None),
                MountKind::Agent(id) => {
                    let scratch = job.workspace.secret_scratch().await?;
                    if let Some(client) = job.options.client.clone() {
                        let socket = agent::listen(&scratch.0, "source", client, id.clone());
                        mounted.locks.push(Box::new(socket.map_err(failed("forward an agent"))?));
                    }
                    (scratch, None)
                }
                MountKind::Cache { key, .. } => {
                    (job.workspace.scratch().await?, Some(job.cache.mount_dir(key)))
                }
                MountKind::Bind(_) | MountKind::Script(_) => (job.workspace.scratch().await?, None),
            };
            let fresh = scratch.0.join("source");
            host.binds.push(format!(
                "{}:{target}:{access}",
                lasting.as_ref().unwrap_or(&fresh).display()
            ));
            mounted.files.push(scratch);
            blocking(&format!("prepare the mount at `{target}`"), move || match lasting {
                Some(dir) => mount.fill_once(&fresh, &dir),
                None => mount.fill(&fresh),
            })
            .await?;
        }
        Ok(mounted)
    }

    /// Locks the cache mounts in key order, so that two steps can't deadlock.
    async fn lock_caches(&mut self, job: &Job<'_>, stage: &Stage, mounts: &[Mount]) -> Result<()> {
        let mut locks = BTreeMap::new();
        for mount in mounts {
            if let MountKind::Cache { key, exclusive, .. } = &mount.kind {
                *self.caches.entry(key.clone()).or_default() |= exclusive;
                let new =
                    Record::new(job.options.stack(), &format!("cached mount {}", mount.target));
                locks
                    .extend(job.cache.touch(key, Some(new)).await.map(|record| (key, record.lock)));
            }
        }
        if job.ignores_cache(stage) {
            // Each cache mount is emptied only once per build, so that later steps see what earlier
            // steps have written.
            let mut emptied = job.unless_cancelled(job.emptied_mounts.lock()).await?;
            for (key, lock) in &locks {
                if emptied.insert((*key).clone()) {
                    // The write lock waits for any step of another build that is using this cache
                    // mount, so that the files are not deleted while that step runs.
                    let _alone = job.unless_cancelled(lock.write()).await?;
                    job.cache.remove_mount_dir(key).await?;
                }
            }
        }
        for (key, lock) in locks {
            self.locks.push(if self.caches[key] {
                Box::new(job.unless_cancelled(lock.write_owned()).await?)
            } else {
                Box::new(job.unless_cancelled(lock.read_owned()).await?)
            });
        }
        Ok(())
    }
}
