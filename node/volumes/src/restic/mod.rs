//! Runs restic, version 0.14 or newer. Each call runs in a [`jail`], and ends when its future is
//! dropped.
//!
//! Credentials are never on a command line or a disk. Reading takes no lock, so it changes nothing
//! in a repository.

mod check;
mod jail;
mod output;
mod reading;
mod refusal;

use crate::error::{Result, VolumeError};
use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use jail::{CHILD_LOG, Ended, Jail};
pub(crate) use output::Snapshot;
use output::{Summary, Trouble, gist};
use refusal::{Refusal, rules_out_removals};
use shoal_backoff::Backoff;
use shoal_engine::NodeGroup;
use shoal_engine::sandbox::Bind;
use shoal_model::volume::Programs;
use shoal_model::volume::credentials::{
    Credentials, PASSWORD, REST_PASSWORD, REST_USERNAME, SSH_KNOWN_HOSTS,
};
use shoal_model::volume::place::RepositoryLocation;
use shoal_model::volume::status::{Backups, MadeBackup};
use shoal_model::{NodeId, Timestamp};
use shoal_spawn::blocking;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::ChildStdout;
use tokio::time::{Instant, sleep};

/// The directory that contains a volume's files in a snapshot. The directory is itself an entry in
/// the snapshot, so its owner and mode are preserved.
const VOLUME: &str = "/volume";
/// The path to which a restore writes the volume's files, inside the jail.
const RESTORED_VOLUME: &str = "/restored/volume";
const PROGRAM: &str = "/restic";
const DIRECTORY: &str = "/repository";
const SSH: &str = "/ssh -F /dev/null -i /ssh-key -o IdentitiesOnly=yes -o BatchMode=yes -o StrictHostKeyChecking=yes \
                   -o UserKnownHostsFile=/known-hosts -o ConnectTimeout=30 -o ServerAliveInterval=60";

/// How long a call that only queries the repository may be inactive. New versions of restic would
/// retry an unreachable server for a quarter of an hour.
const LOOK_SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a transfer may be inactive. restic's own retries give up sooner.
const WORK_SILENCE_MAX: Duration = Duration::from_secs(20 * 60);
/// How long a backup waits for a repository lock. A lock held by a machine that has died counts as
/// stale after half an hour.
const BACKUP_LOCK_WAIT_MAX: Duration = Duration::from_secs(60 * 60);
/// How long the removal of old backups waits for other volumes' backups to finish. After a timeout,
/// the next backup retries the removal.
const THINNING_LOCK_WAIT_MAX: Duration = Duration::from_secs(30);
const LOCK_PAUSE_FIRST: Duration = Duration::from_millis(250);
const LOCK_PAUSE_MAX: Duration = Duration::from_secs(15);
/// The maximum number of bytes read from restic's output. Each snapshot in a listing takes less
/// than 1 KiB.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// The exit code of a backup that has left out files which it could not read.
const INCOMPLETE: i32 = 3;
/// The maximum number of snapshots removed at a time, since each is a command-line argument. The
/// next backup removes the rest.
const FORGOTTEN_MAX: usize = 5_000;

/// Produces the content of a backup. It is called once for each attempt.
pub(crate) type Feed<'a> = &'a (dyn Fn() -> Result<BoxStream<'static, io::Result<Bytes>>> + Sync);

/// The source of a backup's data.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    /// A directory that does not change during the backup.
    Capture(&'a Path),
    /// A directory whose files may disappear during the backup.
    Live(&'a Path),
    /// One file with this name.
    File(&'a str, Feed<'a>),
}

/// One repository, with its credentials.
pub(crate) struct Restic {
    location: String,
    directory: Option<PathBuf>,
    /// The jail settings that all restic calls share.
    jail: Jail,
    /// Whether a restic call has found that the repository forbids deletion.
    is_append_only: AtomicBool,
}

/// One invocation of restic.
#[derive(Default)]
struct Call<'a> {
    args: Vec<String>,
    /// Whether the call may change the repository.
    writes: bool,
    /// Whether restic is stopped once the repository refuses to delete a file, because the call
    /// then has nothing left to do.
    ends_at_refusal: bool,
    bind: Option<Bind>,
    feed: Option<Feed<'a>>,
    silence_max: Duration,
}

impl Call<'_> {
    fn reading(args: &[&str], silence_max: Duration) -> Self {
        let args = ["--no-lock"].iter().chain(args).map(ToString::to_string).collect();
        Self { args, silence_max, ..Self::default() }
    }

    fn writing(args: &[&str]) -> Self {
        let args = args.iter().map(ToString::to_string).collect();
        Self { args, writes: true, silence_max: WORK_SILENCE_MAX, ..Self::default() }
    }

    fn deleting(args: &[&str]) -> Self {
        Self { ends_at_refusal: true, ..Self::writing(args) }
    }
}

impl Restic {
    pub(crate) fn new(location: &str, credentials: &Credentials) -> Result<Self> {
        let place = RepositoryLocation::parse(location);
        let place = place
            .map_err(|why| VolumeError::Failed(format!("invalid repository location: {why}")))?;
        let mut variables = credentials.variables.0.clone();
        let known_hosts = variables.remove(SSH_KNOWN_HOSTS);
        let directory =
            matches!(place, RepositoryLocation::Directory(_)).then(|| PathBuf::from(location));
        let inside = match (place, variables.get(REST_USERNAME)) {
            (RepositoryLocation::Directory(_), _) => DIRECTORY.to_owned(),
            (RepositoryLocation::Rest, Some(user)) => {
                with_login(location, user, variables.get(REST_PASSWORD).map_or("", String::as_str))
            }
            _ => location.to_owned(),
        };
        let fixed = [("RESTIC_REPOSITORY", inside.as_str()), ("HOME", "/"), ("TZ", "UTC")];
        variables.extend(fixed.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut jail = Jail {
            program: PROGRAM,
            args: vec!["--no-cache".to_owned(), "--quiet".to_owned()],
            variables: variables.into_iter().collect(),
            binds: vec![program(PROGRAM, "restic")?],
            files: Vec::new(),
            hostname: "shoal".to_owned(),
            gives_way: false,
            node: None,
        };
        if let RepositoryLocation::Sftp { login, port } = place {
            let (Some(key), Some(known_hosts)) = (&credentials.ssh_key, known_hosts) else {
                return Err(VolumeError::Failed(format!(
                    "the credentials for `{location}` must include a line {SSH_KNOWN_HOSTS}=… and \
                     a private key"
                )));
            };
            jail.binds.push(program("/ssh", "openssh-client")?);
            jail.files = vec![("/ssh-key", key.0.clone()), ("/known-hosts", known_hosts + "\n")];
            let port = port.unwrap_or(22);
            let ssh = format!("{SSH} -E {CHILD_LOG} -p {port} {login} -s sftp");
            jail.args.push(format!("--option=sftp.command={ssh}"));
        }
        Ok(Self {
            location: location.to_owned(),
            directory,
            jail,
            is_append_only: AtomicBool::new(false),
        })
    }

    /// Sets a host name for restic's locks that is unique to this node. restic considers a lock
    /// stale if the lock has the local host name and its process is gone, so two machines with the
    /// same name would break each other's locks. A cloned machine has the same node id as its
    /// original, but a different `moved_at`.
    ///
    /// Long calls run at a low priority, as background work of `node`.
    pub(crate) fn on_node(
        mut self,
        node_id: NodeId,
        moved_at: Option<Timestamp>,
        node: &NodeGroup,
    ) -> Self {
        self.jail.node = Some(node.clone());
        let suffix = moved_at.map(|at| format!("-{}", at.seconds())).unwrap_or_default();
        self.jail.hostname = format!("shoal-{node_id}{suffix}");
        self
    }

    pub(crate) fn location(&self) -> &str {
        &self.location
    }

    pub(crate) const fn is_directory(&self) -> bool {
        self.directory.is_some()
    }

    /// Whether the calls so far have found that the repository forbids deleting.
    pub(crate) fn is_append_only(&self) -> bool {
        self.is_append_only.load(Ordering::Relaxed)
    }

    /// Rejects a repository directory that would be lost together with `dir`, or be backed up into
    /// itself.
    pub(crate) async fn keep_out_of(&self, dir: &Path) -> Result<()> {
        let (Some(directory), dir) = (self.directory.clone(), dir.to_owned()) else {
            return Ok(());
        };
        blocking(move || {
            let real = directory
                .ancestors()
                .find_map(|ancestor| ancestor.canonicalize().ok())
                .unwrap_or_default();
            if !dir.canonicalize().is_ok_and(|dir| real.starts_with(dir)) {
                return Ok(());
            }
            let directory = directory.display();
            let dir = dir.display();
            Err(VolumeError::Failed(format!(
                "repository `{directory}` is inside `{dir}`: use a directory on another disk"
            )))
        })
        .await
    }

    /// Whether the repository can be opened. Returns false only if it is certain that there is no
    /// repository.
    pub(crate) async fn exists(&self) -> Result<bool> {
        let (ended, _) = self.run(&Call::reading(&["cat", "config"], LOOK_SILENCE_MAX)).await?;
        match Trouble::of(&ended) {
            Trouble::Missing => Ok(false),
            _ => self.check("open", &ended).map(|()| true),
        }
    }

    /// Creates the repository after [`Self::exists`] has found none. Fails if `backups` shows an
    /// earlier successful backup, because that means the repository was lost. The exception is a
    /// directory repository whose backups may have been made `on_another_node`: then only a warning
    /// is returned. Concurrent calls are allowed only for a directory repository.
    pub(crate) async fn create(
        &self,
        backups: &Backups,
        on_another_node: bool,
    ) -> Result<Option<String>> {
        if backups.last_success.is_some() && !(self.is_directory() && on_another_node) {
            return Err(VolumeError::Failed(format!(
                "repository `{}` had backups, but is now missing or has lost its file `config`: \
                 restore the repository, or turn backups off and on to create a new one",
                self.location
            )));
        }
        let _lock = match self.directory.clone() {
            Some(directory) => Some(lock_directory(directory).await?),
            None => None,
        };
        if self.exists().await? {
            return Ok(None);
        }
        if let Some(directory) = self.directory.clone() {
            blocking(move || require_unused(&directory)).await?;
        }
        self.check("create", &self.run(&Call::writing(&["init"])).await?.0)?;
        let warning = format!(
            "the earlier backups are not in `{}` on this node, so a new repository was created",
            self.location
        );
        Ok(backups.last_success.is_some().then_some(warning))
    }

    /// Waits until no other restic process holds a lock that blocks backups.
    pub(crate) async fn await_locks(&self) -> Result<()> {
        // `cat config` serves as the probe, because by default it takes the same kind of lock as a
        // backup.
        let call = Call::deleting(&["cat", "config"]);
        self.check_deletion("back up to", &self.run_locking(&call, BACKUP_LOCK_WAIT_MAX).await?.0)
    }

    /// Creates a snapshot, dated `at`, that contains the data as it was at that time.
    pub(crate) async fn back_up(
        &self,
        content: Content<'_>,
        tags: &[String],
        at: Timestamp,
    ) -> Result<MadeBackup> {
        let host = nix::unistd::gethostname().unwrap_or_default();
        let host = host.to_string_lossy();
        let time = at.format("%Y-%m-%d %H:%M:%S%.6f");
        // Without `--force`, restic would skip the files whose times and sizes are unchanged.
        let mut call =
            Call::writing(&["backup", "--json", "--force", "--host", &host, "--time", &time]);
        call.args.extend(tags.iter().map(|tag| format!("--tag={tag}")));
        match content {
            Content::Capture(dir) | Content::Live(dir) => {
                call.args.push(VOLUME.to_owned());
                call.bind = Some(Bind::new(dir, VOLUME).without_symlinks());
            }
            Content::File(name, feed) => {
                call.args.extend(["--stdin".to_owned(), format!("--stdin-filename={name}")]);
                call.feed = Some(feed);
            }
        }
        let (ended, output) = self.run_locking(&call, BACKUP_LOCK_WAIT_MAX).await?;
        let summary = Summary::find(&output);
        let warning = match (ended.code, &summary, content) {
            (Some(INCOMPLETE), Some(_), Content::Live(_)) => {
                Some(format!("some files could not be read: {}", gist(&ended.error_output)))
            }
            (Some(INCOMPLETE), Some(summary), _) => {
                return Err(self.withdraw(summary, &ended).await);
            }
            _ => self.check("back up to", &ended).map(|()| None)?,
        };
        let summary = summary
            .ok_or_else(|| self.failure("back up to", "restic did not report a snapshot id"))?;
        Ok(MadeBackup {
            snapshot: summary.snapshot_id,
            size_bytes: summary.total_bytes_processed,
            added_bytes: summary.data_added_packed.unwrap_or(summary.data_added),
            warning,
            ..MadeBackup::default()
        })
    }

    /// Removes a snapshot that lacks files, because a restore would mistake it for a complete one.
    async fn withdraw(&self, summary: &Summary, ended: &Ended) -> VolumeError {
        let id = &summary.snapshot_id;
        let why = gist(&ended.error_output);
        match self.delete(&Call::deleting(&["forget", id]), BACKUP_LOCK_WAIT_MAX).await {
            Ok(()) if !self.is_append_only() => self.failure("back up to", &why),
            _ => self.failure(
                "back up to",
                &format!("snapshot `{id}` is incomplete (remove it with `restic forget`): {why}"),
            ),
        }
    }

    /// Removes snapshots by id. If `prunes` is set, also frees the space that no snapshot needs any
    /// more. A repository that forbids deleting keeps everything, which is not an error.
    pub(crate) async fn remove(&self, snapshots: &[String], prunes: bool) -> Result<()> {
        let mut forget = Call::deleting(&["forget"]);
        forget.args.extend(snapshots.iter().take(FORGOTTEN_MAX).cloned());
        let forget = (!snapshots.is_empty()).then_some(forget);
        for call in [forget, prunes.then(|| Call::deleting(&["prune"]))].iter().flatten() {
            self.delete(call, THINNING_LOCK_WAIT_MAX).await?;
        }
        Ok(())
    }

    /// Runs a restic call that takes an exclusive lock. It must run after a backup, because the
    /// backup reveals whether the repository allows lock files to be deleted.
    async fn delete(&self, call: &Call<'_>, wait_max: Duration) -> Result<()> {
        if self.is_append_only() {
            return Ok(());
        }
        self.check_deletion("remove old backups from", &self.run_locking(call, wait_max).await?.0)
    }

    /// Lists the snapshots with `tag`, oldest first. The tags of a damaged snapshot are unknown, so
    /// it causes an error if `needs_all` is set. Otherwise it must not prevent the intact snapshots
    /// from being restored.
    pub(crate) async fn snapshots(&self, tag: &str, needs_all: bool) -> Result<Vec<Snapshot>> {
        let call =
            Call::reading(&["snapshots", "--json", &format!("--tag={tag}")], LOOK_SILENCE_MAX);
        let (ended, output) = self.run(&call).await?;
        self.check("read", &ended)?;
        if ended.error_output.contains("Ignoring") || ended.error_output.contains("could not load")
        {
            let error_output = gist(&ended.error_output);
            tracing::warn!(
                repository = self.location,
                quote = error_output,
                "a repository has a damaged snapshot"
            );
            if needs_all {
                let why = format!(
                    "a snapshot is damaged: see `restic check`, and restore a good one with `--snapshot`: {error_output}"
                );
                return Err(self.failure("read", &why));
            }
        }
        Snapshot::list(&output).map_err(|err| {
            self.failure("read", &format!("its list of snapshots is malformed: {err}"))
        })
    }

    /// Fills the empty `dir` with a volume's snapshot, and compares what was written with the
    /// snapshot's hashes.
    pub(crate) async fn restore(&self, snapshot: &Snapshot, dir: &Path) -> Result<()> {
        let mut call = Call::reading(
            &["restore", &snapshot.id, "--target=/restored", "--verify"],
            WORK_SILENCE_MAX,
        );
        let (_, help) = self.run(&Call::reading(&["restore", "--help"], LOOK_SILENCE_MAX)).await?;
        // restic can restore sparse files only since 0.15, so `--sparse` is passed only if its help
        // lists it.
        if String::from_utf8_lossy(&help).contains("--sparse") {
            call.args.push("--sparse".to_owned());
        }
        call.bind = Some(Bind::new(dir, RESTORED_VOLUME).writable(true).without_symlinks());
        self.check("restore from", &self.run(&call).await?.0)
    }

    /// Streams a file from a snapshot to `consume`, which may read all of it or only its start.
    pub(crate) async fn read<T, F: Future<Output = Result<T>>>(
        &self,
        snapshot: &Snapshot,
        name: &str,
        consume: impl FnOnce(ChildStdout) -> F,
    ) -> Result<T> {
        let call = Call::reading(&["dump", &snapshot.id, &format!("/{name}")], WORK_SILENCE_MAX);
        let (mut process, _, stdout) =
            self.jail_for(&call).start().await.map_err(|err| self.unstarted(&err))?;
        let (ended, consumed) =
            tokio::join!(process.finish(call.silence_max, false), consume(stdout));
        // If `consume` fails and closes the pipe, restic dies of SIGPIPE and prints nothing. So
        // anything that it has printed is the real cause.
        if consumed.is_err() && !ended.error_output.trim().is_empty() {
            self.check("restore from", &ended)?;
        }
        consumed
    }

    /// Runs a call that takes a lock. Removes stale locks, and waits for live locks to be released.
    async fn run_locking(&self, call: &Call<'_>, wait_max: Duration) -> Result<(Ended, Vec<u8>)> {
        let began = Instant::now();
        let mut backoff = Backoff::new(LOCK_PAUSE_FIRST, LOCK_PAUSE_MAX);
        loop {
            let (ended, output) = self.run(call).await?;
            if Trouble::of(&ended) != Trouble::Locked || began.elapsed() >= wait_max {
                return Ok((ended, output));
            }
            self.check_deletion("unlock", &self.run(&Call::deleting(&["unlock"])).await?.0)?;
            // The jitter prevents two nodes that have locked each other out from retrying at the
            // same time.
            sleep(backoff.next_pause()).await;
        }
    }

    async fn run(&self, call: &Call<'_>) -> Result<(Ended, Vec<u8>)> {
        // The repository's directory is checked before restic starts. After a failed start it would
        // be too late, because the backup of another volume may have made the directory by then.
        if self.lacks_directory().await {
            return Ok((Ended { code: Some(10), error_output: String::new() }, Vec::new()));
        }
        let mut input = call.feed.map(|feed| feed()).transpose()?;
        // `stdin` is declared before `process`, so that it is closed only after restic was killed.
        // restic would otherwise take the closed pipe for the end of the file.
        let mut stdin;
        let started = self.jail_for(call).start().await;
        let (mut process, pipe, stdout) = started.map_err(|err| self.unstarted(&err))?;
        stdin = Some(pipe);
        let feed = async {
            while let (Some(input), Some(pipe)) = (&mut input, &mut stdin)
                && let Some(chunk) = input.next().await
            {
                let chunk = chunk.map_err(|err| self.failure("back up to", &err.to_string()))?;
                // A write fails only if restic has ended, and its own error then says why.
                if pipe.write_all(&chunk).await.is_err() {
                    break;
                }
            }
            stdin = None;
            Ok(())
        };
        let collect = async {
            let mut output = Vec::new();
            match stdout.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await {
                Ok(count) if (count as u64) < OUTPUT_BYTES_MAX => Ok(output),
                Ok(_) => Err(self.failure("read", "restic's output is too large")),
                Err(err) => Err(self.failure("read", &err.to_string())),
            }
        };
        let finish =
            async { Result::Ok(process.finish(call.silence_max, call.ends_at_refusal).await) };
        let (ended, output, ()) = tokio::try_join!(finish, collect, feed)?;
        self.is_append_only.fetch_or(rules_out_removals(&ended.error_output), Ordering::Relaxed);
        Ok((ended, output))
    }

    async fn lacks_directory(&self) -> bool {
        let Some(directory) = &self.directory else { return false };
        tokio::fs::try_exists(directory).await.is_ok_and(|exists| !exists)
    }

    fn jail_for(&self, call: &Call<'_>) -> Jail {
        let mut jail = self.jail.clone();
        let directory = self
            .directory
            .clone()
            .map(|from| Bind::new(from, DIRECTORY).writable(call.writes).without_symlinks());
        jail.binds.extend(directory.into_iter().chain(call.bind.clone()));
        // Only long-running commands get a low priority. Listings and restores don't, because a
        // user is waiting for them. Short calls that hold a lock don't either, because other nodes
        // are waiting for the lock.
        let command = call.args.iter().find(|arg| !arg.starts_with('-'));
        jail.gives_way |=
            command.is_some_and(|command| ["backup", "prune", "check"].contains(&command.as_str()));
        jail.args.extend(call.args.iter().cloned());
        jail
    }

    fn check(&self, action: &str, ended: &Ended) -> Result<()> {
        let why = match Trouble::of(ended) {
            _ if ended.code == Some(0) => return Ok(()),
            Trouble::Missing => "there is no repository at this location".to_owned(),
            Trouble::WrongPassword => {
                format!("wrong password: check {PASSWORD} in the credentials")
            }
            Trouble::Locked => "it is locked by another restic process".to_owned(),
            Trouble::Other => gist(&ended.error_output),
        };
        Err(self.failure(action, &why))
    }

    fn check_deletion(&self, action: &str, ended: &Ended) -> Result<()> {
        Refusal::find(&ended.error_output).map_or_else(|| self.check(action, ended), |_| Ok(()))
    }

    fn unstarted(&self, err: &io::Error) -> VolumeError {
        self.failure("start restic for", &err.to_string())
    }

    fn failure(&self, action: &str, why: &str) -> VolumeError {
        VolumeError::Failed(format!("failed to {action} repository `{}`: {why}", self.location))
    }
}

/// Returns which of the external programs for backups are currently installed on this machine.
pub fn installed_programs() -> Programs {
    let is_installed = |inside| program(inside, "").is_ok();
    Programs { has_restic: is_installed(PROGRAM), has_ssh: is_installed("/ssh") }
}

/// Adds the user name and password to a REST server's URL, because old versions of restic read them
/// only from there. Those versions hide the password in their messages.
fn with_login(location: &str, user: &str, password: &str) -> String {
    let [user, password] = [user, password]
        .map(|text| Vec::from_iter(text.bytes().map(|byte| format!("%{byte:02X}"))).concat());
    location.replacen("://", &format!("://{user}:{password}@"), 1)
}

/// Finds the host's executable for the program that appears at the path `inside` in a jail.
fn program(inside: &'static str, package: &str) -> Result<Bind> {
    let name = inside.trim_start_matches('/');
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).filter(|dir| dir.is_absolute());
    let from = dirs.map(|dir| dir.join(name)).find(|path| path.is_file()).ok_or_else(|| {
        VolumeError::Failed(format!(
            "the program `{name}` is not installed on node `{}`: run `apt install {package}` there",
            nix::unistd::gethostname().unwrap_or_default().to_string_lossy()
        ))
    })?;
    Ok(Bind::new(from, inside))
}

/// Creates the directory, and locks it so that no other caller can create a repository in it.
async fn lock_directory(directory: PathBuf) -> Result<File> {
    blocking(move || {
        // Parent directories are not created, because a missing one may be a disk that is not
        // mounted.
        match fs::DirBuilder::new().mode(0o700).create(&directory) {
            Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
            made => made.map_err(VolumeError::disk("create the repository", &directory))?,
        }
        let path = directory.join(".init-lock");
        // The lock file is opened without following links or blocking. Others may write to the
        // directory, so the name could be a link to any file of this node, or a pipe.
        let mut options = File::options();
        options.create(true).append(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let file = options.open(&path).map_err(VolumeError::disk("create", &path))?;
        file.lock().map_err(VolumeError::disk("lock", &path))?;
        Ok(file)
    })
    .await
}

/// Fails if the directory contains the remains of a repository. Old versions of restic would add a
/// new key to it, which makes the remaining data permanently unreadable.
fn require_unused(directory: &Path) -> Result<()> {
    let is_used =
        |part: &&str| fs::read_dir(directory.join(part)).is_ok_and(|mut it| it.next().is_some());
    if ["keys", "snapshots", "index"].iter().any(is_used) {
        Err(VolumeError::Failed(format!(
            "repository `{}` is damaged: it has lost its file `config`: restore that file, or use \
             another directory",
            directory.display()
        )))
    } else {
        Ok(())
    }
}
