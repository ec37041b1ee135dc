//! Connects a WebSocket to a shell in a task or a container, or to the command of a one-off task.

use super::answer::Failure;
use super::socket::SocketBackend;
use crate::client::Client;
use crate::commands::container;
use crate::error::CliError;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::body::Bytes;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use shoal_model::messages::task_access::Purpose;
use shoal_wire::docker::container::IdResponse;
use shoal_wire::docker::exec::{ExecCreate, ExecInspect, ExecStart};
use shoal_wire::v1::one_off::GET_ONE_OFF;
use shoal_wire::v1::service::CHOOSE_TASK;
use std::io;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::{ReaderStream, StreamReader};

const SHELL: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];
/// The keys Ctrl-U and Ctrl-D, sent when the page disconnects. An exec outlives its client, so each
/// closed tab would otherwise leave a shell behind. These keys exit an idle shell, but do not
/// interrupt a running command.
const LEAVE: &[u8] = b"\x15\x04";
const LINE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of input messages from the page that are queued for the program.
const INPUT_CAPACITY: usize = 256;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TerminalQuery {
    task: Option<String>,
    container: Option<String>,
    one_off: Option<String>,
    command: Option<String>,
    rows: u16,
    columns: u16,
}

/// One line from the page.
#[derive(Deserialize)]
#[serde(rename_all_fields = "PascalCase")]
enum Line {
    Input(String),
    Resize { rows: u16, columns: u16 },
}

/// A program that runs at a terminal.
struct Program {
    client: Client,
    /// The first two segments of the path that resizes its terminal.
    path: (&'static str, String),
    terminal: TokioIo<Upgraded>,
    exit_code: BoxFuture<'static, Result<Option<i32>, CliError>>,
}

/// Starts the program that `query` asks for.
pub(super) async fn open(client: Client, query: String) -> Result<SocketBackend, Failure> {
    let query: TerminalQuery = serde_urlencoded::from_str(&query)
        .map_err(|err| Failure::invalid(format!("invalid query: {err}")))?;
    let command = match &query.command {
        None => SHELL.map(str::to_owned).to_vec(),
        Some(_) if query.one_off.is_some() => {
            return Err(Failure::invalid(
                "invalid `command`: a one-off task already has its own command",
            ));
        }
        Some(text) => shlex::split(text)
            .ok_or_else(|| Failure::invalid("invalid `command`: a quote is not closed"))?,
    };
    let size = [query.rows, query.columns];
    let program = match (query.task, query.container, query.one_off) {
        (Some(name), None, None) => {
            let task = client.v1(&CHOOSE_TASK, &[&name]).send().await?;
            exec(client.of_task(&task.id, Purpose::Exec), &task.container_id, command, size).await?
        }
        (None, Some(container), None) => {
            exec(client.of_machine(), &container, command, size).await?
        }
        (None, None, Some(id)) => start_one_off(client, id).await?,
        _ => {
            let text = "invalid query: expected one of `task`, `container` and `one_off`";
            return Err(Failure::invalid(text));
        }
    };
    let (output, keyboard) = tokio::io::split(program.terminal);
    let (input, lines) = mpsc::channel(INPUT_CAPACITY);
    let typing = shoal_spawn::spawn(type_in(program.client, program.path, lines, keyboard));
    // While the page is connected, `typing` ends only on a malformed line.
    let output = ReaderStream::new(output).take_until(typing).boxed();
    Ok(SocketBackend { output, input: Some(input), exit_code: program.exit_code })
}

/// Starts a command in a running container. `size` is the terminal's rows and columns.
async fn exec(
    client: Client,
    container: &str,
    command: Vec<String>,
    size: [u16; 2],
) -> Result<Program, Failure> {
    let config = ExecCreate {
        tty: true,
        attach_stdin: true,
        attach_stdout: true,
        attach_stderr: true,
        env: vec!["TERM=xterm-256color".to_owned()],
        cmd: Some(command),
        console_size: Some(size.to_vec()),
        ..ExecCreate::default()
    };
    let create = client.post(&["containers", container, "exec"]).body(&config);
    let exec = create.json::<IdResponse>().await?.id;
    let start = ExecStart { tty: true, ..ExecStart::default() };
    let start = client.post(&["exec", &exec, "start"]).body(&start);
    let terminal = start.upgrade().await?;
    let inspect = client.get(&["exec", &exec, "json"]).json::<ExecInspect>();
    let exit_code = inspect.map(|info| info.map(|info| info.exit_code)).boxed();
    Ok(Program { client, path: ("exec", exec), terminal, exit_code })
}

/// Starts the container of a one-off task that the page has created, and attaches to its terminal.
async fn start_one_off(client: Client, id: String) -> Result<Program, Failure> {
    let task = client.v1(&GET_ONE_OFF, &[&id]).send().await?;
    let Some(container) = task.container_id else {
        let why = task.error.unwrap_or_else(|| "it has no container yet".to_owned());
        return Err(Failure::invalid(format!("cannot start the one-off task: {why}")));
    };
    let client = client.of_task(&id, Purpose::Attach);
    // Start the container last, so that neither its first output nor an early exit is missed.
    let streams = ["stream", "stdin", "stdout", "stderr"].map(|name| (name, true));
    let attach = client.post(&["containers", &container, "attach"]).query(&streams);
    let terminal = attach.upgrade().await?;
    let ended = container::exit_code(&client, &container, "next-exit").await?;
    let start = client.post(&["containers", &container, "start"]);
    start.send().await?;
    let exit_code = ended.map(|code| code.map(|code| i32::try_from(code).ok())).boxed();
    Ok(Program { client, path: ("containers", container), terminal, exit_code })
}

/// Forwards the page's input lines until the page disconnects.
async fn type_in(
    client: Client,
    (kind, id): (&'static str, String),
    mut input: mpsc::Receiver<Bytes>,
    mut keyboard: impl AsyncWrite + Unpin,
) {
    let bytes = stream::poll_fn(move |context| input.poll_recv(context)).map(io::Result::Ok);
    let codec = LinesCodec::new_with_max_length(LINE_BYTES_MAX);
    let mut lines = FramedRead::new(StreamReader::new(bytes), codec);
    // Every call here fails if the program has just exited. The page learns of the exit from the
    // end of the output.
    while let Some(Ok(line)) = lines.next().await
        && let Ok(line) = serde_json::from_str(&line)
    {
        match line {
            Line::Input(text) => drop(keyboard.write_all(text.as_bytes()).await),
            Line::Resize { rows, columns } => {
                let resize = client.post(&[kind, &id, "resize"]);
                drop(resize.query(&[("h", rows), ("w", columns)]).send().await);
            }
        }
    }
    drop(keyboard.write_all(LEAVE).await);
}
