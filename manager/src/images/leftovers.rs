//! Which images and build caches of stacks the cluster has no use for. Pure. See
//! docs/reference/images-of-stacks.md.

use super::catalogue::task_images;
use shoal_model::access::allowance::Allowed;
use shoal_model::project_files::repository_of;
use shoal_model::reference::Reference;
use shoal_model::stack_images::{self, REGISTRY, StackHoldings, StackImage, StackLeftovers};
use shoal_model::{NodeId, ServiceSpec, Timestamp};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The part of what `node` holds that nothing in the store refers to.
pub(super) fn leftovers(state: &State, node: NodeId, held: StackHoldings) -> StackLeftovers {
    let of_tasks: Vec<_> = task_images(state, node).map(|name| name.to_string()).collect();
    let named = specs(state).flat_map(|spec| spec.task.container.images()).map(String::as_str);
    let stacks = state.stacks().map(|stack| stack.name.as_str());
    let allowed = state.allowances().flat_map(|allowance| &allowance.allowed);
    let patterns = allowed.filter_map(|allowed| {
        if let Allowed::Image(pattern) = allowed { Some(pattern.as_str()) } else { None }
    });
    let mut uses = Uses {
        // Docker's client makes the services of a stack, and no record of it.
        stacks: stacks.chain(state.services().filter_map(|service| service.stack())).collect(),
        patterns: patterns.filter(|pattern| pattern.starts_with(REGISTRY)).collect(),
        ..Uses::default()
    };
    named.chain(of_tasks.iter().map(String::as_str)).for_each(|image| uses.add(image));
    uses.leftovers(held)
}

/// Every spec that runs, is about to run, or could come back by a rollback of a service or a stack.
pub(super) fn specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    let of_services = state.services().flat_map(|service| {
        service.specs().chain(service.history.earlier.iter().map(|version| &*version.spec))
    });
    let versions = state.stacks().flat_map(|stack| stack.versions());
    let parts = versions.flat_map(|version| state.parts_of(version.deployment_id));
    of_services.chain(parts.filter_map(|part| part.item.service()).map(|service| &service.spec))
}

/// What the store refers to.
#[derive(Default)]
struct Uses<'a> {
    stacks: BTreeSet<&'a str>,
    /// Those with which an admin lets stacks use the images of another.
    patterns: Vec<&'a str>,
    /// The hexadecimal part of each. A digest finds its image under any name.
    digests: BTreeSet<&'a str>,
    /// Ids, or their first digits.
    ids: BTreeSet<&'a str>,
    /// The names of stacks' images that have no digest.
    tags: BTreeSet<Reference>,
}

impl<'a> Uses<'a> {
    /// Takes in the image of a spec. Few of them have to be parsed.
    fn add(&mut self, image: &'a str) {
        let digits = image.rsplit(':').next().unwrap_or(image);
        if image.contains('@') {
            self.digests.insert(digits);
        } else if image.starts_with(REGISTRY) {
            self.tags.extend(Reference::parse(image).ok());
        } else if image.strip_prefix("sha256:").unwrap_or(image) == digits {
            self.ids.insert(digits);
        }
    }

    fn runs(&self, image: &StackImage) -> bool {
        let id = image.id.hex();
        image.digests.iter().any(|digest| self.digests.contains(digest.hex()))
            || image.tags.iter().any(|tag| self.tags.contains(tag))
            || (1..=id.len()).filter_map(|end| id.get(..end)).any(|start| self.ids.contains(start))
    }

    fn leftovers(&self, StackHoldings { images, mut caches }: StackHoldings) -> StackLeftovers {
        let (running, mut others): (Vec<_>, Vec<_>) =
            images.into_iter().partition(|image| self.runs(image));
        // When the newest release in each repository was built.
        let mut released = BTreeMap::<String, Option<Timestamp>>::new();
        for image in &running {
            for tag in &image.tags {
                let newest = released.entry(tag.repository()).or_default();
                *newest = image.tagged.max(*newest);
            }
        }
        // A tag in a living stack may be that of a base image, or of a release that is still to
        // come.
        let keeps = |image: &StackImage, tag: &Reference| {
            // Project files are uploaded again whenever a deployment needs them.
            if repository_of(&tag.repository()).is_some() {
                return false;
            }
            let newest = released.get(&tag.repository()).copied().flatten();
            let is_outdated = image.tagged.zip(newest).is_some_and(|(own, newest)| own < newest);
            (self.stacks.contains(image.stack.as_str()) && !is_outdated)
                || self.patterns.iter().any(|pattern| stack_images::matches(pattern, tag))
        };
        others.retain(|image| !image.tags.iter().any(|tag| keeps(image, tag)));
        caches.retain(|stack| !self.stacks.contains(stack.as_str()));
        StackLeftovers { images: others.into_iter().map(|image| image.id).collect(), caches }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::digest::Digest;

    /// The image `number` has the id and the time `number`, and the digest `100 + number`.
    fn image(number: u8, tag: &str) -> StackImage {
        let (stack, _) = tag.split_once('/').unwrap_or((tag, ""));
        let name = tag.contains('/').then(|| Reference::parse(&format!("{REGISTRY}/{tag}")));
        StackImage {
            stack: stack.to_owned(),
            id: Digest::from_sha256([number; 32]),
            digests: vec![Digest::from_sha256([100 + number; 32])],
            tags: name.into_iter().flatten().collect(),
            tagged: Some(Timestamp(number.into())),
        }
    }

    #[test]
    fn only_what_nothing_refers_to_is_left_over() {
        let cases = [
            (image(1, "shop/web:1"), "an old release", true),
            (image(2, "shop"), "its tag has moved on", true),
            (image(3, "shop/base"), "no service runs its repository", false),
            (image(4, "shop/web:2"), "it is pinned", false),
            (image(5, "shop/web:3"), "the next release", false),
            (image(6, "gone/web"), "its stack has gone", true),
            (image(7, "gone/bare"), "a service has its tag", false),
            (image(8, "gone"), "a service has its id", false),
            (image(9, "common/base"), "it is allowed to others", false),
            (image(10, "shop/project.files/conf:1"), "no version mounts them", true),
        ];
        let pinned = format!("any:1@{}", Digest::from_sha256([104; 32]));
        let mut uses = Uses {
            stacks: ["shop"].into(),
            patterns: vec!["stack.invalid/common/*"],
            ..Uses::default()
        };
        for image in [pinned.as_str(), "stack.invalid/gone/bare", "080808080808", "redis:06"] {
            uses.add(image);
        }
        let images = cases.iter().map(|(image, ..)| image.clone()).collect();
        let caches = ["shop", "gone"].map(str::to_owned).into();
        let found = uses.leftovers(StackHoldings { images, caches });
        for (image, why, is_left_over) in cases {
            assert_eq!(found.images.contains(&image.id), is_left_over, "{why}");
        }
        assert_eq!(Vec::from_iter(found.caches), ["gone"]);
    }
}
