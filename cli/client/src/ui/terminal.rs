//! A shell in a task or a container, for a web socket.

use super::answer::Failure;
use super::socket::Source;
use crate::client::Client;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::body::Bytes;
use serde::Deserialize;
use shoal_model::reach::Purpose;
use shoal_wire::docker::container::IdResponse;
use shoal_wire::docker::exec::{ExecCreate, ExecInspect, ExecStart};
use shoal_wire::v1::service::CHOOSE_TASK;
use std::io;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::{ReaderStream, StreamReader};

const SHELL: [&str; 3] = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];
/// Ctrl-U and Ctrl-D. An exec outlives its client, so each closed tab would leave a shell behind. These keys end an idle
/// one, and do not interrupt a command that is at work.
const LEAVE: &[u8] = b"\x15\x04";
const LINE_BYTES_MAX: usize = 1 << 20;
/// Messages of the page that wait for the program.
const INPUT_CAPACITY: usize = 256;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TerminalQuery {
    task: Option<String>,
    container: Option<String>,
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

/// Starts the program that `query` asks for.
pub(super) async fn open(client: Client, query: String) -> Result<Source, Failure> {
    let query: TerminalQuery = serde_urlencoded::from_str(&query)
        .map_err(|err| Failure::invalid(format!("invalid query: {err}")))?;
    let command = match &query.command {
        None => SHELL.map(str::to_owned).to_vec(),
        Some(text) => shlex::split(text)
            .ok_or_else(|| Failure::invalid("invalid `command`: a quote is not closed"))?,
    };
    let (client, container) = match (query.task, query.container) {
        (Some(name), None) => {
            let task = client.v1(&CHOOSE_TASK, &[&name]).send().await?;
            (client.of_task(&task.id, Purpose::Exec), task.container_id)
        }
        (None, Some(container)) => (client.of_machine(), container),
        _ => return Err(Failure::invalid("invalid query: expected either `task` or `container`")),
    };
    let config = ExecCreate {
        tty: true,
        attach_stdin: true,
        attach_stdout: true,
        attach_stderr: true,
        env: vec!["TERM=xterm-256color".to_owned()],
        cmd: Some(command),
        console_size: Some(vec![query.rows, query.columns]),
        ..ExecCreate::default()
    };
    let create = client.post(&["containers", &container, "exec"]).body(&config);
    let exec = create.json::<IdResponse>().await?.id;
    let start = ExecStart { tty: true, ..ExecStart::default() };
    let start = client.post(&["exec", &exec, "start"]).body(&start);
    let (output, keyboard) = tokio::io::split(start.upgrade().await?);
    let (input, lines) = mpsc::channel(INPUT_CAPACITY);
    let typing = shoal_spawn::spawn(type_in(client.clone(), exec.clone(), lines, keyboard));
    // While the page is there, typing ends only at a line that makes no sense.
    let output = ReaderStream::new(output).take_until(typing).boxed();
    let inspect = client.get(&["exec", &exec, "json"]).json::<ExecInspect>();
    let exit_code = inspect.map(|info| info.map(|info| info.exit_code)).boxed();
    Ok(Source { output, input: Some(input), exit_code })
}

/// Passes the lines of the page on, until it has gone.
async fn type_in(
    client: Client,
    exec: String,
    mut input: mpsc::Receiver<Bytes>,
    mut keyboard: impl AsyncWrite + Unpin,
) {
    let bytes = stream::poll_fn(move |context| input.poll_recv(context)).map(io::Result::Ok);
    let codec = LinesCodec::new_with_max_length(LINE_BYTES_MAX);
    let mut lines = FramedRead::new(StreamReader::new(bytes), codec);
    // Everything here fails if the program has just ended. The end of its output tells the page of that.
    while let Some(Ok(line)) = lines.next().await
        && let Ok(line) = serde_json::from_str(&line)
    {
        match line {
            Line::Input(text) => drop(keyboard.write_all(text.as_bytes()).await),
            Line::Resize { rows, columns } => {
                let resize = client.post(&["exec", &exec, "resize"]);
                drop(resize.query(&[("h", rows), ("w", columns)]).send().await);
            }
        }
    }
    drop(keyboard.write_all(LEAVE).await);
}
