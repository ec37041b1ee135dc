//! Fetches remote sources: downloads URLs, and clones repositories with the host's `git`.
//!
//! Dropping a future returned by this module cancels its download or kills its processes.

use crate::address::{GitAddress, http_url};
use crate::agent;
use crate::client::{Client, Secrets};
use crate::error::{BuildError, Result, blocking, failed, invalid};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::TryStreamExt as _;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use shoal_engine::EngineHandle;
use shoal_engine::sandbox::{Resource, Sandbox};
use shoal_http::{Download, Reach, mask_credentials};
use shoal_image::{Algorithm, Digest, Hasher};
use shoal_spawn::AbortOnDropHandle;
use shoal_tree::LAYER_FILE_BYTES_MAX;
use shoal_tree::{Node, Root, check_compressed, is_archive, path_of, remove_tree};
use std::io::{self, BufReader};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::mpsc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};
use url::{Position, Url};

/// The memory limit for each `git` process. It is needed because a repository of a few kilobytes
/// can expand to billions of files.
const GIT_MEMORY_BYTES_MAX: u64 = 2 << 30;
/// The maximum number of bytes of `git` output that are kept. The limit is needed because a server
/// can make `git` print endlessly.
const GIT_OUTPUT_BYTES_MAX: u64 = 64 << 10;
const SSH_SETTING: &str = "core.sshCommand";
/// Runs ssh without this machine's settings and keys. As in BuildKit, any host key is accepted
/// unless `/etc/ssh/ssh_known_hosts` has another for that server.
const BARE_SSH: &str = "ssh -F /dev/null -o IdentityFile=none -o BatchMode=yes -o PreferredAuthentications=publickey \
    -o UserKnownHostsFile=/dev/null -o StrictHostKeyChecking=accept-new -o LogLevel=ERROR \
    -o ConnectTimeout=30 -o ServerAliveInterval=40";

/// Writes the body of a URL to a new file, and returns its digest. The file's modification time is
/// the value of `Last-Modified`, or else the Unix epoch. The secrets for HTTP authentication have
/// the same names as in BuildKit.
pub(crate) async fn download(
    engine: &EngineHandle,
    (secrets, reach): (Secrets<'_>, Reach),
    url: &str,
    to: &Path,
    algorithm: Algorithm,
) -> Result<Digest> {
    let parsed = http_url(url)?;
    let host = parsed.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let proxies = engine.options().registries.borrow().proxies.clone();
    let mut authorization = secrets.line(&format!("HTTP_AUTH_HEADER_{host}")).await?;
    if authorization.is_none() {
        let token = secrets.line(&format!("HTTP_AUTH_TOKEN_{host}")).await?;
        authorization = token.map(|token| format!("Bearer {token}"));
    }
    let work = async {
        let Download { mut body, modified } =
            shoal_http::download(&parsed, authorization, &proxies, reach)
                .await
                .map_err(io::Error::other)?;
        let mut file = tokio::fs::File::create_new(to).await?;
        let mut hasher = Hasher::new(algorithm);
        let mut bytes = 0;
        let pace = shoal_tree::disk::Pace::default();
        while let Some(chunk) = body.try_next().await? {
            bytes += chunk.len() as u64;
            if bytes > LAYER_FILE_BYTES_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            hasher.update(&chunk);
            pace.admit(&file, chunk.len() as u64)?;
            file.write_all(&chunk).await?;
        }
        file.flush().await?;
        file.into_std().await.set_modified(modified.unwrap_or(std::time::UNIX_EPOCH))?;
        Ok::<_, io::Error>(hasher.finish())
    };
    work.await.map_err(failed(&format!("download `{}`", mask_credentials(url))))
}

/// The checked-out files of a git commit.
pub(crate) struct Checkout {
    /// The directory that the git address selects.
    pub(crate) root: Root,
    pub(crate) commit: String,
}

/// Whether the client or the Dockerfile specified a repository.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum NamedBy {
    /// The client specified the repository. As in Docker, git uses the keys and settings of the
    /// daemon's user.
    Client,
    /// A Dockerfile may come from an untrusted source, so git gets none of the keys and settings of
    /// the daemon's user.
    Dockerfile,
}

/// How a repository is checked out.
pub(crate) struct Cloning<'a> {
    pub(crate) named_by: NamedBy,
    /// The servers that the build may talk to.
    pub(crate) reach: Reach,
    pub(crate) keeps_git_dir: bool,
    pub(crate) secrets: Secrets<'a>,
    /// The client whose SSH agent with the id `default` is used to authenticate to the git server.
    pub(crate) client: Option<Arc<dyn Client>>,
}

impl Cloning<'_> {
    /// Checks out `URL[#REF[:DIR]]` or `URL?ref=…&subdir=…` below `scratch`.
    pub(crate) async fn run(self, address: &str, scratch: &Path) -> Result<Checkout> {
        // A build that is confined to a stack may not clone, because git runs as root, and follows
        // redirects and submodules to any server.
        if self.reach != Reach::Anywhere {
            return Err(BuildError::Forbidden(format!(
                "a build for a stack is not allowed to clone `{}`: check the repository out \
                 before the build, or in a RUN instruction",
                mask_credentials(address)
            )));
        }
        let address = GitAddress::parse(address)?;
        let url = address.url.as_str();
        let revision = &address.revision;
        let named_by = self.named_by;
        let mut login = self.login(address.http.as_ref()).await?;
        let _agent = self.lend_agent(url, scratch, &mut login).await?;
        git(scratch, named_by, &[], &["init", "-q", "--template=", "git"]).await?;
        let dir = scratch.join("git");
        let run = async |args: &[&str]| git(&dir, named_by, &login, args).await;
        run(&["remote", "add", "--", "origin", url]).await?;
        // A plain web server does not support shallow fetches, so a full fetch is the fallback.
        if run(&["fetch", "-q", "--depth=1", "origin", revision]).await.is_err() {
            run(&["fetch", "-q", "origin", revision]).await?;
        }
        run(&["checkout", "-q", "FETCH_HEAD"]).await?;
        let commit = run(&["rev-parse", "HEAD"]).await?;
        if !commit.starts_with(address.checksum) {
            let url = mask_credentials(url);
            return Err(invalid(format!(
                "`{url}` is at commit {commit}, which does not match the given checksum"
            )));
        }
        if address.has_submodules {
            run(&["submodule", "-q", "update", "--init", "--recursive"]).await?;
        }
        let keeps_git_dir = address.keeps_git_dir.unwrap_or(self.keeps_git_dir);
        if keeps_git_dir {
            if mask_credentials(url) != url && dir.join(".gitmodules").exists() {
                return Err(invalid(
                    "the submodules would store the URL's password in the image: omit \
                     --keep-git-dir, or use the secret GIT_AUTH_TOKEN",
                ));
            }
            // A fetched tag gets a local ref, so that `git describe` finds it.
            let fetched = tokio::fs::read_to_string(dir.join(".git/FETCH_HEAD")).await;
            if fetched.map_err(failed("read what `git` has fetched"))?.contains("\t\ttag '") {
                let name = format!("refs/tags/{}", revision.trim_start_matches("refs/tags/"));
                run(&["update-ref", &name, "FETCH_HEAD"]).await?;
            }
            // Neither a password nor the timestamps of this checkout may end up in an image.
            run(&["remote", "set-url", "--", "origin", &mask_credentials(url)]).await?;
            run(&["read-tree", "HEAD"]).await?;
        }
        let directory = PathBuf::from(address.directory);
        blocking(&format!("open `{}` in the repository", directory.display()), move || {
            Ok(Checkout { root: open_directory(&dir, &directory, keeps_git_dir)?, commit })
        })
        .await
    }

    /// Adds the setting that makes ssh use the client's agent. The agent is forwarded until the
    /// returned value is dropped.
    async fn lend_agent(
        &self,
        url: &str,
        scratch: &Path,
        settings: &mut Vec<(String, String)>,
    ) -> Result<Option<(std::fs::File, AbortOnDropHandle<()>)>> {
        if !url.starts_with("git@") && !url.starts_with("ssh://") {
            return Ok(None);
        }
        let client = match &self.client {
            Some(client) if client.has_agent("default").await => Arc::clone(client),
            _ if self.named_by == NamedBy::Client => return Ok(None),
            _ => {
                return Err(invalid(
                    "ADD over ssh needs your SSH agent: build with `--ssh default`",
                ));
            }
        };
        let forwarding = failed("forward an agent");
        let listener =
            agent::listen(scratch, "agent", client, "default".to_owned()).map_err(&forwarding)?;
        // The directory's path may be too long for a socket's address, so ssh reaches the socket
        // through this descriptor in `/proc`.
        let dir = std::fs::File::open(scratch).map_err(&forwarding)?;
        let process = std::fs::canonicalize("/proc/self").map_err(forwarding)?;
        let ssh = if self.named_by == NamedBy::Client { "ssh" } else { BARE_SSH };
        let socket = format!("{}/fd/{}/agent", process.display(), dir.as_raw_fd());
        settings.push((SSH_SETTING.to_owned(), format!("{ssh} -o IdentityAgent={socket}")));
        Ok(Some((dir, listener)))
    }

    /// Returns the git settings that apply BuildKit's secrets `GIT_AUTH_HEADER` and
    /// `GIT_AUTH_TOKEN`. The secret names may have a `.HOST` suffix.
    async fn login(&self, url: Option<&Url>) -> Result<Vec<(String, String)>> {
        let Some(url) = url else { return Ok(Vec::new()) };
        let scheme = url.scheme();
        let server = &url[Position::BeforeHost..Position::AfterPort];
        for suffix in [&format!(".{server}"), ""] {
            let mut value = self.secrets.line(&format!("GIT_AUTH_HEADER{suffix}")).await?;
            if value.is_none() {
                let token = self.secrets.line(&format!("GIT_AUTH_TOKEN{suffix}")).await?;
                let encode = |token| STANDARD.encode(format!("x-access-token:{token}"));
                value = token.map(|token| format!("basic {}", encode(token)));
            }
            if let Some(value) = value {
                return Ok(vec![
                    (
                        format!("http.{scheme}://{server}/.extraHeader"),
                        format!("Authorization: {value}"),
                    ),
                    // Redirects are turned off, because git would send the `Authorization` header
                    // to their target too.
                    (format!("http.{scheme}://{server}/.followRedirects"), "false".to_owned()),
                ]);
            }
        }
        Ok(Vec::new())
    }
}

/// Removes git's metadata from a checkout. With `keeps_git_dir`, removes only the files that differ
/// between checkouts. This function blocks.
fn open_directory(dir: &Path, directory: &Path, keeps_git_dir: bool) -> io::Result<Root> {
    let root = Root::open(dir)?;
    if keeps_git_dir {
        ["logs", "FETCH_HEAD"]
            .iter()
            .try_for_each(|name| remove_tree(&dir.join(".git").join(name)))?;
    }
    root.top()?.walk(&mut |path, _| {
        if !keeps_git_dir && path_of(path).ends_with(".git") {
            root.remove(path_of(path)).map(|()| false)
        } else {
            Ok(true)
        }
    })?;
    Ok(Root::from_fd(root.node(&directory.join("."))?.fd))
}

/// Runs `git` with `args` in `dir`. `settings` are passed in its environment, which only root can
/// read.
async fn git(
    dir: &Path,
    named_by: NamedBy,
    settings: &[(String, String)],
    args: &[&str],
) -> Result<String> {
    let mut command = Command::new("git");
    command.env("GIT_CONFIG_COUNT", settings.len().to_string());
    for (number, (key, value)) in settings.iter().enumerate() {
        command.env(format!("GIT_CONFIG_KEY_{number}"), key);
        command.env(format!("GIT_CONFIG_VALUE_{number}"), value);
    }
    let group = Group::start().map_err(failed("run `/bin/sh` for `git`"))?;
    command.args(args).current_dir(dir).process_group(group.id.as_raw());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Other protocols are disabled, because they can read host files or run programs.
    command.env("GIT_ALLOW_PROTOCOL", "http:https:git:ssh").env("GIT_TERMINAL_PROMPT", "0");
    // Without these variables, git makes a DNS query for this machine's name.
    command.env("GIT_COMMITTER_NAME", "shoal").env("GIT_COMMITTER_EMAIL", "shoal@localhost");
    command.env("GIT_HTTP_LOW_SPEED_LIMIT", "1").env("GIT_HTTP_LOW_SPEED_TIME", "120");
    if named_by != NamedBy::Client {
        if !settings.iter().any(|(key, _)| key == SSH_SETTING) {
            command.env("GIT_ALLOW_PROTOCOL", "http:https:git");
        }
        command.env("GIT_CONFIG_NOSYSTEM", "1").env_remove("GIT_SSH_COMMAND");
        command
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .env("HOME", "/dev/null")
            .env_remove("GIT_ASKPASS");
    }
    let (mut child, _parent) = start_confined(command)
        .await
        .map_err(failed("run `git`: install it on the daemon's machine"))?;
    let (output, errors) =
        tokio::join!(start_of(child.stdout.take()), start_of(child.stderr.take()));
    let status = child.wait().await.map_err(failed("wait for `git`"))?;
    if status.success() {
        output
    } else {
        Err(invalid(format!("`git {}` failed: {:.2000}", args[0], errors?)))
    }
}

/// Starts a program in the [`sandbox`] from a dedicated thread, which lives until the returned
/// sender is dropped. A tokio thread can't be used, because it may end early, and the kernel kills
/// the program when the thread that started it ends.
async fn start_confined(mut command: Command) -> io::Result<(Child, mpsc::Sender<!>)> {
    sandbox().confine(command.as_std_mut());
    let (started, starting) = tokio::sync::oneshot::channel();
    let (parent, dropped) = mpsc::channel();
    let runtime = tokio::runtime::Handle::current();
    std::thread::Builder::new().name("shoal-git".to_owned()).spawn(move || {
        let _context = runtime.enter();
        drop(started.send(command.spawn()));
        let Err(mpsc::RecvError) = dropped.recv();
    })?;
    Ok((starting.await.map_err(io::Error::other)??, parent))
}

/// Returns a sandbox that limits git's resources. It also kills git when the daemon exits, even if
/// git joined its [`Group`] too late.
fn sandbox() -> Sandbox {
    Sandbox::new()
        .chore()
        .limit(Resource::RLIMIT_DATA, GIT_MEMORY_BYTES_MAX)
        .limit(Resource::RLIMIT_FSIZE, LAYER_FILE_BYTES_MAX)
        .limit(Resource::RLIMIT_CORE, 0)
        .ends_with_parent()
}

/// Reads a pipe to its end, and returns the first bytes.
async fn start_of(pipe: Option<impl tokio::io::AsyncRead + Unpin>) -> Result<String> {
    let mut start = Vec::new();
    if let Some(mut pipe) = pipe {
        let reading = failed("read the output of `git`");
        (&mut pipe).take(GIT_OUTPUT_BYTES_MAX).read_to_end(&mut start).await.map_err(&reading)?;
        tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await.map_err(reading)?;
    }
    Ok(String::from_utf8_lossy(&start).trim().to_owned())
}

/// A process group that is killed when this value is dropped, or when the daemon dies. It is needed
/// because git's helper processes do not exit together with git.
struct Group {
    id: Pid,
    /// The process group leader: a shell that kills the group when a pipe closes, which only the
    /// daemon keeps open. Until the shell is reaped, the group id can't be reused.
    _leader: Child,
}

impl Group {
    fn start() -> io::Result<Self> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "read -r line; kill -KILL 0"]).env_clear().process_group(0);
        let leader =
            shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let id = leader.id().ok_or_else(|| io::Error::other("it has ended"))?;
        Ok(Self { id: Pid::from_raw(id.cast_signed()), _leader: leader })
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Err(err) = killpg(self.id, Signal::SIGKILL) {
            tracing::debug!(%err, "git had already exited");
        }
    }
}

/// Returns whether a file is a tar archive in any compression format that Docker supports. This
/// function blocks.
///
/// # Errors
/// Fails if the file is compressed, and too damaged to determine whether it is an archive.
pub(crate) fn holds_archive(file: &Node) -> io::Result<bool> {
    if !file.is_file() {
        return Ok(false);
    }
    if is_archive(&mut BufReader::new(file.open()?))? {
        return Ok(true);
    }
    check_compressed(&mut BufReader::new(file.open()?)).map(|()| false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_confined_program_outlives_the_thread_that_asked_for_it() {
        let mut command = Command::new("cat");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let runtime = tokio::runtime::Handle::current();
        let asking = std::thread::spawn(move || runtime.block_on(start_confined(command)));
        let (mut child, parent) = asking.join().unwrap().unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_u8(7).await.unwrap();
        assert_eq!(child.stdout.as_mut().unwrap().read_u8().await.unwrap(), 7);
        drop(parent);
        assert_eq!(child.wait().await.unwrap().code(), None);
    }
}
