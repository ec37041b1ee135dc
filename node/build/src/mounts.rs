//! `RUN --mount`. Every source on the host is a file that the builder has made and named.

use crate::agent;
use crate::cache::Record;
use crate::error::{Result, blocking, failed, invalid};
use crate::job::Job;
use crate::options::StepEvent;
use crate::sources::Source;
use crate::stage::Stage;
use crate::workspace::{Scratch, private_dir, set_access};
use shoal_engine::HostConfig;
use shoal_engine::image::tree::{copy_tree, normal};
use shoal_engine::image::{Digest, sha256};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub(crate) struct Mount {
    pub(crate) kind: MountKind,
    pub(crate) target: String,
    pub(crate) writable: bool,
    pub(crate) owner: (u32, u32),
    pub(crate) mode: u32,
}

pub(crate) enum MountKind {
    /// A copy, so that writes are discarded.
    Bind(Source),
    Cache {
        key: Digest,
        exclusive: bool,
        seed: Option<Source>,
    },
    Tmpfs {
        bytes: u64,
    },
    Secret(Vec<u8>),
    /// The client's ssh agent with this id.
    Agent(String),
    Script(String),
}

/// The options of one mount. Options that are never read are refused.
pub(crate) struct Options(BTreeMap<String, String>);

impl Options {
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = text.split(',').map(|field| field.split_once('=').unwrap_or((field, "true")));
        Self(pairs.map(|(key, value)| (key.to_ascii_lowercase(), value.to_owned())).collect())
    }

    pub(crate) fn take(&mut self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.0.remove(*name))
    }

    fn value<T>(&mut self, names: &[&str], parse: fn(&str) -> Option<T>) -> Result<Option<T>> {
        let read = |text: String| {
            parse(&text).ok_or_else(|| {
                invalid(format!("invalid value `{text}` for the mount option `{}`", names[0]))
            })
        };
        self.take(names).map(read).transpose()
    }

    pub(crate) fn switch(&mut self, names: &[&str]) -> Result<Option<bool>> {
        self.value(names, |text| text.to_ascii_lowercase().parse().ok())
    }

    fn access(&mut self, mode: u32) -> Result<((u32, u32), u32)> {
        let mut id =
            |name| self.value(&[name], |text| text.parse().ok()).map(Option::unwrap_or_default);
        let owner = (id("uid")?, id("gid")?);
        Ok((
            owner,
            self.value(&["mode"], |text| u32::from_str_radix(text, 8).ok())?.unwrap_or(mode),
        ))
    }

    async fn source(&mut self, job: &Job<'_>, stage: &Stage) -> Result<Source> {
        let paths = [self.take(&["source", "src"]).unwrap_or_default()];
        let root = job.files(self.take(&["from"]).as_deref(), &paths, stage).await?;
        Ok(Source {
            root,
            path: normal(Path::new(&paths[0])),
            name: "source".into(),
            unpack: false,
        })
    }

    /// A secret or an agent. `None`: there is nothing to mount.
    async fn lent(
        &mut self,
        job: &Job<'_>,
        stage: &Stage,
        is_secret: bool,
        target: &mut Option<String>,
        env: &mut Vec<String>,
    ) -> Result<Option<MountKind>> {
        let by_target =
            target.as_deref().filter(|_| is_secret).and_then(|path| path.rsplit('/').next());
        let id = self
            .take(&["id", "source", "src"])
            .unwrap_or_else(|| by_target.unwrap_or("default").to_owned());
        let required = self.switch(&["required"])? == Some(true);
        let client = job.options.client.as_ref();
        if !is_secret {
            if let Some(client) = client
                && job.unless_cancelled(client.has_agent(&id)).await?
            {
                let socket = target.get_or_insert(format!("/run/buildkit/ssh_agent.{}", env.len()));
                // The first agent stays the step's default.
                env.insert(0, format!("SSH_AUTH_SOCK={socket}"));
                return Ok(Some(MountKind::Agent(id)));
            }
        } else if let Some(secret) =
            job.unless_cancelled(job.options.all_secrets().get(&id)).await??
        {
            if let Some(name) = self.take(&["env"]) {
                let text = std::str::from_utf8(&secret).ok().filter(|text| !text.contains('\0'));
                let binary = || invalid(format!("secret `{id}` is not text: mount it as a file"));
                env.push(format!("{name}={}", text.ok_or_else(binary)?));
                if target.is_none() {
                    return self.refuse_rest().map(|()| None);
                }
            }
            target.get_or_insert_with(|| stage.settings.absolute(&format!("/run/secrets/{id}")));
            return Ok(Some(MountKind::Secret(secret)));
        }
        let kind = if is_secret { "secret" } else { "ssh" };
        let text = format!("{kind} `{id}` was not found: pass it with `--{kind}`");
        match required {
            true => Err(invalid(text)),
            false => job.tell(stage.step, StepEvent::Warning(text)).await.map(|()| None),
        }
    }

    fn refuse_rest(&self) -> Result<()> {
        let refuse = |key| invalid(format!("the option `{key}` is not supported in this mount"));
        self.0.keys().next().map_or(Ok(()), |key| Err(refuse(key)))
    }
}

impl Mount {
    /// Adds the mount's variables to `env`. `None`: it is only a variable, or optional and not given.
    pub(crate) async fn parse(
        job: &Job<'_>,
        stage: &Stage,
        text: &str,
        env: &mut Vec<String>,
    ) -> Result<Option<Self>> {
        let mut options = Options::parse(text);
        let kind = options.take(&["type"]).unwrap_or_else(|| "bind".to_owned());
        let mut target = options
            .take(&["target", "dst", "destination"])
            .map(|path| stage.settings.absolute(&path));
        let read_only = options.switch(&["ro", "readonly"])?;
        let writable = options.switch(&["rw", "readwrite"])?.or(read_only.map(|on| !on));
        let (kind, (owner, mode)) = match kind.as_str() {
            "bind" => (MountKind::Bind(options.source(job, stage).await?), Default::default()),
            "tmpfs" => {
                let bytes = options.value(&["size"], shoal_engine::parse_size)?.unwrap_or(0);
                (MountKind::Tmpfs { bytes }, Default::default())
            }
            "cache" => {
                let (id, access) =
                    (options.take(&["id"]).or(target.clone()), options.access(0o755)?);
                let sharing = options.value(&["sharing"], |text| {
                    ["shared", "private", "locked"].contains(&text).then_some(text != "shared")
                })?;
                let key = sha256(serde_json::json!(["mount", id, access, options.0]).to_string());
                let seed = if options.0.contains_key("from") {
                    Some(options.source(job, stage).await?)
                } else {
                    None
                };
                (MountKind::Cache { key, exclusive: sharing == Some(true), seed }, access)
            }
            "secret" | "ssh" => {
                let is_secret = kind == "secret";
                let access = options.access(if is_secret { 0o400 } else { 0o600 })?;
                match options.lent(job, stage, is_secret, &mut target, env).await? {
                    Some(kind) => (kind, access),
                    None => return Ok(None),
                }
            }
            _ => {
                return Err(invalid(format!(
                    "unsupported mount type `{kind}`: use bind, cache, tmpfs, secret or ssh"
                )));
            }
        };
        options.refuse_rest()?;
        // A colon would start the options of a bind.
        let target = target.filter(|path| path != "/" && !path.contains(':'));
        let target = target.ok_or_else(|| {
            invalid(format!("the mount `{text}` needs a target other than `/`, without a colon"))
        })?;
        let writable =
            writable.unwrap_or(matches!(kind, MountKind::Cache { .. } | MountKind::Tmpfs { .. }));
        Ok(Some(Self { kind, target, writable, owner, mode }))
    }

    /// Makes a lasting source at `fresh` and moves it to `dir`, unless that exists. Blocks.
    fn fill_once(&self, fresh: &Path, dir: &Path) -> std::io::Result<()> {
        // A rename would replace an empty directory that another step has just mounted.
        static MOVING: std::sync::Mutex<()> = std::sync::Mutex::new(());
        if dir.exists() {
            return Ok(());
        }
        self.fill(fresh)?;
        dir.parent().map(private_dir).transpose()?;
        let _alone = MOVING.lock();
        if dir.exists() { Ok(()) } else { std::fs::rename(fresh, dir) }
    }

    /// Makes its source at `path`, which does not exist yet. Blocks.
    fn fill(&self, path: &Path) -> std::io::Result<()> {
        match &self.kind {
            MountKind::Bind(source) | MountKind::Cache { seed: Some(source), .. } => {
                let node = source.node()?;
                // Refuses devices and pipes.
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

/// The host resources held by the mounts of one RUN.
#[derive(Default)]
pub(crate) struct Mounted {
    pub(crate) targets: Vec<PathBuf>,
    /// Whether each cache is needed exclusively.
    pub(crate) caches: BTreeMap<Digest, bool>,
    locks: Vec<Box<dyn Send + Sync>>,
    files: Vec<Scratch>,
}

impl Mounted {
    /// Makes the sources, and adds the mounts to `host`.
    pub(crate) async fn prepare(
        job: &Job<'_>,
        mounts: Vec<Mount>,
        host: &mut HostConfig,
    ) -> Result<Self> {
        host.owns_binds = host.binds.is_empty() && host.mounts.is_empty();
        let mut mounted = Self::default();
        mounted.lock_caches(job, &mounts).await?;
        for mount in mounts {
            let (target, access) = (mount.target.clone(), if mount.writable { "rw" } else { "ro" });
            mounted.targets.push(target.clone().into());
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

    /// Locks in the order of keys, so that two steps never wait for each other.
    async fn lock_caches(&mut self, job: &Job<'_>, mounts: &[Mount]) -> Result<()> {
        let mut locks = BTreeMap::new();
        for mount in mounts {
            if let MountKind::Cache { key, exclusive, .. } = &mount.kind {
                *self.caches.entry(key.clone()).or_default() |= exclusive;
                let new = Record::new(&format!("cached mount {}", mount.target));
                locks
                    .extend(job.cache.touch(key, Some(new)).await.map(|record| (key, record.lock)));
            }
        }
        for (key, lock) in locks {
            self.locks.push(match self.caches[key] {
                true => Box::new(job.unless_cancelled(lock.write_owned()).await?),
                false => Box::new(job.unless_cancelled(lock.read_owned()).await?),
            });
        }
        Ok(())
    }
}
