//! Deploys an edited Compose file in a process of its own, for a manager's dashboard.
//!
//! The sender controls how much time and memory the loader uses, so the daemon never runs the
//! loader itself. It starts `shoal stack-editor NAME`, which sets its own resource limits before it
//! reads anything. That process has two sockets. On its standard input it reads the edit, and
//! writes its outcome. Its standard output is a connection to the API, with the browser's login.

use super::answer::{self, Answer, Failure};
use crate::client::{Client, protocol};
use crate::commands::stack::deploy_edit;
use crate::connection::dial::Dialer;
use crate::connection::multiplex;
use crate::connection::stream::Stream;
use crate::error::CliError;
use crate::server::run_to_end;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use hyper::StatusCode;
use hyper::body::Bytes;
use shoal_spawn::semaphores::Semaphores;
use shoal_wire::v1::identity::WHOAMI;
use shoal_wire::v1::limit::Limit;
use shoal_wire::v1::stack::BASIS;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::Command;

/// The first argument of the process.
pub const EDITOR_MODE: &str = "stack-editor";

/// The time limit of one edit, including the waits for registries and for the lists of backups.
const TIME_MAX: Duration = Duration::from_secs(300);
const OUTCOME_BYTES_MAX: u64 = 16 << 20;

/// Limits each identity to one edit at a time.
static OF_IDENTITY: Semaphores<String> = Semaphores::new(1);
/// Limits concurrent editor processes to two for admins, and two for all other users.
static BY_IS_ADMIN: Semaphores<bool> = Semaphores::new(2);

/// The response's JSON, or the failure.
type EditOutcome = Result<String, Failure>;

/// Deploys an edited Compose file from the daemon, by running the editor process. `body` is read
/// only if the user may deploy the stack.
pub(super) async fn deploy(
    client: &Client,
    name: &str,
    body: BoxFuture<'static, Result<Bytes, Failure>>,
) -> Result<Answer, Failure> {
    client.v1(&BASIS, &[name]).send().await?;
    let user = client.v1(&WHOAMI, &[]).send().await?;
    let _own_turn = OF_IDENTITY.take(user.name).await;
    let body = body.await?;
    let _turn = BY_IS_ADMIN.take(user.admin).await;
    let running = tokio::time::timeout(TIME_MAX, run(Arc::clone(&client.dialer), name, body));
    let written = running.await.map_err(|late| Failure::of_write(protocol(late)))?;
    let written = written.map_err(CliError::io("run the Compose file loader"))?;
    let outcome: EditOutcome = serde_json::from_slice(&written).map_err(|_| {
        let text = "loading the Compose file exceeds the manager's memory or time limit: deploy it \
             with `shoal stack deploy`";
        Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text)
    })?;
    Ok(answer::whole("application/json", outcome?))
}

/// Runs the editor process and returns its output. The output is incomplete if a resource limit
/// killed the process.
async fn run(dialer: Arc<Dialer>, name: &str, body: Bytes) -> io::Result<Vec<u8>> {
    let (mut edit, input) = socket_pair()?;
    let (api, output) = socket_pair()?;
    let mut child = Command::new("/proc/self/exe")
        .arg0("shoal")
        .args([EDITOR_MODE, name])
        .env_clear()
        .current_dir("/")
        .stdin(input)
        .stdout(output)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    // This task is not awaited. It ends with the editor process, whose outcome reports any failure.
    shoal_spawn::spawn(serve_api(api, dialer));
    edit.write_all(&body).await?;
    edit.shutdown().await?;
    let mut written = Vec::new();
    edit.take(OUTCOME_BYTES_MAX).read_to_end(&mut written).await?;
    child.wait().await?;
    Ok(written)
}

fn socket_pair() -> io::Result<(UnixStream, OwnedFd)> {
    let (ours, theirs) = UnixStream::pair()?;
    Ok((ours, theirs.into_std()?.into()))
}

async fn serve_api(mut session: UnixStream, dialer: Arc<Dialer>) -> io::Result<()> {
    let connect = move || -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let dialer = Arc::clone(&dialer);
        async move { dialer.connect().await.map_err(io::Error::other) }.boxed()
    };
    multiplex::await_greeting(&mut session).await?;
    multiplex::serve(Box::new(session), connect).await
}

/// Runs `shoal stack-editor NAME`. The caller has already set the process's resource limits.
pub fn editor_main(name: &str) -> ExitCode {
    run_to_end(async { answer_daemon(name).await.map_err(CliError::io("talk to the daemon")) })
}

async fn answer_daemon(name: &str) -> io::Result<()> {
    let mut daemon = inherited(&io::stdin())?;
    let dialer = Dialer::in_session(inherited(&io::stdout())?).await?;
    let client = Client::in_daemon(dialer).limited(Limit::NoSecrets);
    let mut body = Vec::new();
    daemon.read_to_end(&mut body).await?;
    let outcome = deploy_here(&client, name, &body).await;
    daemon.write_all(&serde_json::to_vec(&outcome)?).await
}

fn inherited(socket: &impl AsFd) -> io::Result<UnixStream> {
    let socket = std::os::unix::net::UnixStream::from(socket.as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}

/// Loads the file in this process, and may block its thread for seconds.
pub(super) async fn deploy_here(client: &Client, name: &str, body: &[u8]) -> EditOutcome {
    let edit = serde_json::from_slice(body).map_err(Failure::of_body)?;
    let deployed = deploy_edit(client, name, edit).await.map_err(Failure::of_write)?;
    Ok(serde_json::to_string(&deployed).map_err(protocol)?)
}
