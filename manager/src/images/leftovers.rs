//! Which releases and build caches the cluster no longer needs, and which it can delete if disk
//! space is low. Pure. See docs/reference/disk.md.

use super::catalogue::task_images;
use shoal_model::access::allowance::Allowed;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::{
    self, ReleaseImage, StackHoldings, StackImage, StackLeftovers,
};
use shoal_model::service::history::Rollout;
use shoal_model::stack::DeploymentState;
use shoal_model::storage::uploaded_mount::repository_of;
use shoal_model::{NodeId, ServiceSpec, Timestamp};
use shoal_rules::requests::stack::{earlier, last_good};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// Classifies the releases and build caches that `node` has.
pub(super) fn leftovers(state: &State, node: NodeId, held: StackHoldings) -> StackLeftovers {
    let of_tasks: Vec<_> = task_images(state, node).map(|name| name.to_string()).collect();
    let stacks = state.stacks().map(|stack| stack.name.as_str());
    let allowed = state.allowances().flat_map(|allowance| &allowance.allowed);
    let patterns = allowed.filter_map(|allowed| {
        if let Allowed::Image(pattern) = allowed { Some(pattern.as_str()) } else { None }
    });
    let mut uses = Uses {
        // The Docker CLI creates a stack's services, but no stack record.
        stacks: stacks.chain(state.services().filter_map(|service| service.stack())).collect(),
        services: state.services().map(|service| service.spec.name.as_str()).collect(),
        patterns: patterns.collect(),
        ..Uses::default()
    };
    for (spec, claim) in claims(state) {
        spec.task.container.images().for_each(|image| uses.add(image, claim));
    }
    of_tasks.iter().for_each(|image| uses.add(image, Claim::Needed));
    uses.leftovers(held)
}

/// Every spec that runs, is about to run, or could come back by a rollback of a service or a stack.
pub(super) fn specs(state: &State) -> impl Iterator<Item = &ServiceSpec> {
    claims(state).into_iter().map(|(spec, _)| spec)
}

/// The reasons why the store refers to an image, ordered from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// The image is used by a version in a history. The timestamp is that version's creation time.
    History(Timestamp),
    /// The image is running, is about to run, or is the previous release.
    Needed,
}

fn claims(state: &State) -> Vec<(&ServiceSpec, Claim)> {
    let claim = |is_needed: bool, at| if is_needed { Claim::Needed } else { Claim::History(at) };
    let mut all = Vec::new();
    for service in state.services() {
        all.extend(service.specs().map(|spec| (spec, Claim::Needed)));
        // Changing a setting doesn't release new code, so the previous release is the last
        // completed version with a different image.
        let before = service.history.earlier.iter().rfind(|version| {
            version.rollout == Rollout::Completed
                && version.spec.task.container.image != service.spec.task.container.image
        });
        for version in &service.history.earlier {
            let is_needed = before.is_some_and(|before| before.number == version.number);
            all.push((&*version.spec, claim(is_needed, version.created_at)));
        }
    }
    for stack in state.stacks() {
        let completed = earlier(stack).rfind(|it| it.state == DeploymentState::Completed);
        let needed = [Some(&stack.current), completed, last_good(stack).ok()];
        for version in stack.versions() {
            let is_needed = needed.iter().flatten().any(|it| it.number == version.number);
            let services = state.parts_of(version.deployment_id).filter_map(|it| it.item.service());
            all.extend(services.map(|it| (&it.spec, claim(is_needed, version.created_at))));
        }
    }
    all
}

/// The stacks, services and images that the store refers to.
#[derive(Default)]
struct Uses<'a> {
    stacks: BTreeSet<&'a str>,
    services: BTreeSet<&'a str>,
    /// The patterns of image names that admins have allowed stacks to use.
    patterns: Vec<&'a str>,
    /// The references to images, keyed by the hexadecimal part of the digest. A digest matches its
    /// image under any name.
    digests: BTreeMap<&'a str, Claim>,
    /// The references to images that specs identify by id or id prefix.
    ids: BTreeMap<&'a str, Claim>,
    /// The names that have no digest.
    tags: BTreeMap<Reference, Claim>,
}

impl<'a> Uses<'a> {
    /// Records a spec's image reference. Few references have to be parsed.
    fn add(&mut self, image: &'a str, claim: Claim) {
        let raise = |known: &mut Claim| *known = claim.max(*known);
        let digits = image.rsplit(':').next().unwrap_or(image);
        if image.contains('@') {
            return raise(self.digests.entry(digits).or_insert(claim));
        }
        if let Ok(name) = Reference::parse(image) {
            raise(self.tags.entry(name).or_insert(claim));
        }
        if image.strip_prefix("sha256:").unwrap_or(image) == digits {
            raise(self.ids.entry(digits).or_insert(claim));
        }
    }

    fn claim(&self, image: &StackImage) -> Option<Claim> {
        let id = image.id.hex();
        let pinned = image.digests.iter().filter_map(|digest| self.digests.get(digest.hex()));
        let tagged = image.tags.iter().filter_map(|tag| self.tags.get(tag));
        let by_id = (1..=id.len()).filter_map(|end| self.ids.get(id.get(..end)?));
        pinned.chain(tagged).chain(by_id).max().copied()
    }

    fn leftovers(&self, held: StackHoldings) -> StackLeftovers {
        let StackHoldings { images, mut caches, releases } = held;
        // When the newest release in each repository was built.
        let mut released = BTreeMap::<String, Option<Timestamp>>::new();
        let all = images.iter().chain(releases.iter().map(|release| &release.image));
        for image in all.filter(|image| self.claim(image).is_some()) {
            for tag in &image.tags {
                let newest = released.entry(tag.repository()).or_default();
                *newest = image.tagged.max(*newest);
            }
        }
        // Keep a tagged image unless it is outdated or has no owner, because it may be a base
        // image, or a release that has not been deployed yet.
        let is_kept = |image: &StackImage, service: &str| {
            image.tags.iter().any(|tag| {
                let newest = released.get(&tag.repository()).copied().flatten();
                let is_outdated =
                    image.tagged.zip(newest).is_some_and(|(own, newest)| own < newest);
                (!is_outdated && self.has_owner(tag, service))
                    || self.patterns.iter().any(|pattern| stack_images::matches(pattern, tag))
            })
        };
        let unused = images.iter().filter(|it| self.claim(it).is_none() && !is_kept(it, ""));
        let mut left_over: BTreeSet<Digest> = unused.map(|image| image.id.clone()).collect();
        let mut expendable = BTreeSet::new();
        for ReleaseImage { service, is_borrowed, image } in &releases {
            let claim = self.claim(image);
            // Skip a borrowed copy that no spec or history refers to. The leader's image directives
            // decide whether it is kept.
            let is_copy = *is_borrowed && claim.is_none();
            if claim != Some(Claim::Needed) && !is_copy && !is_kept(image, service) {
                left_over.extend(claim.is_none().then(|| image.id.clone()));
                expendable.insert((claim, image.tagged, image.id.clone()));
            }
        }
        caches.retain(|stack| !self.stacks.contains(stack.as_str()));
        let expendable = expendable.into_iter().map(|(.., id)| id).collect();
        StackLeftovers { images: left_over, caches, expendable }
    }

    /// Whether the stack, the service or the person that has chosen the tag may still want it.
    fn has_owner(&self, tag: &Reference, service: &str) -> bool {
        if let Some(stack) = stack_images::stack_of(tag) {
            // Bind mounts are uploaded again whenever a deployment needs them.
            return repository_of(&tag.repository()).is_none()
                && self.stacks.contains(stack.as_str());
        }
        // A build without `image:` is named `shop-web` for the service `shop_web`.
        let generated = format!("{}:latest", service.replace('_', "-"));
        let is_generated = service.contains('_') && tag.familiar().replace('_', "-") == generated;
        !is_generated || self.services.contains(service)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::image::stack_images::REGISTRY;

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
    fn releases_go_oldest_first_and_those_of_the_history_only_for_capacity() {
        let history = |at| Some(Claim::History(Timestamp(at)));
        let cases = [
            ("shop_web", "app:1", history(9)),
            ("shop_web", "app:2", None),
            ("shop_web", "", history(3)),
            ("shop_web", "app:4", Some(Claim::Needed)),
            ("shop_web", "app:5", None),
            ("shop_web", "shop-web", None),
            ("gone_web", "gone-web", None),
            ("gone_db", "postgres:16", None),
        ];
        let names: Vec<_> =
            (100..108).map(|it| format!("any@{}", Digest::from_sha256([it; 32]))).collect();
        let mut uses = Uses { services: ["shop_web"].into(), ..Uses::default() };
        let mut held = StackHoldings::default();
        for ((number, (service, tag, claim)), name) in (0..).zip(cases).zip(&names) {
            claim.into_iter().for_each(|claim| uses.add(name, claim));
            let image =
                StackImage { tags: Vec::from_iter(Reference::parse(tag)), ..image(number, "") };
            held.releases.push(ReleaseImage {
                service: service.to_owned(),
                is_borrowed: false,
                image,
            });
        }
        let found = uses.leftovers(held);
        let id = |number: u8| Digest::from_sha256([number; 32]);
        assert_eq!(Vec::from_iter(found.images), [1, 6].map(id));
        assert_eq!(found.expendable, [1, 6, 2, 0].map(id));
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
            uses.add(image, Claim::Needed);
        }
        let images = cases.iter().map(|(image, ..)| image.clone()).collect();
        let caches = ["shop", "gone"].map(str::to_owned).into();
        let found = uses.leftovers(StackHoldings { images, caches, releases: Vec::new() });
        for (image, why, is_left_over) in cases {
            assert_eq!(found.images.contains(&image.id), is_left_over, "{why}");
        }
        assert_eq!(Vec::from_iter(found.caches), ["gone"]);
    }
}
