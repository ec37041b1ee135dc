//! Exports the result of a build to the node's image store, to a registry, or to the client.

use super::job::Attributes;
use super::job::{BuildRequest, Job, Typed};
use super::progress::Vertex;
use super::session::Session;
use crate::client::Client as _;
use crate::error::BuildError;
use crate::finish::Built;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use shoal_buildkit::filesync::{self, Trees};
use shoal_buildkit::grpc::{Result, Status};
use shoal_engine::EngineHandle;
use shoal_image::{Codec, Digest, Form, Image, ProgressSink, Push, Reference};
use shoal_tree::tar_stream;
use std::sync::Arc;

/// The settings of one `--output` option.
pub(crate) struct Export {
    kind: Kind,
    names: Vec<Reference>,
    push: bool,
    codec: Codec,
    form: Form,
    /// Whether each platform gets its own directory. With `None`, it does only if there are several
    /// platforms.
    splits: Option<bool>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Image,
    /// An image archive as `save` writes it, which is both an OCI layout and an archive in Docker's
    /// format.
    ImageArchive,
    /// An OCI layout in a directory.
    Layout,
    Tar,
    Local,
}

impl Export {
    pub(crate) fn all(request: &BuildRequest) -> Result<Vec<Self>> {
        request.exporters.iter().filter(|(kind, _)| kind != "cacheonly").map(Self::parse).collect()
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
        let names = Vec::new();
        let form = Form::default();
        let mut export = Self { kind, names, push: false, codec: Codec::Gzip, form, splits: None };
        for (key, value) in attributes {
            match (key.as_str(), value.as_str()) {
                ("name", names) => {
                    let names = names.split(',').filter(|name| !name.is_empty());
                    export.names = names
                        .map(shoal_engine::new_tag)
                        .collect::<Result<_, _>>()
                        .map_err(BuildError::from)?;
                }
                ("push", "true" | "1" | "") if kind == Kind::Image => export.push = true,
                ("compression", "gzip") if kind == Kind::Image => {}
                ("compression", "zstd") if kind == Kind::Image => export.codec = Codec::Zstd,
                // The bollard client library sends this to mean that the daemon should keep the
                // image.
                ("type", "docker") if kind == Kind::Image => {}
                ("tar", "false") if kind == Kind::ImageArchive => export.kind = Kind::Layout,
                ("oci-mediatypes", "false") => export.form.has_docker_types = true,
                ("platform-split", "true" | "false") => export.splits = Some(value == "true"),
                _ if key.starts_with("annotation") => {
                    export.form.annotate(key, value).map_err(Status::unsupported)?;
                }
                // These options need no action here: either the client handles them, or they
                // request what the builder does anyway.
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
                | ("push" | "oci-artifact", "false")
                | ("mode", "copy") => {}
                _ => {
                    return Err(Status::unsupported(format!(
                        "`{key}={value}` is not supported in an output of type `{name}`"
                    )));
                }
            }
        }
        if export.push && export.names.is_empty() {
            return Err(Status::invalid(
                "a push needs a name: add --tag, or `name=` to the output",
            ));
        }
        if export.form.has_docker_types && export.codec == Codec::Zstd {
            return Err(Status::invalid(
                "zstd needs OCI's media types: leave out `oci-mediatypes=false`",
            ));
        }
        Ok(export)
    }

    pub(crate) const fn pushes(&self) -> bool {
        self.push
    }

    pub(crate) fn takes_files(&self) -> bool {
        matches!(self.kind, Kind::Tar | Kind::Local)
    }

    /// Returns the image format that the outputs request. A build creates one image for all of its
    /// outputs, so they must request the same format.
    pub(crate) fn form(exports: &[Self]) -> Result<Form> {
        let mut images = exports.iter().filter(|one| !one.takes_files());
        let form = images.next().map(|first| first.form.clone()).unwrap_or_default();
        if images.any(|other| other.form != form) {
            return Err(Status::unsupported(
                "the outputs of one build must have the same annotations and `oci-mediatypes`",
            ));
        }
        Ok(form)
    }

    /// Returns the names of the image on this node, or `None` if no export stores the image on this
    /// node.
    pub(crate) fn local_names(exports: &[Self]) -> Option<Vec<Reference>> {
        let kept = exports.iter().filter(|export| export.kind == Kind::Image);
        kept.map(|export| export.names.clone()).reduce(|all, more| [all, more].concat())
    }
}

/// Runs all exports, and returns the values that clients write into their metadata file.
pub async fn export(
    engine: &EngineHandle,
    job: &Arc<Job>,
    session: Option<&Session>,
    built: &Built,
) -> Result<Attributes> {
    let image = &built.image;
    let platforms = built.files.as_slice();
    let mut response = Attributes::new();
    response.extend(built.cache.as_ref().map(|top| ("cache.manifest".to_owned(), top.to_string())));
    for (number, export) in Export::all(&job.request)?.iter().enumerate() {
        let title = match export.kind {
            Kind::Image => "exporting to image",
            Kind::ImageArchive => "exporting to image archive",
            Kind::Tar => "exporting to client tarball",
            Kind::Local | Kind::Layout => "exporting to client directory",
        };
        let vertex = Vertex::start(job, title.to_owned());
        let work = Exporting { engine, job, session, image, platforms, vertex: &vertex, number };
        response.extend(vertex.close(job.unless_cancelled(work.run(export)).await)?);
    }
    Ok(response)
}

struct Exporting<'a> {
    engine: &'a EngineHandle,
    session: Option<&'a Session>,
    job: &'a Job,
    image: &'a Image,
    platforms: &'a [Image],
    vertex: &'a Vertex,
    number: usize,
}

impl Exporting<'_> {
    async fn run(&self, export: &Export) -> Result<Attributes> {
        let image = self.image;
        let names = &export.names;
        let session =
            self.session.ok_or_else(|| Status::invalid("this output requires a client session"));
        let store = self.engine.image_store();
        let (top, tar) = match export.kind {
            Kind::Image => return self.keep(export).await,
            Kind::ImageArchive => (
                Some(store.variants(image).map_err(std::io::Error::other)?.layout().1),
                store.save_as(image, names).map_err(std::io::Error::other)?,
            ),
            Kind::Layout => {
                let top = session?.put_image("export", store, image).await?;
                let mut response = self.describe(top["digest"].as_str().unwrap_or_default(), names);
                let top = STANDARD.encode(top.to_string());
                response.insert("containerimage.descriptor".to_owned(), top);
                return Ok(response);
            }
            Kind::Tar => {
                let trees = self.trees(export).await?;
                (None, tar_stream(move |sink| filesync::pack(&trees, sink)))
            }
            Kind::Local => {
                let trees = self.trees(export).await?;
                let bytes = session?.send_directory(self.number, trees).await?;
                self.vertex.report("copying files", [bytes, 0], true);
                return Ok(Attributes::new());
            }
        };
        let bytes = session?.send_file(self.number, tar).await?;
        self.vertex.report("sending tarball", [bytes, 0], true);
        let digest = top.as_ref().and_then(|top| top["digest"].as_str());
        Ok(digest.map(|digest| self.describe(digest, names)).unwrap_or_default())
    }

    async fn trees(&self, export: &Export) -> Result<Trees> {
        let has_several = self.platforms.len() > 1;
        let splits = export.splits.unwrap_or(has_several);
        let mut trees = Trees::new();
        if has_several && !splits {
            return Err(Status::unsupported("`platform-split=false` needs a single platform"));
        }
        for image in self.platforms {
            let name = if splits { image.platform().to_string() } else { String::new() };
            trees.push((
                name.replace('/', "_"),
                self.engine.mount_image(image, None).await.map_err(BuildError::from)?,
            ));
        }
        trees.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(trees)
    }

    /// Reports the image's names, and pushes it if the export asks for that. The builder has listed
    /// and named the image already.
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
        let auth = match (self.job.request.credentials.get(name.registry()), self.session) {
            (None, Some(session)) => session.credentials(name.registry()).await,
            (given, _) => given.cloned(),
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
                pushed = &mut pushing => break pushed.map_err(BuildError::from)?.digest,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_for_the_daemon_may_have_the_attribute_type_docker() {
        let parse = |name: &str, kind: &str| {
            let attributes = Attributes::from([("type".to_owned(), kind.to_owned())]);
            Export::parse(&(name.to_owned(), attributes))
        };
        assert!(parse("moby", "docker").is_ok_and(|export| export.kind == Kind::Image));
        assert!(parse("moby", "registry").is_err());
        assert!(parse("local", "docker").is_err());
    }
}
