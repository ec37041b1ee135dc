//! `svc exec`, `svc cp` and `svc port-forward`: the commands for containers, through a tunnel to a
//! task's node.

use crate::args::container::{CpArgs, ExecArgs};
use crate::args::service::PortForwardArgs;
use crate::client::Client;
use crate::commands::{copy, print, run};
use crate::error::{CliError, Result};
use crate::wait::{retry_for, within};
use futures_util::future::join_all;
use shoal_model::messages::task_access::Purpose;
use shoal_wire::v1::service::CHOOSE_TASK;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// Delay after `accept` fails, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(500);
/// How long a command retries asking the daemon why the connection to its task was lost.
/// `REASON_WAIT_MAX` limits the whole wait.
const REASON_RETRY_MAX: Duration = Duration::from_secs(2);
const REASON_WAIT_MAX: Duration = Duration::from_secs(4);

pub(crate) async fn exec(client: &Client, args: ExecArgs) -> Result<()> {
    let (inside, container) = enter(client, &args.container, Purpose::Exec).await?;
    with_reason_of_cut(&inside, run::exec(&inside, ExecArgs { container, ..args }).await).await
}

pub(crate) async fn cp(client: &Client, args: CpArgs) -> Result<()> {
    let is_out = copy::in_container(&args.source).is_some();
    let purpose = if is_out { Purpose::CopyOut } else { Purpose::CopyIn };
    let (inside, container) = enter(client, copy::remote(&args)?.0, purpose).await?;
    with_reason_of_cut(&inside, copy::cp_with(&inside, &container, &args).await).await
}

/// The access port closes a connection without an error message when its login or role ends, or can
/// no longer be verified. So after a lost connection, this sends another request, and returns its
/// denial instead of the connection error. `inside` is a task's client.
pub(super) async fn with_reason_of_cut<T>(inside: &Client, outcome: Result<T>) -> Result<T> {
    if !matches!(outcome, Err(CliError::Protocol(_))) || !inside.dialer.is_access_port() {
        return outcome;
    }
    let again = retry_for(inside, REASON_RETRY_MAX, async || inside.try_tunnel().await);
    let why = match within(REASON_WAIT_MAX, again).await {
        Err(refusal) if refusal.is_not_found() => {
            "the task is gone, or you no longer have a role in its stack".to_owned()
        }
        Err(CliError::Daemon { message, .. }) => message,
        _ => return outcome,
    };
    Err(CliError::Refused(format!("the connection to the task has ended: {why}")))
}

/// Resolves `name` to a task, once. Returns a client for the task's node, and the task's container.
async fn enter(client: &Client, name: &str, purpose: Purpose) -> Result<(Client, String)> {
    let task = client.v1(&CHOOSE_TASK, &[name]).send().await?;
    Ok((client.of_task(&task.id, purpose), task.container_id))
}

pub(crate) async fn port_forward(client: &Client, args: PortForwardArgs) -> Result<()> {
    let pairs = args.ports.iter().map(|text| ports(text)).collect::<Result<Vec<_>>>()?;
    // Report a wrong name immediately, instead of at the first connection.
    client.v1(&CHOOSE_TASK, &[&args.task]).send().await?;
    let mut listeners = Vec::new();
    let mut told = String::new();
    for (local, port) in pairs {
        let place = SocketAddr::new(args.address, local);
        let failed = || CliError::io(format!("listen on {place}"));
        let listener = TcpListener::bind(place).await.map_err(failed())?;
        let bound = listener.local_addr().map_err(failed())?;
        told.push_str(&format!("Forwarding from {bound} to {}:{port}\n", args.task));
        listeners.push(accept(client, &args.task, listener, port));
    }
    print(&told)?;
    join_all(listeners).await;
    Ok(())
}

/// Parses the local port and the task's port.
fn ports(text: &str) -> Result<(u16, u16)> {
    let (local, port) = text.split_once(':').unwrap_or((text, text));
    let local = if local.is_empty() { Some(0) } else { local.parse().ok() };
    local.zip(port.parse().ok().filter(|port| *port != 0)).ok_or_else(|| {
        CliError::Usage(format!(
            "invalid port \"{text}\": expected PORT, LOCAL:PORT or :PORT, for TCP"
        ))
    })
}

async fn accept(client: &Client, task: &str, listener: TcpListener, port: u16) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                drop(shoal_spawn::spawn(forward(client.clone(), task.to_owned(), port, stream)))
            }
            Err(err) => {
                CliError::io("accept a connection")(err).print();
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// Each connection picks its task again, so forwarding continues after an update.
async fn forward(client: Client, task: String, port: u16, mut stream: TcpStream) {
    let relayed = async {
        let failed = || CliError::io(format!("forward a connection to {task}:{port}"));
        stream.set_nodelay(true).map_err(failed())?;
        let carrier = client.tunnel(&task, port).await?;
        shoal_transport::tunnel::relay(&mut stream, Box::new(carrier)).await.map_err(failed())
    };
    if let Err(error) = relayed.await {
        error.print();
        // Close with a TCP reset, so that the local program does not mistake truncated data for
        // complete data. This fails if the program has already gone.
        drop(stream.set_zero_linger());
    }
}
