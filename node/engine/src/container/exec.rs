//! Additional processes in a container.

use super::actor::ContainerActor;
use super::env::Env;
use super::exec_table::{ExecPhase, Process};
use super::record::{ContainerDir, ContainerRecord};
use super::{kill_notice, kills};
use crate::actors::message;
use crate::config::TerminalSize;
use crate::container::exec_output::{self, ExecPipe, Exited};
use crate::container::kept_exec::{EXIT_KILLED, ExecDir, KeptExec};
use crate::container::stdio::{AttachStreams, ExecOutput, Input, Output};
use crate::error::{EngineError, Result, chain};
use crate::event::By;
use crate::info::{ContainerStatus, ExecId, ExecInfo};
use crate::requests::ExecConfig;
use actix::{
    ActorFutureExt as _, Addr, AsyncContext as _, Handler, ResponseActFuture, ResponseFuture,
    WrapFuture as _,
};
use shoal_model::Timestamp;
use shoal_runtime::{ExecHandle, ExecSpec, ExecStdio, ShimError};
use std::sync::Arc;
use tokio::sync::{Mutex, oneshot};

/// Formats the command line as in Docker's events: a space follows the program even if it has no
/// arguments.
fn command_line(config: &ExecConfig) -> String {
    config.cmd.join(" ") + if config.cmd.len() == 1 { " " } else { "" }
}

/// Prepares an exec.
pub(crate) struct CreateExec(pub(crate) ExecConfig);
message!(CreateExec => Result<ExecId>);

impl Handler<By<CreateExec>> for ContainerActor {
    type Result = ResponseActFuture<Self, Result<ExecId>>;

    fn handle(
        &mut self,
        By(message, author): By<CreateExec>,
        _: &mut Self::Context,
    ) -> Self::Result {
        let config = message.0;
        let shim = self.shim_for_exec();
        let env = Arc::clone(&self.env);
        let record = Arc::clone(&self.record);
        let dir = self.dir.clone();
        let checked = async move {
            if config.cmd.is_empty() {
                return Err(EngineError::invalid("Cmd", "No exec command specified"));
            }
            shim?;
            if !config.user.is_empty() {
                env.identity(&record, &dir, &config.user).await?;
            }
            Ok(config)
        };
        Box::pin(checked.into_actor(self).map(|config, actor, ctx| {
            let config = config?;
            let event = actor.event("exec_create").running(command_line(&config));
            let id = actor.execs.insert(config)?;
            actor.publish();
            actor.emit(event.with("execID", &id).by(author), ctx);
            Ok(id)
        }))
    }
}

/// Starts an exec.
pub(crate) struct StartExec {
    pub(crate) id: ExecId,
    pub(crate) detach: bool,
}
message!(StartExec => Result<AttachStreams>);

impl Handler<By<StartExec>> for ContainerActor {
    type Result = ResponseFuture<Result<AttachStreams>>;

    fn handle(
        &mut self,
        By(message, author): By<StartExec>,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        let StartExec { id, detach } = message;
        let shim = self.shim_for_exec();
        let (config, shim) = match (self.execs.get(&id), shim) {
            (_, Err(err)) | (Err(err), _) => return Box::pin(std::future::ready(Err(err))),
            (Ok(exec), Ok(shim)) => match exec.phase {
                ExecPhase::Created => {
                    exec.phase = ExecPhase::Starting;
                    (Arc::clone(&exec.config), shim)
                }
                ExecPhase::Starting
                | ExecPhase::Running { .. }
                | ExecPhase::Kept { .. }
                | ExecPhase::Ended { .. } => {
                    let err = EngineError::conflict(format!("exec command {id} has already run"));
                    return Box::pin(std::future::ready(Err(err)));
                }
            },
        };
        self.emit(
            self.event("exec_start").running(command_line(&config)).with("execID", &id).by(author),
            ctx,
        );
        self.publish();
        let env = Arc::clone(&self.env);
        let record = Arc::clone(&self.record);
        let dir = self.dir.clone();
        let record = ContainerRecord {
            config: self.stored.lease.with_link_environment(&record.config),
            ..(*record).clone()
        };
        let address = ctx.address();
        let is_adopted = self.state.run().is_some_and(|run| run.adopted);
        let work = shoal_spawn::spawn_on(&self.env.runtime, async move {
            let started = begin(&env, &record, &dir, &config, shim, detach).await;
            if is_adopted {
                super::ranking::score_adopted(&record, &dir).await;
            }
            match started {
                Ok(handle) => Ok(follow(&env, address, id, &config, handle, detach).await?),
                Err(err) => {
                    let (code, errno, reason) = match err {
                        EngineError::Start { exit_code, errno, reason } => {
                            (exit_code, errno, reason)
                        }
                        other => (126, None, chain(&other)),
                    };
                    address.send(ExecEnded { id, code }).await?;
                    Err(EngineError::Start { exit_code: code, errno, reason })
                }
            }
        });
        Box::pin(async move { work.await.map_err(|_| EngineError::WorkLost { what: "exec" })? })
    }
}

async fn begin(
    env: &Env,
    record: &ContainerRecord,
    dir: &ContainerDir,
    config: &ExecConfig,
    shim: shoal_runtime::ShimHandle,
    detach: bool,
) -> Result<ExecHandle> {
    let identity = env.identity(record, dir, &config.user).await?;
    let container = env.policy().complete(&Arc::new(record.config_with_hostname()));
    let mut process = crate::oci::exec_process(&container, config, &identity)?;
    crate::config::apparmor::follow_container(&mut process, shim.pid());
    if let Some(size) = config.console_size {
        let console =
            oci_spec::runtime::BoxBuilder::default().height(size.height).width(size.width);
        process.set_console_size(console.build().ok());
    }
    let spec = ExecSpec {
        process,
        stdin: config.attach_stdin && !detach,
        stdout: config.attach_stdout && !detach,
        stderr: config.attach_stderr && !detach,
    };
    shim.exec(spec).await.map_err(|err| match err {
        ShimError::Setup(failure) => EngineError::Start {
            exit_code: failure.exit_code(),
            errno: failure.errno,
            reason: failure.to_string(),
        },
        other => EngineError::conflict(format!("exec failed: {}", chain(&other))),
    })
}

/// Notifies the actor that the process runs, awaits its exit in the background, and returns the
/// streams.
async fn follow(
    env: &Env,
    address: Addr<ContainerActor>,
    id: ExecId,
    config: &ExecConfig,
    mut handle: ExecHandle,
    detach: bool,
) -> Result<AttachStreams> {
    let since = crate::clock::now();
    let stdio = handle.stdio.take();
    let terminal = match &stdio {
        Some(ExecStdio::Terminal(master)) => Some(master.try_clone().map_err(pty_error)?),
        Some(ExecStdio::Pipes { .. }) | None => None,
    };
    let pid = handle.pid();
    let handle = Arc::new(Mutex::new(Some(handle)));
    let (release, released) = oneshot::channel();
    let process = Process { handle: Arc::clone(&handle), release, terminal, detached: detach };
    address.send(ExecStarted { id: id.clone(), pid, process }).await?;
    let (recorded, exited) = Exited::new();
    let mut streams = streams(id.clone(), stdio, config, detach, exited);
    let (notice, reported) = oneshot::channel();
    if let Ok(streams) = &mut streams {
        streams.output.reported = (config.attach_stderr && !detach).then_some(reported);
    }
    let tty = config.tty;
    shoal_spawn::spawn_on(&env.runtime, async move {
        let exit = async { handle.lock().await.as_mut()?.wait().await.ok() };
        let code = tokio::select! {
            biased;
            _ = released => return,
            exit = exit => exit.map_or(EXIT_KILLED, |exit| exit.code),
        };
        if code == EXIT_KILLED
            && let Ok(Some(reason)) = address.send(WhyKilled { since }).await
        {
            drop(notice.send(kill_notice::line(&reason, tty)));
        }
        if address.send(ExecEnded { id, code }).await.is_err() {
            tracing::debug!("an exec outlived its container's actor");
        }
        drop(recorded);
    });
    streams
}

fn pty_error(err: std::io::Error) -> EngineError {
    EngineError::conflict(format!("the terminal can't be used: {err}"))
}

fn streams(
    id: ExecId,
    stdio: Option<ExecStdio>,
    config: &ExecConfig,
    detach: bool,
    exited: Exited,
) -> Result<AttachStreams> {
    let (stdin, stdout, stderr) = match stdio {
        None => (None, None, None),
        Some(ExecStdio::Terminal(master)) if detach => {
            exec_output::discard(master, exited.clone());
            (None, None, None)
        }
        Some(ExecStdio::Terminal(master)) => {
            let stdin = config.attach_stdin.then(|| master.try_clone());
            (stdin.transpose().map_err(pty_error)?, Some(master), None)
        }
        Some(ExecStdio::Pipes { stdin, stdout, stderr }) => (stdin, stdout, stderr),
    };
    let stdout = ExecPipe::new(stdout);
    let stderr = ExecPipe::new(stderr);
    let exec = (!detach).then_some(ExecOutput { id, stdout, stderr, exited });
    let output = Output { exec, ..Output::default() };
    Ok(AttachStreams { stdin: stdin.map(Input::of_exec), output, tty: config.tty })
}

impl ContainerActor {
    fn shim_for_exec(&self) -> Result<shoal_runtime::ShimHandle> {
        let id = self.record.id;
        Err(EngineError::conflict(match (self.state.status(), self.state.run()) {
            (ContainerStatus::Paused, _) => {
                format!(
                    "Container {} is paused, unpause the container before exec",
                    self.record.name
                )
            }
            (ContainerStatus::Restarting, _) => {
                format!("Container {id} is restarting, wait until the container is running")
            }
            (_, None) => format!("container {id} is not running"),
            (_, Some(run)) => return Ok(run.shim.clone()),
        }))
    }
}

/// Saves the execs to disk for the next engine, and returns the running ones so that they can be
/// handed over.
pub(crate) struct ReleaseExecs;
message!(ReleaseExecs => Vec<KeptExec>);

impl Handler<ReleaseExecs> for ContainerActor {
    type Result = ResponseFuture<Vec<KeptExec>>;

    fn handle(&mut self, _: ReleaseExecs, _: &mut Self::Context) -> Self::Result {
        let dir = ExecDir::of(self.dir.path());
        if let Err(err) = dir.save(&self.execs.table()) {
            tracing::error!(container_id = %self.record.id, err = chain(&err), "failed to record a container's execs");
        }
        let execs = std::mem::take(&mut self.execs.known);
        Box::pin(async move {
            let mut kept = Vec::new();
            for (id, exec) in execs {
                let ExecPhase::Running { process, .. } = exec.phase else { continue };
                let Process { handle, release, terminal, detached } = process;
                drop(release);
                let Some(handle) = handle.lock().await.take() else { continue };
                let listener = dir.listen(&id).ok();
                kept.push(KeptExec { id, dir: dir.clone(), handle, listener, terminal, detached });
            }
            kept
        })
    }
}

struct ExecStarted {
    id: ExecId,
    pid: u32,
    process: Process,
}
message!(ExecStarted => ());

impl Handler<ExecStarted> for ContainerActor {
    type Result = ();

    fn handle(&mut self, message: ExecStarted, _: &mut Self::Context) {
        let ExecStarted { id, pid, process } = message;
        if let Ok(exec) = self.execs.get(&id) {
            // Apply the latest terminal size, because a client may have resized the terminal while
            // the exec was starting.
            if let (Some(master), Some(size)) = (&process.terminal, exec.config.console_size)
                && let Err(err) = master.resize(size.width, size.height)
            {
                tracing::debug!(%err, exec_id = id, "failed to resize a terminal");
            }
            exec.phase = ExecPhase::Running { pid, process };
        }
        self.publish();
    }
}

struct ExecEnded {
    id: ExecId,
    code: i32,
}
message!(ExecEnded => ());

impl Handler<ExecEnded> for ContainerActor {
    type Result = ();

    fn handle(&mut self, message: ExecEnded, ctx: &mut Self::Context) {
        self.end_exec(&message.id, message.code, ctx);
    }
}

/// Records the reason why execs are about to be killed.
pub(crate) struct ExplainExecKill(pub(crate) &'static str);
message!(ExplainExecKill => Result<()>);

impl Handler<ExplainExecKill> for ContainerActor {
    type Result = Result<()>;

    fn handle(&mut self, message: ExplainExecKill, _: &mut Self::Context) -> Self::Result {
        self.execs.last_kill = Some((crate::clock::now(), message.0));
        Ok(())
    }
}

/// Queries why the node or its kernel has killed a process in a task, if that happened after an
/// exec began.
struct WhyKilled {
    since: Timestamp,
}
message!(WhyKilled => Option<String>);

impl Handler<WhyKilled> for ContainerActor {
    type Result = ResponseFuture<Option<String>>;

    fn handle(&mut self, WhyKilled { since }: WhyKilled, _: &mut Self::Context) -> Self::Result {
        if self.record.config.owner.task().is_none() {
            return Box::pin(std::future::ready(None));
        }
        let of_execs = self.execs.last_kill.filter(|(at, _)| *at >= since);
        let reason = of_execs.map_or(self.stored.error.as_str(), |(_, reason)| reason);
        if !reason.is_empty() {
            return Box::pin(std::future::ready(Some(reason.to_owned())));
        }
        let noted = self.stored.last_kill.map(|(kill, _)| kill).filter(|kill| kill.at >= since);
        let (dir, known) = (self.dir.clone(), self.stored.kill_counts());
        // The OOM kill counter is read directly, because the background watcher may take a few more
        // seconds to notice the kill.
        let read = move || kills::open_counter(&dir, known)?.read().shortage_since(known);
        Box::pin(async move {
            let fresh = shoal_spawn::spawn_blocking(read).await.ok().flatten();
            fresh.or(noted.map(|kill| kill.shortage)).map(kill_notice::for_memory)
        })
    }
}

/// Queries the state of an exec.
pub(crate) struct InspectExec(pub(crate) ExecId);
message!(InspectExec => Result<ExecInfo>);

impl Handler<InspectExec> for ContainerActor {
    type Result = Result<ExecInfo>;

    fn handle(&mut self, message: InspectExec, _: &mut Self::Context) -> Self::Result {
        let container_id = self.record.id;
        let exec = self.execs.get(&message.0)?;
        let (running, exit_code, pid) = match &exec.phase {
            ExecPhase::Created => (false, None, 0),
            ExecPhase::Starting => (true, None, 0),
            ExecPhase::Running { pid, .. } => (true, None, *pid),
            ExecPhase::Kept { pid } => {
                // The exit code is read from disk, because the client may have seen the output end
                // before this actor has learned of the exit.
                let code = ExecDir::of(self.dir.path()).code(&message.0);
                (code.is_none(), code, *pid)
            }
            ExecPhase::Ended { pid, code } => (false, Some(*code), *pid),
        };
        Ok(ExecInfo {
            id: message.0,
            container_id,
            running,
            exit_code,
            pid,
            config: Arc::clone(&exec.config),
        })
    }
}

/// Resizes an exec's terminal.
pub(crate) struct ResizeExec {
    pub(crate) id: ExecId,
    pub(crate) size: TerminalSize,
}
message!(ResizeExec => Result<()>);

impl Handler<ResizeExec> for ContainerActor {
    type Result = ResponseFuture<Result<()>>;

    fn handle(&mut self, message: ResizeExec, _: &mut Self::Context) -> Self::Result {
        let ResizeExec { id, size } = message;
        let exec = match self.shim_for_exec().and(self.execs.get(&id)) {
            Ok(exec) => exec,
            Err(err) => return Box::pin(std::future::ready(Err(err))),
        };
        let result = match &exec.phase {
            ExecPhase::Created | ExecPhase::Starting => {
                Arc::make_mut(&mut exec.config).console_size = Some(size);
                Ok(())
            }
            ExecPhase::Running { process: Process { terminal: Some(master), .. }, .. } => {
                master.resize(size.width, size.height).map_err(pty_error)
            }
            ExecPhase::Kept { .. } if exec.config.tty => {
                let dir = ExecDir::of(self.dir.path());
                return Box::pin(async move { dir.resize(&id, size).await.map_err(pty_error) });
            }
            // This is no error, because clients send sizes without knowing whether the exec has a
            // terminal, or still runs.
            ExecPhase::Running { .. } | ExecPhase::Kept { .. } | ExecPhase::Ended { .. } => Ok(()),
        };
        Box::pin(std::future::ready(result))
    }
}
