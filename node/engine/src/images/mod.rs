//! Images. One actor tracks the pulls in progress, and each pull has its own actor, so that
//! concurrent requests for the same image share one download.

pub(crate) mod base_layer;
pub(crate) mod rootfs;

use crate::actors::{AbortOnPanic, MAILBOX_CAPACITY, message};
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::event::bus::{self, EventBus};
use crate::event::{Author, By, Event, EventType};
use actix::{
    Actor, ActorContext as _, ActorFutureExt as _, Addr, AsyncContext as _, Context, Handler,
    ResponseFuture, WrapFuture as _,
};
use shoal_image::{
    CreateError, Image, ImageStore, Progress, ProgressSink, Reference, RegistryAuth, ResolveError,
};
use shoal_model::spec::Platform;
use std::collections::BTreeMap;
use tokio::sync::{broadcast, oneshot};

/// The maximum number of progress events by which a pull's listener may lag behind. A slower
/// listener only loses byte counts.
const PROGRESS_EVENTS_MAX: usize = 512;

/// The parameters of a pull.
#[derive(Clone)]
pub(crate) struct PullRequest {
    pub(crate) reference: Reference,
    pub(crate) platform: Platform,
    pub(crate) auth: Option<RegistryAuth>,
}

/// The image store's actor.
pub(crate) struct ImageActor {
    store: ImageStore,
    runtime: tokio::runtime::Handle,
    events: Addr<EventBus>,
    pulls: BTreeMap<String, Addr<PullActor>>,
    _guard: AbortOnPanic,
}

impl ImageActor {
    pub(crate) fn new(
        store: ImageStore,
        runtime: tokio::runtime::Handle,
        events: Addr<EventBus>,
    ) -> Self {
        Self { store, runtime, events, pulls: BTreeMap::new(), _guard: AbortOnPanic::default() }
    }
}

impl Actor for ImageActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
    }
}

/// Joins the pull of that image that is in progress, or starts a new pull.
pub(crate) struct Pull(pub(crate) PullRequest, pub(crate) ProgressSinkSlot);
message!(Pull => Result<PullAnswer, actix::MailboxError>);

impl Handler<By<Pull>> for ImageActor {
    type Result = ResponseFuture<Result<PullAnswer, actix::MailboxError>>;

    fn handle(
        &mut self,
        By(Pull(request, progress), author): By<Pull>,
        ctx: &mut Self::Context,
    ) -> Self::Result {
        // The message is queued immediately, so the pull actor is certain to receive it: a pull
        // actor stops only after this actor has replied to its `PullEnded` message.
        Box::pin(self.find_pull(request, author, ctx).send(JoinPull(progress)))
    }
}

impl ImageActor {
    fn find_pull(
        &mut self,
        request: PullRequest,
        author: Author,
        ctx: &mut Context<Self>,
    ) -> Addr<PullActor> {
        let platform = &request.platform;
        let key =
            format!("{} {}/{}", request.reference.familiar(), platform.os, platform.architecture);
        if let Some(known) = self.pulls.get(&key)
            && known.connected()
        {
            return known.clone();
        }
        let address = PullActor {
            store: self.store.clone(),
            runtime: self.runtime.clone(),
            events: self.events.clone(),
            request,
            author,
            listeners: broadcast::Sender::new(PROGRESS_EVENTS_MAX),
            waiting: Vec::new(),
            answer: None,
            parent: ctx.address(),
            key: key.clone(),
            _guard: AbortOnPanic::default(),
        }
        .start();
        self.pulls.insert(key, address.clone());
        address
    }
}

struct PullEnded(String);
message!(PullEnded => ());

impl Handler<PullEnded> for ImageActor {
    type Result = ();

    fn handle(&mut self, message: PullEnded, _: &mut Self::Context) {
        self.pulls.remove(&message.0);
    }
}

/// The result that one client of a pull receives.
type PullAnswer = Result<Image, (ErrorKind, String)>;

/// The actor that runs one pull.
pub(crate) struct PullActor {
    store: ImageStore,
    runtime: tokio::runtime::Handle,
    events: Addr<EventBus>,
    request: PullRequest,
    /// The first client that asked for this pull.
    author: Author,
    listeners: broadcast::Sender<Progress>,
    waiting: Vec<oneshot::Sender<PullAnswer>>,
    /// The result of the pull, for clients that join just after it has ended.
    answer: Option<PullAnswer>,
    parent: Addr<ImageActor>,
    key: String,
    _guard: AbortOnPanic,
}

impl Actor for PullActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let store = self.store.clone();
        let request = self.request.clone();
        let listeners = self.listeners.clone();
        let events = self.events.clone();
        let author = self.author.clone();
        let work = shoal_spawn::spawn_on(&self.runtime, async move {
            let sink = ProgressSink::new(move |event| {
                // With no listeners, the event can be dropped.
                drop(listeners.send(event));
            });
            let PullRequest { reference, platform, auth } = request;
            let pulled = store.pull(&reference, &platform, auth, sink).await;
            match pulled {
                Ok(image) => {
                    let name = reference.familiar();
                    let event = Event::new(EventType::Image, "pull", &name, crate::clock::now())
                        .with("name", &name);
                    bus::publish(&events, event.by(author)).await;
                    Ok(image)
                }
                Err(err) => {
                    let kind = if err.is_retryable() {
                        ErrorKind::Unavailable
                    } else {
                        ErrorKind::NotFound
                    };
                    Err((kind, chain(&err)))
                }
            }
        });
        ctx.spawn(work.into_actor(self).then(|pulled, actor, _| {
            let answer = pulled
                .unwrap_or_else(|_| Err((ErrorKind::Internal, "the pull was aborted".to_owned())));
            for client in actor.waiting.drain(..) {
                // The error is ignored, because a client that has disconnected needs no result.
                drop(client.send(answer.clone()));
            }
            actor.answer = Some(answer);
            let parent = actor.parent.clone();
            let key = actor.key.clone();
            async move { parent.send(PullEnded(key)).await }
                .into_actor(actor)
                .map(|_, _, ctx: &mut Context<Self>| ctx.stop())
        }));
    }
}

/// Subscribes a client to a pull's progress, and waits for the pull to finish.
struct JoinPull(ProgressSinkSlot);
message!(JoinPull => PullAnswer);

/// The channel on which a client receives the progress.
pub(crate) type ProgressSinkSlot = tokio::sync::mpsc::Sender<Progress>;

impl Handler<JoinPull> for PullActor {
    type Result = ResponseFuture<PullAnswer>;

    fn handle(&mut self, message: JoinPull, _: &mut Self::Context) -> Self::Result {
        if let Some(answer) = &self.answer {
            return Box::pin(std::future::ready(answer.clone()));
        }
        let mut progress = self.listeners.subscribe();
        let (sender, receiver) = oneshot::channel();
        self.waiting.push(sender);
        Box::pin(async move {
            let forward = async {
                loop {
                    match progress.recv().await {
                        Ok(event) => {
                            if message.0.send(event).await.is_err() {
                                break;
                            }
                        }
                        Err(broadcast::error::RecvError::Lagged(_)) => {}
                        Err(broadcast::error::RecvError::Closed) => break,
                    }
                }
                std::future::pending::<PullAnswer>().await
            };
            tokio::select! {
                biased;
                // The last progress events are delivered before the result.
                answer = forward => answer,
                answer = receiver => answer.unwrap_or_else(|_| Err((ErrorKind::Unavailable, "the pull was stopped".to_owned()))),
            }
        })
    }
}

/// Converts a failed image lookup into an error with Docker's wording.
pub(crate) fn resolve_error(name: &str, err: ResolveError) -> EngineError {
    match err {
        ResolveError::NotFound { .. } => {
            EngineError::NoSuch { object: "image", name: with_tag(name) }
        }
        ResolveError::Platform { .. } => image_error(ErrorKind::NotFound)(&err),
        // Programs compare the whole error message, so only the inner error is passed on.
        ResolveError::Reference { err, .. } => image_error(ErrorKind::InvalidArgument)(&err),
        other => image_error(ErrorKind::InvalidArgument)(&other),
    }
}

fn with_tag(name: &str) -> String {
    match Reference::parse(name) {
        Ok(reference) if !name.starts_with("sha256:") => reference.familiar(),
        _ => name.to_owned(),
    }
}

/// Wraps an image store error with its error kind.
pub(crate) fn image_error<E: std::error::Error + 'static>(
    kind: ErrorKind,
) -> impl Fn(&E) -> EngineError {
    move |err| EngineError::Image { kind, message: chain(err) }
}

impl From<CreateError> for EngineError {
    fn from(err: CreateError) -> Self {
        let is_ours = matches!(
            err,
            CreateError::Content(_)
                | CreateError::Thread(_)
                | CreateError::Layer(shoal_image::LayerError::Content(_))
        );
        image_error(if is_ours { ErrorKind::Internal } else { ErrorKind::InvalidArgument })(&err)
    }
}

/// Parses a name that is to be assigned to an image.
pub fn new_tag(text: &str) -> Result<Reference> {
    let name =
        Reference::parse(text).map_err(|err| image_error(ErrorKind::InvalidArgument)(&err))?;
    let message = match name.familiar_name().as_str() {
        _ if name.digest().is_some() => "refusing to create a tag with a digest reference",
        "sha256" => "refusing to create an ambiguous tag using digest algorithm as name",
        "scratch" => "'scratch' is a reserved name",
        _ => return Ok(name),
    };
    Err(EngineError::Image { kind: ErrorKind::InvalidArgument, message: message.to_owned() })
}

/// An event about an image, with its labels.
pub(crate) fn image_event(image: &Image, action: &str, name: Option<&Reference>) -> Event {
    let id = image.id.to_string();
    let mut event = Event::new(EventType::Image, action, &id, crate::clock::now());
    for (key, value) in image.config.labels_of_config().into_iter().flatten() {
        event = event.with(key, value);
    }
    event.with("name", name.map_or(id, Reference::familiar))
}
