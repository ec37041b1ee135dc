//! Where the result of a build goes: among the node's images, to a registry, or to the client.

use super::grpc::{Result, Status};
use super::job::{Job, Order, Typed};
use super::progress::Vertex;
use super::proto::Attributes;
use super::session::Session;
use shoal_build::Client as _;
use shoal_engine::EngineHandle;
use shoal_engine::image::tree::{Packer, tar_stream};
use shoal_engine::image::{Codec, Digest, Image, ProgressSink, Push, Reference};
use std::sync::Arc;

/// One `--output`.
pub(crate) struct Export {
    kind: Kind,
    names: Vec<Reference>,
    push: bool,
    codec: Codec,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Image,
    /// As `save` writes it: an OCI layout and Docker's format in one.
    ImageArchive,
    Tar,
    Local,
}

impl Export {
    pub(crate) fn all(order: &Order) -> Result<Vec<Self>> {
        order.exporters.iter().filter(|(kind, _)| kind != "cacheonly").map(Self::parse).collect()
    }

    fn parse((name, attributes): &Typed) -> Result<Self> {
        let kind = match name.as_str() {
            "moby" | "image" => Kind::Image,
            "oci" | "docker" => Kind::ImageArchive,
            "tar" => Kind::Tar,
            "local" => Kind::Local,
            _ => {
                return Err(Status::unsupported(format!(
                    "the output type `{name}` is not supported: use image, local, tar, oci or docker"
                )));
            }
        };
        let mut export = Self { kind, names: Vec::new(), push: false, codec: Codec::Gzip };
        for (key, value) in attributes {
            match (key.as_str(), value.as_str()) {
                ("name", names) => {
                    let names = names.split(',').filter(|name| !name.is_empty());
                    export.names = names.map(shoal_engine::new_tag).collect::<Result<_, _>>()?;
                }
                ("push", "true" | "1" | "") if kind == Kind::Image => export.push = true,
                ("compression", "gzip") if kind == Kind::Image => {}
                ("compression", "zstd") if kind == Kind::Image => export.codec = Codec::Zstd,
                // These are the client's own, or ask for what is done in any case.
                (
                    "prefer-image-digest"
                    | "buildinfo-attrs"
                    | "unpack"
                    | "load"
                    | "context"
                    | "dest",
                    _,
                )
                | ("tar" | "store" | "oci-mediatypes" | "rewrite-timestamp", "true")
                | ("push" | "platform-split", "false")
                | ("mode", "copy") => {}
                _ => {
                    return Err(Status::unsupported(format!(
                        "`{key}={value}` is not supported in an output of type `{name}`"
                    )));
                }
            }
        }
        Ok(export)
    }

    /// The names of the image on this node; `None`: no export keeps it here.
    pub(crate) fn local_names(exports: &[Self]) -> Option<Vec<Reference>> {
        let kept = exports.iter().filter(|export| export.kind == Kind::Image);
        kept.map(|export| export.names.clone()).reduce(|all, more| [all, more].concat())
    }
}

/// Carries out all exports, and returns what clients write into their metadata file.
pub(crate) async fn export(
    engine: &EngineHandle,
    job: &Arc<Job>,
    session: Option<&Session>,
    image: &Image,
) -> Result<Attributes> {
    let mut response = Attributes::new();
    for (number, export) in Export::all(&job.order)?.iter().enumerate() {
        let title = match export.kind {
            Kind::Image => "exporting to image",
            Kind::ImageArchive => "exporting to image archive",
            Kind::Tar => "exporting to client tarball",
            Kind::Local => "exporting to client directory",
        };
        let vertex = Vertex::start(job, title.to_owned());
        let work = Exporting { engine, session, image, vertex: &vertex, number };
        response.extend(vertex.close(job.unless_cancelled(work.run(export)).await)?);
    }
    Ok(response)
}

struct Exporting<'a> {
    engine: &'a EngineHandle,
    session: Option<&'a Session>,
    image: &'a Image,
    vertex: &'a Vertex,
    number: usize,
}

impl Exporting<'_> {
    async fn run(&self, export: &Export) -> Result<Attributes> {
        let (image, names) = (self.image, &export.names);
        let session = self.session.ok_or_else(|| Status::invalid("this output needs a session"));
        let (digest, tar) = match export.kind {
            Kind::Image => return self.keep(export).await,
            Kind::ImageArchive => (
                Some(&image.manifest),
                self.engine.image_store().save_as(image, names).map_err(std::io::Error::other)?,
            ),
            Kind::Tar => {
                let root = self.engine.mount_image(image, None).await?;
                let tar = tar_stream(move |sink| {
                    let mut packer = Packer::new(sink);
                    root.top()?.walk(&mut |path, node| {
                        if path.is_empty() {
                            Ok(true)
                        } else {
                            packer.add(path, node).map(|()| true)
                        }
                    })
                });
                (None, tar)
            }
            Kind::Local => {
                let root = self.engine.mount_image(image, None).await?;
                return session?
                    .send_directory(self.number, root)
                    .await
                    .map(|()| Attributes::new());
            }
        };
        let bytes = session?.send_file(self.number, tar).await?;
        self.vertex.report("sending tarball", [bytes, 0], true);
        Ok(digest.map(|digest| self.describe(&digest.to_string(), names)).unwrap_or_default())
    }

    /// The builder has listed and named the image already.
    async fn keep(&self, export: &Export) -> Result<Attributes> {
        self.vertex.report(&format!("writing image {}", self.image.id), [0, 0], true);
        let mut digest = self.image.id.clone();
        for name in &export.names {
            self.vertex.report(&format!("naming to {name}"), [0, 0], true);
            if export.push {
                digest = self.push(name, export.codec).await?;
            }
        }
        Ok(self.describe(&digest.to_string(), &export.names))
    }

    async fn push(&self, name: &Reference, codec: Codec) -> Result<Digest> {
        let auth = match self.session {
            Some(session) => session.credentials(name.registry()).await,
            None => None,
        };
        let (sink, mut events) = ProgressSink::channel();
        let mut pushing = Box::pin(self.engine.image_push(
            self.image,
            name,
            Push { auth, platform: None, codec },
            sink,
        ));
        let digest = loop {
            tokio::select! {
                biased;
                Some(event) = events.recv() => self.vertex.transfer(&event),
                pushed = &mut pushing => break pushed?.digest,
            }
        };
        self.vertex.report(&format!("pushing manifest for {name}@{digest}"), [0, 0], true);
        Ok(digest)
    }

    fn describe(&self, digest: &str, names: &[Reference]) -> Attributes {
        let names: Vec<_> = names.iter().map(Reference::to_string).collect();
        let pairs = [
            ("containerimage.digest", digest.to_owned()),
            ("containerimage.config.digest", self.image.id.to_string()),
            ("image.name", names.join(",")),
        ];
        let given = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        given.map(|(key, value)| (key.to_owned(), value)).collect()
    }
}
