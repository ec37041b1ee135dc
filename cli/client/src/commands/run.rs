//! `run`, `create`, `start`, `attach`, `exec`: containers with our terminal connected to them.

use crate::args::container::{AttachArgs, CreateArgs, ExecArgs, RunArgs, StartArgs};
use crate::client::Client;
use crate::commands::create::create_container;
use crate::commands::{container, for_each, logs, print};
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::spec::container::Attach;
use crate::spec::parse;
use crate::terminal::{self, RawMode};
use futures_util::StreamExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use shoal_wire::docker::container::{ContainerInspect, IdResponse};
use shoal_wire::docker::exec::{ExecCreate, ExecInspect, ExecStart};
use shoal_wire::v1::ErrorCode;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::io::ReaderStream;

/// Exit code when the daemon could not run the container, as docker's.
const EXIT_DAEMON: u8 = 125;

/// How long to wait for a container to exit after its TTY output has ended. If it is still running
/// then, the user has detached.
const EXIT_AFTER_OUTPUT_MAX: Duration = Duration::from_millis(300);

/// The maximum number of output bytes per read. It equals the capacity of a pipe.
const READ_BYTES: usize = 64 << 10;

pub(crate) async fn create(client: &Client, args: CreateArgs) -> Result<()> {
    let attach = Attach::of(&args.container);
    let id = create_container(client, &args.container, attach).await?;
    print(&format!("{id}\n"))
}

pub(crate) async fn run(client: &Client, args: RunArgs) -> Result<()> {
    with_failure_code(run_container(client, &args).await)
}

/// Prints an error of Shoal itself, and sets an exit code that most programs don't use, so that
/// callers can tell the two apart.
pub(super) fn with_failure_code(outcome: Result<()>) -> Result<()> {
    match outcome {
        Err(error @ CliError::Exit(_)) => Err(error),
        Err(error) => {
            if let Some(text) = error.text() {
                eprintln!("shoal: {text}");
            }
            Err(CliError::Exit(start_failure_code(&error)))
        }
        Ok(()) => Ok(()),
    }
}

/// Returns the exit code for a container that failed to start: 127 if the command was not found,
/// 126 if it can't be executed, and 125 otherwise.
fn start_failure_code(error: &CliError) -> u8 {
    match error {
        CliError::Daemon { code: ErrorCode::CommandNotFound, .. } => 127,
        CliError::Daemon { code: ErrorCode::CommandNotExecutable, .. } => 126,
        _ => EXIT_DAEMON,
    }
}

async fn run_container(client: &Client, args: &RunArgs) -> Result<()> {
    let flags = &args.container;
    require_terminal(flags.tty && flags.interactive && !args.detach)?;
    if args.detach && !flags.attach.is_empty() {
        let text = "conflicting options: cannot specify both --attach and --detach";
        return Err(CliError::Usage(text.to_owned()));
    }
    if args.detach {
        let id = create_container(client, flags, Attach::default()).await?;
        start_one(client, &id, flags.rm).await?;
        return print(&format!("{id}\n"));
    }
    let session = Session {
        attach: Attach::of(flags),
        tty: flags.tty,
        detach_keys: args.detach_keys.clone(),
        sig_proxy: args.sig_proxy,
        remove: flags.rm,
        start: true,
    };
    let id = create_container(client, flags, session.attach).await?;
    if !session.attach.stdout && !session.attach.stderr {
        print(&format!("{id}\n"))?;
    }
    ended(attached(client, &id, &session).await?.unwrap_or(0))
}

pub(super) fn require_terminal(needed: bool) -> Result<()> {
    if needed && !std::io::stdin().is_terminal() {
        return Err(CliError::refused("the input device is not a TTY"));
    }
    Ok(())
}

fn detach_keys(given: Option<&str>) -> Option<String> {
    given.or(config::setting("detachKeys").as_str()).map(str::to_owned)
}

/// Makes the container's exit code this command's exit code.
pub(super) fn ended(code: i64) -> Result<()> {
    match code {
        0 => Ok(()),
        code => Err(CliError::Exit(u8::try_from(code).unwrap_or(u8::MAX))),
    }
}

pub(crate) async fn start(client: &Client, args: StartArgs) -> Result<()> {
    if !args.attach && !args.interactive {
        return for_each(&args.names, async |name| {
            start_one(client, name, false).await?;
            print(&format!("{name}\n"))
        })
        .await;
    }
    let [name] = args.names.as_slice() else {
        let text = "you cannot start and attach multiple containers at once";
        return Err(CliError::refused(text));
    };
    let info = container::details(client, name).await?;
    let session =
        Session { start: true, ..Session::of(&info, args.interactive, args.detach_keys)? };
    let id = &info.id;
    ended(attached(client, id, &session).await?.unwrap_or(0))
}

pub(crate) async fn attach(client: &Client, args: AttachArgs) -> Result<()> {
    let info = container::details(client, &args.container).await?;
    let refuse = |what| Err(CliError::Refused(format!("cannot attach to a {what}")));
    match info.state.status.as_str() {
        "running" => {}
        "paused" => return refuse("paused container, unpause it first"),
        "restarting" => return refuse("restarting container, wait until it is running"),
        _ => return refuse("stopped container, start it first"),
    }
    let session = Session {
        sig_proxy: args.sig_proxy,
        ..Session::of(&info, !args.no_stdin, args.detach_keys)?
    };
    let id = &info.id;
    ended(attached(client, id, &session).await?.ok_or(CliError::refused("read escape sequence"))?)
}

/// Starts a container that ends with its client, and returns its exit code.
pub(super) async fn start_attached(
    client: &Client,
    id: &str,
    stdin: bool,
    tty: bool,
) -> Result<i64> {
    let session = Session {
        attach: Attach { stdin, stdout: true, stderr: true },
        tty,
        detach_keys: None,
        sig_proxy: true,
        remove: false,
        start: true,
    };
    Ok(attached(client, id, &session).await?.unwrap_or(0))
}

/// The settings for attaching to a container.
struct Session {
    attach: Attach,
    tty: bool,
    detach_keys: Option<String>,
    sig_proxy: bool,
    /// Whether the container is removed when it exits.
    remove: bool,
    /// Whether this session starts the container, instead of attaching to a running one.
    start: bool,
}

impl Session {
    /// A session with a container that already exists.
    fn of(info: &ContainerInspect, stdin: bool, detach_keys: Option<String>) -> Result<Self> {
        let stdin = stdin && info.config.open_stdin;
        let tty = info.config.tty;
        require_terminal(stdin && tty)?;
        Ok(Self {
            attach: Attach { stdin, stdout: true, stderr: true },
            tty,
            detach_keys,
            sig_proxy: true,
            remove: info.host_config.auto_remove,
            start: false,
        })
    }
}

/// Starts a container. A `--rm` container that fails to start is removed.
async fn start_one(client: &Client, id: &str, remove: bool) -> Result<()> {
    let started = client.post(&["containers", id, "start"]).send().await;
    if started.is_err() && remove {
        let options = [("v", true), ("force", true)];
        // Ignore the result: the daemon also removes the container, so this request may find
        // nothing. The start error is the one to report.
        drop(client.delete(&["containers", id]).query(&options).send().await);
    }
    started
}

/// Attaches to a container and returns its exit code, or `None` if we detach before it exits.
async fn attached(client: &Client, id: &str, session: &Session) -> Result<Option<i64>> {
    let attach = session.attach;
    let Attach { stdin, stdout, stderr } = attach;
    let options = [("stream", true), ("stdin", stdin), ("stdout", stdout), ("stderr", stderr)];
    let keys = [("detachKeys", detach_keys(session.detach_keys.as_deref()))];
    // Attach before starting the container, so that its first line is not lost. Also begin the wait
    // before starting it, so that an immediate exit is not missed.
    let streams =
        client.post(&["containers", id, "attach"]).query(&options).query(&keys).upgrade().await?;
    let condition = match session {
        Session { remove: true, .. } => "removed",
        Session { start: true, .. } => "next-exit",
        _ => "not-running",
    };
    let waiting = shoal_spawn::spawn(container::exit_code(client, id, condition).await?);
    // Raw mode is used only for a TTY with standard input attached. Otherwise Ctrl-C stays a
    // signal, which is forwarded. Signals are caught before the start, because one may arrive as
    // soon as the program prints its first output.
    let typed_at = session.tty && attach.stdin;
    let caught = (session.sig_proxy && !typed_at).then(catch_signals).transpose()?;
    if session.start {
        start_one(client, id, session.remove).await?;
    } else if container::details(client, id).await.is_ok_and(|info| !info.state.running) {
        // The container exited before we attached, so the stream would wait for its next start.
        return exit_or_detach(client, id, waiting, false).await;
    }
    let raw = typed_at.then(RawMode::enter).transpose()?;
    let resizing = session
        .tty
        .then(|| shoal_spawn::spawn(resize_loop(client.clone(), "containers", id.to_owned())));
    let signals = caught
        .map(|caught| shoal_spawn::spawn(forward_signals(client.clone(), id.to_owned(), caught)));
    let copied = copy(streams, session.tty, attach.stdin).await;
    for task in [resizing, signals].into_iter().flatten() {
        task.abort();
    }
    copied?;
    if !attach.stdout && !attach.stderr {
        return Ok(None);
    }
    let detachable = raw.is_some();
    drop(raw);
    exit_or_detach(client, id, waiting, detachable).await
}

/// Returns the container's exit code after its output has ended, or `None` if the container is
/// still running because the user typed the detach keys.
async fn exit_or_detach(
    client: &Client,
    id: &str,
    mut waiting: shoal_spawn::JoinHandle<Result<i64>>,
    detachable: bool,
) -> Result<Option<i64>> {
    if detachable {
        // When the last process exits, the output closes shortly before the exit is reported.
        if let Ok(ended) = tokio::time::timeout(EXIT_AFTER_OUTPUT_MAX, &mut waiting).await {
            return ended.map_err(|err| CliError::Protocol(err.to_string()))?.map(Some);
        }
        let inspected = container::details(client, id).await;
        let running = inspected.is_ok_and(|info| info.state.running);
        if running {
            waiting.abort();
            return Ok(None);
        }
    }
    waiting.await.map_err(|err| CliError::Protocol(err.to_string()))?.map(Some)
}

/// Copies between our terminal and the container until the container's output ends.
async fn copy(streams: TokioIo<Upgraded>, tty: bool, interactive: bool) -> Result<()> {
    let (output, mut input) = tokio::io::split(streams);
    let feeding = interactive.then(|| {
        shoal_spawn::spawn(async move {
            let mut stdin = tokio::io::stdin();
            // Ignore a failed copy, because the container may exit before it has read all of its
            // input.
            if tokio::io::copy(&mut stdin, &mut input).await.is_ok() {
                drop(input.shutdown().await);
            }
        })
    });
    let output = ReaderStream::with_capacity(output, READ_BYTES).boxed();
    let result = logs::print_all(output, tty).await;
    if let Some(feeding) = feeding {
        feeding.abort();
    }
    result
}

/// Sends the terminal's size initially and whenever it changes. Failures are ignored, because the
/// container may have exited.
async fn resize_loop(client: Client, collection: &'static str, id: String) {
    let Ok(mut changed) = signal(SignalKind::window_change()) else {
        return;
    };
    loop {
        if let Some((height, width)) = terminal::size() {
            let size = [("h", height), ("w", width)];
            drop(client.post(&[collection, &id, "resize"]).query(&size).send().await);
        }
        if changed.recv().await.is_none() {
            return;
        }
    }
}

/// Signals that are forwarded to the container, with the daemon's names for them.
type Caught = [(Signal, &'static str); 6];

/// Starts catching these signals. They no longer terminate this process, and are queued for
/// forwarding.
fn catch_signals() -> Result<Caught> {
    let catch = |kind| signal(kind).map_err(CliError::io("catch signals".to_owned()));
    Ok([
        (catch(SignalKind::interrupt())?, "SIGINT"),
        (catch(SignalKind::terminate())?, "SIGTERM"),
        (catch(SignalKind::hangup())?, "SIGHUP"),
        (catch(SignalKind::quit())?, "SIGQUIT"),
        (catch(SignalKind::user_defined1())?, "SIGUSR1"),
        (catch(SignalKind::user_defined2())?, "SIGUSR2"),
    ])
}

/// Passes the caught signals on to the container, as docker's `--sig-proxy` does.
async fn forward_signals(client: Client, id: String, caught: Caught) {
    let loops = caught.into_iter().map(|(mut stream, name)| {
        let client = client.clone();
        let id = id.clone();
        async move {
            while stream.recv().await.is_some() {
                let options = [("signal", name)];
                drop(client.post(&["containers", &id, "kill"]).query(&options).send().await);
            }
        }
    });
    futures_util::future::join_all(loops).await;
}

pub(crate) async fn exec(client: &Client, args: ExecArgs) -> Result<()> {
    require_terminal(args.tty && args.interactive && !args.detach)?;
    let attach = !args.detach;
    let config = ExecCreate {
        console_size: terminal::size()
            .filter(|_| args.tty)
            .map(|(height, width)| vec![height, width]),
        attach_stdin: args.interactive && attach,
        attach_stdout: attach,
        attach_stderr: attach,
        tty: args.tty,
        env: parse::environment(&args.env, &args.env_file)?,
        detach_keys: detach_keys(args.detach_keys.as_deref()).unwrap_or_default(),
        cmd: Some(args.command.clone()),
        privileged: args.privileged,
        user: args.user.clone().unwrap_or_default(),
        working_dir: args.workdir.clone().unwrap_or_default(),
        ..ExecCreate::default()
    };
    let create = client.post(&["containers", &args.container, "exec"]).body(&config);
    let exec = create.json::<IdResponse>().await?.id;
    let start = client.post(&["exec", &exec, "start"]).body(&ExecStart {
        detach: args.detach,
        tty: args.tty,
        console_size: None,
    });
    if args.detach {
        return start.send().await;
    }
    let streams = start.upgrade().await?;
    let _raw = (args.tty && args.interactive).then(RawMode::enter).transpose()?;
    let resizing =
        args.tty.then(|| shoal_spawn::spawn(resize_loop(client.clone(), "exec", exec.clone())));
    let copied = copy(streams, args.tty, args.interactive).await;
    if let Some(resizing) = resizing {
        resizing.abort();
    }
    copied?;
    let info: ExecInspect = client.get(&["exec", &exec, "json"]).json().await?;
    ended(info.exit_code.unwrap_or(0).into())
}
