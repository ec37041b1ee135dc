//! Decides which images a stack's services may run when the caller is not an admin. Does no I/O.
//! See docs/reference/deployer-images.md.
//!
//! A node will run any locally stored image, given its name, id or digest. So a service may refer
//! only to an image that already belongs to its stack, one that an admin has allowed, or a digest
//! whose source the leader can verify.

use shoal_model::ServiceSpec;
use shoal_model::access::allowance::Allowed;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::{self, parse_unambiguous, stack_of};
use shoal_model::primitives::error::printable;
use shoal_store::State;
use std::collections::BTreeSet;

const NAME_CHARS_MAX: usize = 400;

/// A condition that must be verified outside the store before a service may run an image.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proof {
    /// The image with this digest can be pulled from a public registry with the caller's own
    /// credentials.
    Pullable(Reference),
    /// The repository is allowed, so the cluster or its registry must have this digest in that
    /// repository.
    InRepository(Reference),
}

/// Why a stack may not run an image. None of these depends on whether the image exists.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageRefusal {
    #[error(
        "image `{0}` is not a valid name, or could be mistaken for an id: use a name with a tag"
    )]
    NotAName(String),
    #[error("image `{image}` does not belong to stack `{stack}`: build it for that stack")]
    OtherStack { image: String, stack: String },
    #[error(
        "image `{repository}` has no digest from a public registry: let the client resolve the \
         digest; for an image in the cluster or in a private registry, an admin can run `shoal \
         stack allow {stack} --image {repository}`"
    )]
    Unpinned { repository: String, stack: String },
    #[error(
        "image `{repository}` is no longer allowed: unless it is public, an admin can run `shoal stack allow {stack} \
         --image {repository}`"
    )]
    Withdrawn { repository: String, stack: String },
}

impl ImageRefusal {
    /// Whether an admin can override the refusal with an exception.
    pub(crate) const fn has_remedy(&self) -> bool {
        matches!(self, Self::Unpinned { .. } | Self::Withdrawn { .. })
    }
}

/// Checks that a service in `stack` may use `image`. For a new spec, the caller must also verify
/// the [`proof`].
pub(crate) fn check(state: &State, stack: &str, image: &str) -> Result<(), ImageRefusal> {
    proof(state, stack, image).map(drop)
}

/// Like `check`, but also returns the condition that must still be verified outside the store, if
/// any.
pub fn proof(state: &State, stack: &str, image: &str) -> Result<Option<Proof>, ImageRefusal> {
    match evaluate(stack, image, allowed_patterns(state, stack)) {
        Ok(None) => Ok(None),
        _ if is_in_use(state, stack, image) => Ok(None),
        outcome => outcome,
    }
}

fn evaluate<'a>(
    stack: &str,
    image: &str,
    mut allowed: impl Iterator<Item = &'a str>,
) -> Result<Option<Proof>, ImageRefusal> {
    let name = parse_unambiguous(image);
    let name = name.ok_or_else(|| ImageRefusal::NotAName(printable(image, NAME_CHARS_MAX)))?;
    let is_allowed = allowed.any(|pattern| stack_images::matches(pattern, &name));
    let owner = stack_of(&name);
    let stack = stack.to_owned();
    match (owner, name.digest().is_some()) {
        // The node checks that the digest belongs to an image of that stack.
        (Some(owner), _) if owner == stack || is_allowed => Ok(None),
        (Some(_), _) => Err(ImageRefusal::OtherStack { image: name.familiar(), stack }),
        (None, true) if is_allowed => Ok(Some(Proof::InRepository(name))),
        (None, true) => Ok(Some(Proof::Pullable(name))),
        (None, false) if is_allowed => Ok(None),
        (None, false) => Err(ImageRefusal::Unpinned { repository: name.familiar_name(), stack }),
    }
}

/// Returns the stack's allowed image patterns that match an image in `specs`.
pub(crate) fn allowances_used(state: &State, stack: &str, specs: &[&ServiceSpec]) -> Vec<String> {
    let images = specs.iter().flat_map(|spec| spec.task.container.images());
    let names: BTreeSet<_> = images.filter_map(|image| parse_unambiguous(image)).collect();
    let is_used = |pattern: &&str| names.iter().any(|name| stack_images::matches(pattern, name));
    allowed_patterns(state, stack).filter(is_used).map(str::to_owned).collect()
}

/// Fails if an image in `spec` matches one of the patterns in `used`, but that permission has since
/// been withdrawn, so that the image would have to be pulled from a public registry.
pub(crate) fn check_still_allowed(
    state: &State,
    stack: &str,
    spec: &ServiceSpec,
    used: &[String],
) -> Result<(), ImageRefusal> {
    for image in spec.task.container.images() {
        if let Some(Proof::Pullable(name)) = proof(state, stack, image)?
            && used.iter().any(|pattern| stack_images::matches(pattern, &name))
        {
            let (repository, stack) = (name.familiar_name(), stack.to_owned());
            return Err(ImageRefusal::Withdrawn { repository, stack });
        }
    }
    Ok(())
}

fn allowed_patterns<'a>(state: &'a State, stack: &'a str) -> impl Iterator<Item = &'a str> {
    state.allowed_to(stack).filter_map(|allowed| {
        if let Allowed::Image(pattern) = allowed { Some(pattern.as_str()) } else { None }
    })
}

/// Whether a service of the stack runs exactly this image, or can roll back to it.
fn is_in_use(state: &State, stack: &str, image: &str) -> bool {
    let own = state.services_of_stack(stack).into_iter();
    let mut specs = own.flat_map(|service| service.specs());
    specs.any(|spec| spec.task.container.images().any(|used| used == image))
}

/// Returns what must be verified for the images in `spec`. Each item's flag says whether the spec's
/// credentials are for that image's registry.
pub(crate) fn proofs(state: &State, stack: &str, spec: &ServiceSpec) -> BTreeSet<(Proof, bool)> {
    let own = Reference::parse(&spec.task.container.image).ok();
    let due = spec.task.container.images().filter_map(|image| proof(state, stack, image).ok()?);
    let with_credentials = |proof: Proof| {
        let (Proof::Pullable(name) | Proof::InRepository(name)) = &proof;
        let is_same = own.as_ref().is_some_and(|own| own.registry() == name.registry());
        (proof, is_same)
    };
    due.map(with_credentials).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::cluster::Redacted;
    use shoal_model::service::history;
    use shoal_model::{ServiceId, testing};

    /// Returns the result of checking `image` for stack `shop`, which may use `busybox` and the
    /// images of stack `base`.
    fn outcome(image: &str) -> &'static str {
        let image = image.replace("DIGEST", &format!("sha256:{}", "ab".repeat(32)));
        match evaluate("shop", &image, ["busybox", "stack.invalid/base/*"].into_iter()) {
            Ok(None) => "runs",
            Ok(Some(Proof::Pullable(_))) => "if it can be pulled",
            Ok(Some(Proof::InRepository(_))) => "if it is in the repository",
            Err(ImageRefusal::NotAName(_)) => "no name",
            Err(ImageRefusal::OtherStack { .. }) => "other stack",
            Err(ImageRefusal::Unpinned { .. }) => "unpinned",
            Err(ImageRefusal::Withdrawn { .. }) => "withdrawn",
        }
    }

    #[test]
    fn a_stack_runs_nothing_that_a_node_merely_has() {
        for (image, expected) in [
            ("stack.invalid/shop/web", "runs"),
            ("stack.invalid/shop/web:1@DIGEST", "runs"),
            ("stack.invalid/base/web@DIGEST", "runs"),
            ("busybox:1", "runs"),
            ("busybox@DIGEST", "if it is in the repository"),
            ("postgres:16@DIGEST", "if it can be pulled"),
            ("shop-web@DIGEST", "if it can be pulled"),
            ("stack.invalid/shop_x/y", "other stack"),
            ("stack.invalid/bank/web@DIGEST", "other stack"),
            ("stack.invalid/base/project.files/conf@DIGEST", "other stack"),
            ("postgres", "unpinned"),
            ("registry.example.com/private:1", "unpinned"),
            ("DIGEST", "no name"),
            ("abab", "no name"),
            ("{{.Node.Hostname}}", "no name"),
        ] {
            assert_eq!(outcome(image), expected, "{image}");
        }
    }

    #[test]
    fn a_login_goes_to_no_other_registry_by_an_update_a_rollback_or_a_task() {
        let spec = |image: &str, auth: Option<&str>| {
            let registry_auth = auth.map(|auth| Redacted(auth.to_owned()));
            let mut spec = ServiceSpec { registry_auth, ..ServiceSpec::default() };
            image.clone_into(&mut spec.task.container.image);
            spec
        };
        let stored = spec("hub.example/shop:1", Some("admin"));
        let service = testing::service(ServiceId::MIN, stored.clone());
        for (image, login) in [
            ("hub.example/shop:2", Some("admin")),
            ("hub.example:5000/shop:1", None),
            ("evil.example/shop:1", None),
            ("shop", None),
            ("No Name", None),
        ] {
            let (mut next, expected) = (spec(image, None), spec(image, login));
            assert_eq!(history::restored(&next, &stored), expected, "{image}");
            assert_eq!(service.login_for(image), expected.registry_auth, "{image}");
            next.inherit_login(service.specs());
            assert_eq!(next, expected, "{image}");
        }
    }
}
