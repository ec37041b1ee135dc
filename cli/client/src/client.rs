//! The connection to the daemon: HTTP, for Docker's API and for our own prefix.

use crate::args::GlobalFlags;
use crate::connection::dial::Dialer;
use crate::connection::managers::{Managers, Origin};
use crate::connection::pool;
use crate::connection::{self, config, context};
use crate::error::{CliError, Result};
use base64::Engine as _;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use shoal_model::access::StackPattern;
use shoal_model::cluster::level;
use shoal_model::messages::task_access::Purpose;
use shoal_model::primitives::error::{chain, printable};
pub(crate) use shoal_wire::docker::system::AuthConfig;
use shoal_wire::docker::system::Version;
use shoal_wire::docker::value::{ErrorResponse, Updated};
use shoal_wire::v1::identity::{Role, WHOAMI};
use shoal_wire::v1::limit::Limit;
use shoal_wire::v1::{self, ERROR_CODE_HEADER, Endpoint, ErrorCode};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

/// The version of the Engine API that this client speaks.
const API_VERSION: &str = "1.51";

/// Size limit for a buffered response from an untrusted daemon.
const UNTRUSTED_BYTES_MAX: usize = 1 << 20;
const TASK_MESSAGE_CHARS_MAX: usize = 2_000;

/// A body as a stream of chunks.
pub(crate) type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The part of another node's API to which a manager forwards requests.
#[derive(Clone)]
enum FarEnd {
    /// The execs and files of the task with this id.
    Task(String, Purpose),
    /// The builds of the node with this id, perhaps only those for one stack.
    Builder(String, v1::image::BuildQuery),
}

/// A client for one daemon. It supports any number of concurrent requests.
#[derive(Clone)]
pub(crate) struct Client {
    /// Connects to the machine that the flags, the environment or the context select.
    /// Machine-scoped commands always use this machine.
    pub(crate) dialer: Arc<Dialer>,
    /// The cluster's known managers, for a login or a stored context with an `ssh://` address.
    pub(crate) managers: Option<Arc<Managers>>,
    target: Target,
    pub(crate) context: String,
    pub(crate) api_version: String,
    debug: bool,
    is_trusted: bool,
    /// If set, requests are forwarded to another node through a tunnel of the manager.
    far_end: Option<FarEnd>,
    /// A restriction that the daemon enforces on this client, beyond the user's own permissions.
    limit: Option<Limit>,
    /// Whether the daemon has responded to any request. Each request contains a clone of this
    /// client, and all clones share this flag.
    has_had_answer: Arc<AtomicBool>,
}

/// The destination of a client's requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    /// Requests go to the client's `dialer`, a machine that the user has named.
    Machine,
    /// Requests go to whichever manager of the cluster answers.
    Cluster,
    /// Requests go to the client's `dialer`, which was chosen among the managers.
    Manager,
}

impl Client {
    /// A client for the one machine that the user has named.
    pub(crate) fn new(flags: &GlobalFlags) -> Result<Self> {
        let context = connection::current_context(flags);
        let dialer = Arc::new(Dialer::new(&connection::endpoint(flags, &context)?)?);
        let debug = flags.debug || flags.log_level.as_deref() == Some("debug");
        Ok(Self { debug, ..Self::by(context, dialer) })
    }

    /// Creates a client for the machine of a stored context, ignoring the environment variables.
    pub(crate) fn of_context(name: &str) -> Result<Self> {
        let dialer = Dialer::new(&context::Context::load(name)?.endpoint())?;
        Ok(Self::by(name.to_owned(), Arc::new(dialer)))
    }

    fn by(context: String, dialer: Arc<Dialer>) -> Self {
        let learns_managers = context != context::DEFAULT || dialer.is_access_port();
        Self {
            managers: learns_managers.then(|| Managers::of(&context, &dialer)).flatten(),
            target: Target::Machine,
            dialer,
            context,
            api_version: config::variable("DOCKER_API_VERSION")
                .unwrap_or_else(|| API_VERSION.to_owned()),
            debug: false,
            is_trusted: true,
            far_end: None,
            limit: None,
            has_had_answer: Arc::default(),
        }
    }

    /// Creates a client for a daemon that the user has not chosen, such as a worker's. The size of
    /// its responses is limited.
    pub(crate) fn untrusted(dialer: Dialer) -> Self {
        Self {
            dialer: Arc::new(dialer),
            managers: None,
            target: Target::Machine,
            context: String::new(),
            api_version: API_VERSION.to_owned(),
            debug: false,
            is_trusted: false,
            far_end: None,
            limit: None,
            has_had_answer: Arc::default(),
        }
    }

    /// Creates a client for use inside the daemon. It ignores flags, environment variables and
    /// contexts.
    pub(crate) fn in_daemon(dialer: Dialer) -> Self {
        Self { is_trusted: true, ..Self::untrusted(dialer) }
    }

    /// Returns a client that sends requests on behalf of a web page: the daemon enforces `limit`,
    /// and connections are reused.
    pub(crate) fn limited(self, limit: Limit) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// A client for requests that any manager can answer. See [`Self::attending`].
    pub(crate) fn of_cluster(&self) -> Self {
        Self { target: Target::Cluster, ..self.clone() }
    }

    /// Returns a client whose requests go to the machine that the user has named. The inverse of
    /// [`Self::of_cluster`].
    pub(crate) fn of_machine(&self) -> Self {
        Self { target: Target::Machine, ..self.clone() }
    }

    /// Returns a client that is pinned to the currently reachable manager, for a series of requests
    /// that must all go to one machine.
    pub(crate) async fn of_one_manager(&self) -> Result<Self> {
        let Some(managers) = self.choice() else { return Ok(self.clone()) };
        Ok(Self { dialer: managers.manager().await?, target: Target::Manager, ..self.clone() })
    }

    /// For a client that is pinned to [one manager](Self::of_one_manager): whether that manager is
    /// unreachable, and another has been found.
    pub(crate) async fn is_replaced(&self) -> bool {
        match &self.managers {
            Some(managers) if self.target == Target::Manager => {
                managers.has_replaced(&self.dialer).await
            }
            _ => false,
        }
    }

    /// Whether another manager could take over.
    pub(crate) fn has_other_managers(&self) -> bool {
        self.choice().is_some_and(|managers| managers.has_others())
    }

    /// Runs a command, and detects within seconds if its manager or machine becomes unreachable
    /// meanwhile.
    pub(crate) async fn attending<T>(&self, command: impl Future<Output = T>) -> T {
        let attend = async {
            match (&self.managers, self.target) {
                (Some(managers), Target::Cluster) => managers.attend().await,
                (Some(managers), Target::Machine) => managers.mind_home(&self.has_had_answer).await,
                (Some(_), Target::Manager) | (None, _) => {}
            }
            std::future::pending::<!>().await
        };
        tokio::select! {
            biased;
            outcome = command => outcome,
            never = attend => match never {},
        }
    }

    /// Returns the cluster's managers, if this client may send its requests to any of them.
    fn choice(&self) -> Option<&Arc<Managers>> {
        self.managers.as_ref().filter(|_| self.target == Target::Cluster)
    }

    async fn send(&self, request: Request<pool::Body>) -> Result<Response<Incoming>> {
        match (&self.managers, self.target) {
            (Some(managers), Target::Cluster) => managers.send(request, self.limit).await,
            (Some(managers), Target::Machine) => {
                managers.send_to_machine(&self.dialer, request, self.limit).await
            }
            (Some(_), Target::Manager) | (None, _) => self.dialer.send(request, self.limit).await,
        }
    }

    /// A client for the execs and files of a task, through this client's manager.
    pub(crate) fn of_task(&self, id: &str, purpose: Purpose) -> Self {
        Self { far_end: Some(FarEnd::Task(id.to_owned(), purpose)), ..self.clone() }
    }

    /// A client for the builds of the node with this id, through this client's manager.
    pub(crate) fn of_builder(&self, id: &str, query: v1::image::BuildQuery) -> Self {
        Self { far_end: Some(FarEnd::Builder(id.to_owned(), query)), ..self.clone() }
    }

    async fn tunnel_to(&self, far_end: &FarEnd) -> Result<TokioIo<Upgraded>> {
        match far_end {
            FarEnd::Task(id, purpose) => {
                let manager = Self { far_end: None, ..self.clone() };
                let call = manager.v1(&v1::service::TUNNEL, &[id]).raw();
                call.with_header(Purpose::HEADER, purpose.as_str()).upgrade().await
            }
            FarEnd::Builder(id, query) => {
                let manager = Self { far_end: None, ..self.clone() };
                manager
                    .v1(&v1::build_plan::BUILDER_TUNNEL, &[id])
                    .query(query)
                    .raw()
                    .upgrade()
                    .await
            }
        }
    }

    /// Checks that this client's task or builder is reachable, by opening an extra tunnel to it and
    /// closing it again.
    pub(crate) async fn try_tunnel(&self) -> Result<()> {
        let Some(far_end) = &self.far_end else { return Ok(()) };
        self.tunnel_to(far_end).await.map(drop)
    }

    /// Opens a tunnel to a port of a task.
    pub(crate) async fn tunnel(&self, task: &str, port: u16) -> Result<TokioIo<Upgraded>> {
        let manager = Self { far_end: None, ..self.clone() };
        let query = v1::service::TunnelQuery { port: std::num::NonZeroU16::new(port) };
        manager.v1(&v1::service::TUNNEL, &[task]).query(&query).raw().upgrade().await
    }

    /// Whether the daemon is version 0.1.0, based on the feature level that it supports.
    pub(crate) async fn is_old_daemon(&self) -> Result<bool> {
        self.is_below(level::V0_2).await
    }

    /// Whether the daemon is too old for a feature level.
    pub(crate) async fn is_below(&self, level: u32) -> Result<bool> {
        let version: Version = self.get(&["version"]).json().await?;
        let mut levels =
            version.components.iter().filter_map(|part| part.details.get("FeatureLevel"));
        Ok(levels.any(|text| text.parse::<u32>().is_ok_and(|own| own < level)))
    }

    /// Returns the user's highest role in `stack`, or in any stack if `stack` is `None`. Commands
    /// check the role instead of trying a request that may be denied, because each denial logs a
    /// warning in the audit log.
    pub(crate) async fn role_in(&self, stack: Option<&str>) -> Result<Option<Role>> {
        // Anyone with access to a daemon's local socket is root.
        if !self.dialer.is_tcp() {
            return Ok(Some(Role::Admin));
        }
        let mut grants = match self.of_cluster().v1(&WHOAMI, &[]).send().await {
            // A 0.1.0 daemon has no user accounts, so every client is an admin.
            Err(error) if error.is_not_found() => return Ok(Some(Role::Admin)),
            Ok(me) if me.admin => return Ok(Some(Role::Admin)),
            answer => answer?.grants,
        };
        if let Some(stack) = stack {
            let covers =
                |text: &String| text.parse::<StackPattern>().is_ok_and(|own| own.matches(stack));
            grants.retain(|grant| grant.stacks.iter().any(covers));
        }
        let is_granted = |role: &Role| grants.iter().any(|grant| grant.role == *role);
        Ok([Role::Deployer, Role::Viewer].into_iter().find(is_granted))
    }

    /// Whether the user is an admin. Only admins can see machine-local objects.
    pub(crate) async fn is_admin(&self) -> Result<bool> {
        Ok(self.role_in(None).await? == Some(Role::Admin))
    }

    /// Whether the daemon has answered any request of this client.
    pub(crate) fn has_had_answer(&self) -> bool {
        self.has_had_answer.load(Ordering::Relaxed)
    }

    fn answer_bytes_max(&self) -> usize {
        if self.far_end.is_some() || !self.is_trusted { UNTRUSTED_BYTES_MAX } else { usize::MAX }
    }

    /// A request to Docker's API. The segments of `path` are escaped.
    pub(crate) fn get(&self, path: &[&str]) -> Call {
        self.docker(Method::GET, path)
    }

    pub(crate) fn post(&self, path: &[&str]) -> Call {
        self.docker(Method::POST, path)
    }

    pub(crate) fn delete(&self, path: &[&str]) -> Call {
        self.docker(Method::DELETE, path)
    }

    /// Builds a request to a `/shoal/v1` endpoint. `names` replace the path's placeholders in
    /// braces.
    pub(crate) fn v1<A, Q, B>(
        &self,
        endpoint: &Endpoint<A, Q, B>,
        names: &[&str],
    ) -> V1Call<A, Q, B> {
        let method = match endpoint.operation.method {
            v1::Method::Get => Method::GET,
            v1::Method::Post => Method::POST,
            v1::Method::Put => Method::PUT,
            v1::Method::Delete => Method::DELETE,
        };
        let mut unused = names.iter();
        let segments = endpoint.operation.path.split('/').map(|segment| {
            let name = segment.starts_with('{').then(|| unused.next()).flatten();
            name.map_or_else(|| segment.to_owned(), |name| escaped(name))
        });
        let mut call =
            self.call(method, v1::PREFIX.to_owned() + &segments.collect::<Vec<_>>().join("/"));
        if names.contains(&"") {
            call.target = Err(CliError::EmptyName);
        }
        V1Call { call, types: PhantomData }
    }

    pub(crate) fn docker(&self, method: Method, path: &[&str]) -> Call {
        if path.contains(&"") {
            let target = Err(CliError::EmptyName);
            return Call { target, ..self.call(method, String::new()) };
        }
        let path: Vec<_> = path.iter().map(|segment| escaped(segment)).collect();
        self.call(method, format!("/v{}/{}", self.api_version, path.join("/")))
    }

    /// Builds a request for `path`, which is used unchanged and may include a query string.
    pub(crate) fn call(&self, method: Method, path: String) -> Call {
        Call {
            client: self.clone(),
            head: Request::builder().method(method).header(header::HOST, "shoal"),
            target: Ok(path),
            body: Ok(UnsyncBoxBody::default()),
        }
    }
}

/// A `/shoal/v1` request, typed by its response, query and body.
#[must_use]
pub(crate) struct V1Call<Answer, Query, Body> {
    call: Call,
    types: PhantomData<fn(Query, Body) -> Answer>,
}

impl<Answer, Query, Body> V1Call<Answer, Query, Body> {
    pub(crate) fn query(self, query: &Query) -> Self
    where
        Query: Serialize,
    {
        Self { call: self.call.query(query), ..self }
    }

    pub(crate) fn body(self, body: &Body) -> Self
    where
        Body: Serialize,
    {
        Self { call: self.call.body(body), ..self }
    }

    /// Modifies the underlying request, to add something that the endpoint's types don't describe,
    /// such as a header.
    pub(crate) fn with(self, change: impl FnOnce(Call) -> Call) -> Self {
        Self { call: change(self.call), ..self }
    }

    pub(crate) async fn send(self) -> Result<Answer>
    where
        Answer: DeserializeOwned,
    {
        self.call.json().await.map_err(CliError::explain_missing_route)
    }

    /// Returns the untyped request, for a response that is not a single JSON value.
    pub(crate) fn raw(self) -> Call {
        self.call
    }
}

/// A request builder. Encoding errors are reported when the request is sent.
#[must_use]
pub(crate) struct Call {
    client: Client,
    head: hyper::http::request::Builder,
    target: Result<String>,
    body: Result<UnsyncBoxBody<Bytes, io::Error>>,
}

impl Call {
    /// Adds to the query.
    pub(crate) fn query(self, query: &impl Serialize) -> Self {
        self.encoded_query(serde_json::to_value(query).and_then(query_string).map_err(unencodable))
    }

    /// Adds a parameter once for each value.
    pub(crate) fn repeated(self, name: &str, values: &[String]) -> Self {
        values.iter().fold(self, |call, value| call.query(&[(name, value.as_str())]))
    }

    fn encoded_query(self, query: Result<String>) -> Self {
        let target = self.target.and_then(|path| {
            let separator = if path.contains('?') { '&' } else { '?' };
            Ok(format!("{path}{separator}{}", query?))
        });
        Self { target, ..self }
    }

    /// A JSON body.
    pub(crate) fn body(self, body: &impl Serialize) -> Self {
        self.encoded_body(serde_json::to_vec(body).map_err(unencodable))
    }

    fn encoded_body(self, json: Result<Vec<u8>>) -> Self {
        let body = json.map(|json| Full::from(json).map_err(|never| match never {}).boxed_unsync());
        Self { head: self.head.header(header::CONTENT_TYPE, "application/json"), body, ..self }
    }

    pub(crate) fn raw_body(self, body: pool::Body) -> Self {
        Self { body: Ok(body), ..self }
    }

    pub(crate) fn archive(self, chunks: Chunks) -> Self {
        let body = Ok(StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync());
        Self { head: self.head.header(header::CONTENT_TYPE, "application/x-tar"), body, ..self }
    }

    pub(crate) fn registry_auth(self, auth: Option<AuthConfig>) -> Self {
        let Some(auth) = auth else { return self };
        self.json_header("X-Registry-Auth", &auth)
    }

    pub(crate) fn with_header(self, name: &str, value: &str) -> Self {
        Self { head: self.head.header(name, value.as_bytes()), ..self }
    }

    /// A header that holds JSON in base64.
    pub(crate) fn json_header(self, name: &str, value: &impl Serialize) -> Self {
        let json = serde_json::to_string(value).unwrap_or_default();
        let value = base64::engine::general_purpose::URL_SAFE.encode(json);
        Self { head: self.head.header(name, value), ..self }
    }

    /// Sends the request and waits for its whole response.
    pub(crate) async fn send(self) -> Result<()> {
        self.bytes().await.map(drop)
    }

    /// Sends a request whose response has no body in Docker, and returns any warnings that Shoal
    /// has put in the body.
    pub(crate) async fn warnings(self) -> Result<Vec<String>> {
        let answer: Updated = serde_json::from_slice(&self.bytes().await?).unwrap_or_default();
        Ok(answer.warnings.unwrap_or_default())
    }

    /// Sends the request and decodes its response.
    pub(crate) async fn json<T: DeserializeOwned>(self) -> Result<T> {
        decode(&self.bytes().await?)
    }

    /// Sends the request and returns as soon as the headers have come. Each line of the body is one
    /// value.
    pub(crate) async fn json_lines<T: DeserializeOwned>(
        self,
    ) -> Result<BoxStream<'static, Result<T>>> {
        let codec = LinesCodec::new_with_max_length(self.client.answer_bytes_max());
        let lines = FramedRead::new(StreamReader::new(self.followed().await?), codec);
        Ok(lines.map(|line| decode(line.map_err(protocol)?.as_bytes())).boxed())
    }

    /// Sends the request and returns one header of its response.
    pub(crate) async fn header(self, name: &str) -> Result<header::HeaderValue> {
        let value = self.response().await?.headers_mut().remove(name);
        value.ok_or_else(|| CliError::Protocol(format!("the header `{name}` is missing")))
    }

    /// Sends the request, and returns the headers and the body of its response.
    pub(crate) async fn headers_and_chunks(self) -> Result<(header::HeaderMap, Chunks)> {
        let (head, body) = self.response().await?.into_parts();
        Ok((head.headers, body.into_data_stream().map_err(io::Error::other).boxed()))
    }

    pub(crate) async fn chunks(self) -> Result<Chunks> {
        Ok(self.headers_and_chunks().await?.1)
    }

    /// Like [`Self::chunks`], for a stream that may be idle for a long time. It fails once the
    /// client has failed over to another manager.
    pub(crate) async fn followed(self) -> Result<Chunks> {
        let (mut head, body) = self.response().await?.into_parts();
        let chunks = body.into_data_stream().map_err(io::Error::other).boxed();
        Ok(match head.extensions.remove::<Origin>() {
            Some(origin) => origin.attend(chunks),
            None => chunks,
        })
    }

    /// Sends the request and takes over its connection, for `attach` and `exec`.
    pub(crate) async fn upgrade(self) -> Result<TokioIo<Upgraded>> {
        self.upgrade_to("tcp").await
    }

    /// Like [`Self::upgrade`], for the session of a build.
    pub(crate) async fn session(self, id: &str) -> Result<TokioIo<Upgraded>> {
        let head = self.head.header("X-Docker-Expose-Session-Uuid", id);
        Self { head, ..self }.upgrade_to("h2c").await
    }

    async fn upgrade_to(self, name: &str) -> Result<TokioIo<Upgraded>> {
        let head = self.head.header(header::CONNECTION, "Upgrade").header(header::UPGRADE, name);
        let response = Self { head, ..self }.response().await?;
        hyper::upgrade::on(response).await.map(TokioIo::new).map_err(protocol)
    }

    pub(crate) async fn bytes(self) -> Result<Bytes> {
        let bytes_max = self.client.answer_bytes_max();
        whole(self.response().await?, bytes_max).await
    }

    /// Sends the request, and converts an error response to an error. "Not modified" is not an
    /// error: the object was already in the wanted state.
    fn response(self) -> BoxFuture<'static, Result<Response<Incoming>>> {
        Box::pin(async move {
            let client = self.client.clone();
            let response = self.exchange().await?;
            client.has_had_answer.store(true, Ordering::Relaxed);
            if response.status() >= StatusCode::BAD_REQUEST {
                return Err(refused(&client, response).await);
            }
            Ok(response)
        })
    }

    /// Sends the request and returns the response, even if it has an error status.
    pub(crate) fn exchange(self) -> BoxFuture<'static, Result<Response<Incoming>>> {
        Box::pin(async move {
            let request = self.head.uri(self.target?).body(self.body?).map_err(unencodable)?;
            if self.client.debug {
                eprintln!("{} {} at {}", request.method(), request.uri(), self.client.dialer.host);
            }
            let Client { dialer, far_end, .. } = &self.client;
            let Some(far_end) = far_end else { return self.client.send(request).await };
            let carrier = Box::new(self.client.tunnel_to(far_end).await?);
            pool::exchange(&dialer.host, connection::tunnel::through(carrier), request).await
        })
    }
}

/// Most responses deserialize directly. The others, such as one with `null` for a list, are decoded
/// by Go's JSON rules.
fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    let body = if body.is_empty() { b"null" } else { body };
    serde_json::from_slice(body).or_else(|_| {
        let document = serde_json::from_slice(body).map_err(protocol)?;
        Ok(shoal_wire::go::decode(document).map_err(protocol)?.value)
    })
}

pub(crate) fn protocol(err: impl std::error::Error + 'static) -> CliError {
    CliError::Protocol(chain(&err))
}

fn unencodable(err: impl std::error::Error) -> CliError {
    CliError::Usage(format!("failed to encode the request: {err}"))
}

/// Returns the error in a failed response. Its body is `{"message": …}`, as everywhere in Docker's
/// API.
async fn refused(client: &Client, response: Response<Incoming>) -> CliError {
    let status = response.status();
    let word = response.headers().get(ERROR_CODE_HEADER).and_then(|word| word.to_str().ok());
    // The error code is optional: Docker's daemon sends none, and a newer daemon may send a code
    // that this client does not know.
    let code = word.map(ErrorCode::from_word).filter(|code| *code != ErrorCode::Unknown);
    let code = code.unwrap_or(ErrorCode::of_status(status.as_u16()));
    let body = match whole(response, client.answer_bytes_max()).await {
        Ok(body) => body,
        Err(error) => return error,
    };
    let message = serde_json::from_slice::<ErrorResponse>(&body)
        .ok()
        .and_then(|error| shoal_wire::go::non_empty(error.message))
        .unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    let message = match client.far_end {
        Some(_) => printable(&message, TASK_MESSAGE_CHARS_MAX),
        None => message,
    };
    CliError::Daemon { status, code, message }
}

async fn whole(response: Response<Incoming>, bytes_max: usize) -> Result<Bytes> {
    let body = http_body_util::Limited::new(response.into_body(), bytes_max).collect().await;
    Ok(body.map_err(|err| CliError::Protocol(chain(&*err)))?.to_bytes())
}

/// Encodes a struct or a list of pairs. Absent values are left out.
fn query_string(query: Value) -> serde_json::Result<String> {
    let pairs: Vec<(String, Value)> = match query {
        Value::Object(fields) => fields.into_iter().collect(),
        Value::Null => Vec::new(),
        pairs => serde_json::from_value(pairs)?,
    };
    let given = pairs.into_iter().filter_map(|(name, value)| match value {
        Value::Null => None,
        Value::String(text) => Some((name, text)),
        other => Some((name, other.to_string())),
    });
    Ok(form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish())
}

/// Escapes a part of a path or of a query.
fn escaped(text: &str) -> String {
    text.bytes().fold(String::new(), |mut out, byte| {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            out.push(char::from(byte));
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
        out
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_escaped_and_omit_absent_values() {
        let fields = serde_json::json!({"all": true, "name": "a&b c", "signal": null, "t": -1});
        assert_eq!(query_string(fields).unwrap(), "all=true&name=a%26b+c&t=-1");
        let pairs = serde_json::json!([["w", 80], ["x", null], ["h", ""]]);
        assert_eq!(query_string(pairs).unwrap(), "w=80&h=");
    }
}
