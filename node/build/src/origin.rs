//! Decides whether a build gets an image from this node or from a registry. All image names in a
//! build are resolved here.

use crate::error::{BuildError, invalid};
use crate::options::BuildOptions;
use shoal_engine::NetworkMode;
use shoal_image::{Image, ImageStore, Reach, Reference};
use shoal_model::image::stack_images::{name_in, parse_unambiguous, stack_of};

/// Returns the local image with this name or id, if the build may use it.
pub(crate) fn local(store: &ImageStore, name: &str, options: &BuildOptions) -> Option<Image> {
    let Some(scope) = &options.scope else { return store.resolve(name).ok() };
    if let Some(own) = own(store, name, options) {
        return Some(own);
    }
    let allowed = parse_unambiguous(name).filter(|reference| scope.allows(reference))?;
    let image = store.resolve(name).ok()?;
    (stack_of(&allowed).is_some() || image.is_in_repository_of(&allowed)).then_some(image)
}

/// Looks up an image that belongs to the stack that the build is confined to. `name` may also be
/// the name under which a Compose file built the image.
pub(crate) fn own(store: &ImageStore, name: &str, options: &BuildOptions) -> Option<Image> {
    let stack = options.stack()?;
    let renamed = Reference::parse(name).ok().and_then(|name| name_in(stack, &name).ok());
    let names = renamed.map(|name| name.to_string()).into_iter().chain([name.to_owned()]);
    names.filter_map(|name| store.resolve(&name).ok()).find(|image| image.stack() == Some(stack))
}

/// The servers that the build may download from.
pub(crate) fn reach(options: &BuildOptions) -> Reach {
    if options.scope.is_some() { Reach::Public } else { Reach::Anywhere }
}

/// Returns the servers that an ADD may download from. A Dockerfile may be untrusted, so ADD may
/// reach this machine's loopback interface only if the build's RUN steps can.
pub(crate) fn add_reach(options: &BuildOptions) -> Reach {
    let has_host_network =
        options.allow_host_network || options.host.network_mode == NetworkMode::Host;
    match reach(options) {
        Reach::Anywhere if !has_host_network => Reach::NotLocal,
        other => other,
    }
}

/// Returns the servers from which the build may request the image `name`.
pub(crate) fn registry_reach(options: &BuildOptions, name: &Reference) -> Reach {
    let is_allowed = options.scope.as_ref().is_some_and(|scope| scope.allows(name));
    if is_allowed { Reach::Anywhere } else { reach(options) }
}

/// Returns the error for an image that no registry provided. The error is the same whether or not
/// this node has the image.
pub(crate) fn unavailable(name: &str, options: &BuildOptions, why: impl ToString) -> BuildError {
    let why = why.to_string();
    let reference = parse_unambiguous(name).filter(|name| stack_of(name).is_none());
    match (&options.scope, reference) {
        (Some(scope), Some(reference)) if !scope.allows(&reference) => invalid(format!(
            "{why}; a build for a stack can use other images only from public registries. If this \
             image is in the cluster or a private registry, ask an admin to run `shoal stack \
             allow {} --image {}` (to cover the stack's previews too, replace its name with a \
             prefix that ends in `*`)",
            scope.stack,
            reference.familiar_name()
        )),
        (Some(scope), None) => invalid(format!("stack `{}` has no image `{name}`", scope.stack)),
        _ => invalid(why),
    }
}
