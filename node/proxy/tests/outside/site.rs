//! A proxy with the host `shop.test`, tasks that record what they are sent, and connections to the
//! proxy.

use crate::process::{self, Process};
use crate::wire::{Message, WAIT_MAX, Wire};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use shoal_model::route::proxy::{IngressState, ProxyRoute};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

/// The value of every timeout in [`Site::impatient`].
pub(crate) const SHORT: Duration = Duration::from_secs(2);

/// The fake tasks of a service, each on its own loopback address. The proxy's state lists some of
/// them.
#[derive(Clone)]
pub(crate) struct Tasks {
    pub(crate) port: u16,
    /// The head of each received request. An added header `task` contains the last byte of the
    /// receiving task's address.
    heads: Arc<Mutex<Vec<Message>>>,
}

impl Tasks {
    /// Tasks at 127.0.0.1 to 127.0.0.3. `handle` gets each head, and returns `None` to close the
    /// connection.
    pub(crate) fn start(
        handle: impl Fn(&Message, &mut Wire) -> Option<()> + Clone + Send + 'static,
    ) -> Self {
        let (port, listeners) =
            std::iter::repeat_with(listeners).take(99).flatten().next().unwrap();
        let tasks = Self { port, heads: Arc::default() };
        for (number, listener) in (1..).zip(listeners) {
            let heads = tasks.heads.clone();
            let handle = handle.clone();
            let converse = move |stream: TcpStream| {
                stream.set_nodelay(true).unwrap();
                let mut wire = Wire::new(stream);
                loop {
                    let mut head = wire.head()?;
                    head.headers.push(("task".into(), format!("{number}")));
                    heads.lock().push(head.clone());
                    handle(&head, &mut wire)?;
                }
            };
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let converse = converse.clone();
                    std::thread::spawn(move || -> Option<()> { converse(stream) });
                }
            });
        }
        tasks
    }

    pub(crate) fn heads(&self) -> Vec<Message> {
        self.heads.lock().clone()
    }

    pub(crate) fn last(&self) -> Message {
        self.heads().pop().expect("a request has reached a task")
    }

    pub(crate) fn targets(&self) -> Vec<String> {
        self.heads().iter().map(|head| head.target().to_owned()).collect()
    }
}

fn listeners() -> Option<(u16, [TcpListener; 3])> {
    let first = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = first.local_addr().unwrap().port();
    let at = |ip| TcpListener::bind((ip, port)).ok();
    Some((port, [first, at("127.0.0.2")?, at("127.0.0.3")?]))
}

/// Answers with the request's target and body, and the task's number.
pub(crate) fn echo(head: &Message, wire: &mut Wire) -> Option<()> {
    let body = wire.body(head)?;
    let headers = format!("Task: {}\r\nServer: echo\r\n", head.get("task")?);
    wire.answer(200, &headers, &format!("{}{body}", head.target()));
    Some(())
}

/// Returns the head of a request to `shop.test`. Each line of `headers` must end with CRLF.
pub(crate) fn request(method: &str, target: &str, headers: &str) -> String {
    format!("{method} {target} HTTP/1.1\r\nHost: shop.test\r\n{headers}\r\n")
}

pub(crate) fn get(target: &str) -> String {
    request("GET", target, "")
}

pub(crate) struct Site {
    pub(crate) process: Process,
    pub(crate) http: u16,
    pub(crate) https: u16,
    pub(crate) state: IngressState,
    /// The temporary directory with the certificate `site.crt`.
    pub(crate) dir: tempfile::TempDir,
}

impl Site {
    /// Starts a proxy that routes all of `shop.test` to the first task at `port`.
    pub(crate) fn new(port: u16) -> Self {
        Self::with_args(port, &[])
    }

    pub(crate) fn echoing() -> (Self, Tasks) {
        let tasks = Tasks::start(echo);
        (Self::new(tasks.port), tasks)
    }

    pub(crate) fn impatient(port: u16) -> Self {
        Self::with_args(port, &[&format!("timeout-ms={}", SHORT.as_millis())])
    }

    pub(crate) fn with_args(port: u16, args: &[&str]) -> Self {
        let own = std::env::current_exe().unwrap();
        let program = own.ancestors().map(|dir| dir.join("examples/serve")).find(|it| it.is_file());
        let program = program.expect("build it first: cargo build -p shoal-proxy --examples");
        let (process, http, https) = Process::proxy(&program, args);
        let dir = tempfile::tempdir().unwrap();
        let mut state = IngressState::default();
        let hosts = ["shop.test", "other.test", "*.any.test"];
        let certificate = process::certificate(dir.path(), "site", &hosts);
        state.certificates = hosts.map(|host| (host.parse().unwrap(), certificate.clone())).into();
        let mut site = Self { process, http, https, state, dir };
        site.route("shop.test", port, |_| {});
        site
    }

    pub(crate) fn change(&mut self, change: impl FnOnce(&mut IngressState)) {
        change(&mut self.state);
        self.process.serve(&self.state);
    }

    /// Adds or replaces a route.
    pub(crate) fn route(&mut self, key: &str, port: u16, adjust: impl FnOnce(&mut ProxyRoute)) {
        let mut route = process::route(port);
        adjust(&mut route);
        self.change(|state| {
            state.services.entry(route.service_id).or_insert(process::backends(port, &[1]));
            state.routes.insert(key.parse().unwrap(), route);
        });
    }

    /// Sets the ready tasks of a service. Tasks with a number above 3 don't listen.
    pub(crate) fn ready(&mut self, port: u16, numbers: &[u8]) {
        self.state.services.insert(process::service(port), process::backends(port, numbers));
        self.process.serve(&self.state);
    }

    pub(crate) fn tls(&self, protocol: &str) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(self.dir.path().join("site.crt")).unwrap())
            .unwrap();
        #[expect(deprecated, reason = "it is the only provider that we link")]
        let builder =
            ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_root_certificates(roots).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        Arc::new(config)
    }

    pub(crate) fn session(&self, host: &str, protocol: &str) -> ClientConnection {
        ClientConnection::new(self.tls(protocol), host.to_owned().try_into().unwrap()).unwrap()
    }

    pub(crate) fn secure(&self, stream: TcpStream, host: &str, protocol: &str) -> Wire {
        Wire::new(StreamOwned::new(self.session(host, protocol), stream))
    }

    /// Opens an HTTPS connection from 127.0.0.`client`.
    pub(crate) fn connect_from(&self, client: u8) -> Wire {
        self.secure(tcp(client, self.https), "shop.test", "http/1.1")
    }

    pub(crate) fn connect(&self) -> Wire {
        self.connect_from(1)
    }

    pub(crate) fn ask(&self, request: impl AsRef<[u8]>) -> Message {
        self.connect().ask(request)
    }

    pub(crate) fn ask_host(&self, host: &str, target: &str) -> Message {
        let mut wire = self.secure(tcp(1, self.https), host, "http/1.1");
        wire.ask(get(target).replace("shop.test", host))
    }

    /// Asserts that an unrelated client still gets the correct response to its own request.
    #[track_caller]
    pub(crate) fn assert_serves_others(&self) {
        let answer = self.connect_from(99).ask(get("/innocent"));
        assert_eq!((answer.status(), answer.body.as_str()), (200, "/innocent"));
    }
}

/// A connection from 127.0.0.`client`.
pub(crate) fn tcp(client: u8, port: u16) -> TcpStream {
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, client], 0)).into()).unwrap();
    socket.connect(&SocketAddr::from(([127, 0, 0, 1], port)).into()).unwrap();
    let stream = TcpStream::from(socket);
    stream.set_nodelay(true).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    stream.set_write_timeout(Some(WAIT_MAX)).unwrap();
    stream
}
