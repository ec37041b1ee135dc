//! `shoal playground …`

use shoal_client::server::{
    CliError, DIR_DEFAULT, INTERRUPTED, PlaygroundCommand, Result, print, run_to_end,
};
use shoal_playground::{
    Cluster, ClusterOptions, DEMO_IMAGE, DaemonOptions, DemoError, EnterArgs, Host, HostInitArgs,
    HostSize, PlaygroundError, State, Switch, check_machine, import_demo_image,
};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::signal::unix::{SignalKind, signal};

fn failed(error: &(dyn std::error::Error + 'static)) -> CliError {
    CliError::NotConverged(shoal_model::primitives::error::chain(error))
}

fn own_program() -> Result<PathBuf> {
    std::env::current_exe().map_err(CliError::io("find this program"))
}

pub(crate) fn run(command: PlaygroundCommand) -> ExitCode {
    match command {
        // These commands change namespaces and fork, so they must run before any thread is spawned.
        PlaygroundCommand::HostInit { netns, hostname, tethered } => {
            shoal_playground::host_init_main(&HostInitArgs { netns, hostname, tethered })
        }
        PlaygroundCommand::Enter { init_pid, detach, command } => {
            shoal_playground::enter_main(&EnterArgs { init_pid, detach, command })
        }
        command => run_to_end(dispatch(command)),
    }
}

async fn dispatch(command: PlaygroundCommand) -> Result<()> {
    match command {
        PlaygroundCommand::Demo { place, keep, ui } => demo(&place.dir, keep, ui).await,
        PlaygroundCommand::Up {
            place,
            managers,
            workers,
            no_cluster,
            disks,
            memory,
            pids,
            disk_size,
        } => {
            check_machine().map_err(|error| failed(&error))?;
            let size = HostSize { memory_bytes: memory, pids, disk_bytes: disk_size };
            let started = up(place.dir.clone(), managers, workers, no_cluster, disks, size).await;
            started.map_err(|error| failed(&error))?;
            if no_cluster {
                let state = State::load(&place.dir).map_err(|error| failed(&error))?;
                let line = |host: &Host| format!("{} {}\n", host.name, host.address);
                return print(&state.hosts.iter().map(line).collect::<String>());
            }
            print(&next_steps(&place.dir, true)?)
        }
        PlaygroundCommand::Exec { place, name, command } => exec(&place.dir, &name, &command).await,
        PlaygroundCommand::Kill { place, name } => {
            change_host(&place.dir, &name, async |state, name| state.host_mut(name)?.kill().await)
                .await
        }
        PlaygroundCommand::Start { place, name } => {
            change_host(&place.dir, &name, async |state, name| {
                let host = state.host_mut(name)?;
                host.start(&DaemonOptions::default()).await
            })
            .await
        }
        PlaygroundCommand::Cut { place, name } => cable(&place.dir, &name, false).await,
        PlaygroundCommand::Heal { place, name } => cable(&place.dir, &name, true).await,
        PlaygroundCommand::Down(place) => {
            let removed = async { State::load(&place.dir)?.remove().await }.await;
            removed.map_err(|error| failed(&error))
        }
        PlaygroundCommand::Fetch { times, https, root, address } => {
            fetch(times, &address, https.zip(root)).await
        }
        PlaygroundCommand::Web { port } => {
            web(port).await.map_err(CliError::io(format!("serve on port {port}")))
        }
        PlaygroundCommand::HostInit { .. } | PlaygroundCommand::Enter { .. } => {
            Err(CliError::Usage("this command is internal to the playground".to_owned()))
        }
    }
}

async fn demo(dir: &Path, keep: bool, ui: bool) -> Result<()> {
    let shown = shoal_playground::demo(own_program()?, dir.to_owned(), keep || ui).await;
    shown.map_err(|error| match error {
        DemoError::Interrupted => {
            eprintln!("shoal: {error}");
            CliError::Exit(INTERRUPTED)
        }
        error => failed(&error),
    })?;
    print("\nEvery step passed. ")?;
    if ui {
        let mut state = State::load(dir).map_err(|error| failed(&error))?;
        let served = show_dashboard(&state).await;
        if !keep {
            state.remove().await.map_err(|error| failed(&error))?;
        }
        served?;
        print("\n")?;
    }
    print(&next_steps(dir, keep)?)
}

/// Runs `shoal ui` for the playground, until the user presses Ctrl-C or closes the terminal.
async fn show_dashboard(state: &State) -> Result<()> {
    let listen = |kind| signal(kind).map_err(CliError::io("watch for signals"));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    let mut hangup = listen(SignalKind::hangup())?;
    let socket = state.host("manager1").map_err(|error| failed(&error))?.socket();
    print("Now look at the cluster in your browser.\n\n")?;
    let mut ui = tokio::process::Command::new(own_program()?);
    ui.arg(format!("--host=unix://{}", socket.display())).arg("ui");
    let mut server = ui.kill_on_drop(true).spawn().map_err(CliError::io("start the dashboard"))?;
    tokio::select! {
        biased;
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
        _ = hangup.recv() => Ok(()),
        // Ctrl-C reaches the dashboard's server too, so its exit code `INTERRUPTED` is no failure.
        // After any other failure, the server has already printed the reason.
        ended = server.wait() => match ended.map_err(CliError::io("wait for the dashboard"))?.code() {
            Some(code) if code != 0 && code != i32::from(INTERRUPTED) => Err(CliError::Exit(1)),
            _ => Ok(()),
        },
    }
}

async fn up(
    dir: PathBuf,
    managers: u8,
    workers: u8,
    no_cluster: bool,
    has_disks: bool,
    size: HostSize,
) -> std::result::Result<(), PlaygroundError> {
    let exe = std::env::current_exe().map_err(|err| PlaygroundError::File {
        action: "find",
        path: PathBuf::from("/proc/self/exe"),
        err,
    })?;
    let daemon = DaemonOptions::default();
    let options = ClusterOptions { dir, exe, managers, workers, tethered: false, daemon };
    // From here on, Ctrl-C is deferred until the partially built playground can be removed.
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|err| PlaygroundError::File {
        action: "watch for signals in",
        path: PathBuf::from("/proc/self"),
        err,
    })?;
    let mut cluster = Cluster::power_on(options.clone()).await?;
    let formed = async {
        if size != HostSize::default() {
            let names: Vec<_> = cluster.state.hosts.iter().map(|host| host.name.clone()).collect();
            for name in names {
                cluster.resize(&name, size).await?;
            }
        }
        if has_disks {
            cluster.give_disks().await?;
        }
        if no_cluster {
            return Ok(());
        }
        cluster.join_all().await?;
        import_demo_image(&cluster, &options).await
    };
    let formed = tokio::select! {
        biased;
        _ = interrupt.recv() => Err(PlaygroundError::State("interrupted; everything was removed".to_owned())),
        formed = formed => formed,
    };
    if let Err(error) = formed {
        // Ignore a cleanup failure, so that the original error is the one reported.
        drop(cluster.remove().await);
        return Err(error);
    }
    Ok(())
}

/// Returns suggested commands for the user to try. They use the path by which this program was
/// invoked, because after `cargo run` it is not on the `PATH`.
fn next_steps(dir: &Path, is_up: bool) -> Result<String> {
    let quoted = |word: &str| shlex::try_quote(word).unwrap_or_default().into_owned();
    let program = quoted(&std::env::args_os().next().unwrap_or_default().to_string_lossy());
    let place = if dir == Path::new(DIR_DEFAULT) {
        String::new()
    } else {
        format!(" --dir {}", quoted(&dir.to_string_lossy()))
    };
    let command = |verb: &str| format!("{program} playground {verb}{place}");
    let exec = command("exec");
    let down = command("down");
    let (state, first) = if is_up {
        ("The cluster is running", format!("{exec} manager1 shoal node ls"))
    } else {
        (
            "The hosts were removed (use --keep to keep them); run `up` to start new hosts",
            command("up"),
        )
    };
    let mut text = format!(
        "{state}.\n`{down}` removes everything. Try next:\n\n  {first}\n  \
         {exec} manager1 shoal svc create --name web --replicas 6 --publish 8080:8080 {DEMO_IMAGE}\n  \
         {exec} manager1 curl -s http://127.0.0.1:8080/\n"
    );
    if is_up {
        let state = State::load(dir).map_err(|error| failed(&error))?;
        let socket = state.host("manager1").map_err(|error| failed(&error))?.socket();
        let host = quoted(&format!("unix://{}", socket.display()));
        text += &format!("\nWatch it in your browser:\n\n  {program} --host {host} ui\n");
    }
    Ok(text)
}

/// Runs a command on a host; `shoal` there is this program, talking to that host's daemon.
async fn exec(dir: &Path, name: &str, command: &[std::ffi::OsString]) -> Result<()> {
    let state = State::load(dir).map_err(|error| failed(&error))?;
    let host = state.host(name).map_err(|error| failed(&error))?;
    if host.init_pid.is_none() {
        return Err(CliError::NotConverged(format!("host `{name}` is switched off")));
    }
    let own = own_program()?.into_os_string();
    let argv = command.iter().enumerate().map(|(place, word)| match (place, word.to_str()) {
        (0, Some("shoal")) => own.clone(),
        _ => word.clone(),
    });
    let mut command = host.command(argv);
    command.env("SHOAL_HOST", format!("unix://{}", host.socket().display()));
    command.env("DOCKER_HOST", format!("unix://{}", host.socket().display()));
    command.stdin(Stdio::inherit()).stdout(Stdio::inherit()).stderr(Stdio::inherit());
    let status = command.status().await.map_err(CliError::io("enter the host"))?;
    match status.code() {
        Some(0) => Ok(()),
        code => Err(CliError::Exit(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))),
    }
}

async fn change_host<F>(dir: &Path, name: &str, work: F) -> Result<()>
where
    F: AsyncFnOnce(&mut State, &str) -> std::result::Result<(), PlaygroundError>,
{
    let changed = async {
        let (mut state, _lock) = State::load_to_change(dir)?;
        work(&mut state, name).await?;
        state.save()
    }
    .await;
    changed.map_err(|error| failed(&error))?;
    print(&format!("{name}\n"))
}

async fn cable(dir: &Path, name: &str, connected: bool) -> Result<()> {
    let set = async {
        State::load(dir)?.host(name)?;
        Switch::open(dir).await?.set_cable(name, connected).await
    }
    .await;
    set.map_err(|error| failed(&error))?;
    print(&format!("{name}\n"))
}

/// The demo's web server, which responds with its container's identity. Exits at once when
/// signalled.
async fn web(port: u16) -> std::io::Result<()> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind(("0.0.0.0", port)).await?;
    let hostname = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    println!("{hostname} listens on port {port}");
    let mut terminate = signal(SignalKind::terminate())?;
    loop {
        let (mut stream, client) = tokio::select! {
            accepted = listener.accept() => accepted?,
            _ = terminate.recv() => return Ok(()),
        };
        let body = format!("{hostname} serves {client}\n");
        shoal_spawn::spawn(async move {
            let mut request = [0; 4096];
            // Ignore errors from a client that disconnects early.
            drop(stream.read(&mut request).await);
            let length = body.len();
            let head = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: text/plain";
            let answer = format!("{head}\r\ncontent-length: {length}\r\n\r\n{body}");
            drop(stream.write_all(answer.as_bytes()).await);
        });
    }
}

/// Longest wait for one answer.
const FETCH_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Sends `times` requests to the demo's web server, each on its own connection; stops at the first
/// failure.
async fn fetch(times: u32, address: &str, site: Option<(String, String)>) -> Result<()> {
    for _ in 0..times {
        let answer = tokio::time::timeout(FETCH_TIMEOUT, fetch_one(address, site.as_ref())).await;
        let answer = answer.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        let text = answer.map_err(CliError::io("get an answer"))?;
        let body = text.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        print(body)?;
    }
    Ok(())
}

/// Sends one request. For HTTPS, `site` is the host name and the root certificate to trust.
async fn fetch_one(address: &str, site: Option<&(String, String)>) -> std::io::Result<String> {
    use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
    use std::io::Error;
    let stream = tokio::net::TcpStream::connect(address).await?;
    let Some((host, root)) = site else { return exchange(stream, "shop").await };
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(root.as_bytes()).flatten());
    #[expect(deprecated, reason = "it is the only provider that we link")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(Error::other)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from(host.clone()).map_err(Error::other)?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    exchange(connector.connect(name, stream).await?, host).await
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    host: &str,
) -> std::io::Result<String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    match text.lines().next().unwrap_or_default() {
        "HTTP/1.1 200 OK" => Ok(text),
        status => Err(std::io::Error::other(format!("the answer is `{status}`"))),
    }
}
