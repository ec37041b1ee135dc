//! Detects volumes that two stacks would share only because one stack's name extends the other's:
//! `eu_data` in `shop` and `data` in `shop_eu` are both `shop_eu_data`. Whichever stack comes later
//! is refused, even for an admin, who can't see what a job will mount. Does no I/O.

use crate::Failure;
use shoal_model::access::allowance::Allowed;
use shoal_model::cluster::level;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::service::template;
use shoal_model::spec::MountKind;
use shoal_model::{Service, ServiceSpec, is_named_after};
use shoal_store::State;

/// The known part of a volume's name, before a task fills in its placeholders.
#[derive(PartialEq, Eq)]
struct Name {
    /// The text before the first placeholder.
    start: String,
    /// The first placeholder and the text after it. Empty if there is no placeholder.
    rest: String,
}

/// A volume that another stack owns or mounts, where one stack's name extends the other's.
struct Rival<'a> {
    stack: &'a str,
    name: Name,
    /// The service that mounts the volume, or `None` if this entry is for an existing volume.
    service: Option<&'a str>,
}

/// Refuses a spec that would make `stack` share a volume with another stack, where one stack's name
/// extends the other's.
///
/// # Errors
/// The volume would be shared, and the stack with the shorter name has no exception for it.
pub(crate) fn check(state: &State, stack: Option<&str>, spec: &ServiceSpec) -> Result<(), Failure> {
    // Below feature level `V0_2` there are neither deployers nor exceptions.
    let Some(stack) = stack.filter(|_| state.feature_level() >= level::V0_2) else { return Ok(()) };
    if spec.task.named_volumes().next().is_none() {
        return Ok(());
    }
    let rivals = rivals(state, stack);
    for mount in &spec.task.container.mounts {
        let MountKind::Volume { name, labels, .. } = &mount.kind else { continue };
        let name = Name::of(name, spec);
        // Only a volume that the stack's file declares has this label. Any other volume was
        // specified by its full name.
        let is_named_in_full = !labels.contains_key(STACK_LABEL);
        let clash = rivals.iter().find_map(|rival| {
            let is_shorter = stack.len() < rival.stack.len();
            let (shorter, longer) =
                if is_shorter { (stack, rival.stack) } else { (rival.stack, stack) };
            let common =
                name.common(&rival.name).filter(|both| is_named_after(&both.start, longer))?;
            let entry = common.rest.is_empty().then(|| Allowed::Volume(common.start.clone()));
            let is_meant = (is_shorter && is_named_in_full)
                || state.allowed_to(shorter).any(|allowed| Some(allowed) == entry.as_ref());
            (!is_meant).then_some((rival, common, shorter, entry))
        });
        let Some((rival, common, shorter, entry)) = clash else { continue };
        if has_already(state, stack, &name) {
            continue;
        }
        let (volume, other) = (format!("{}{}", common.start, common.rest), rival.stack);
        let holder = match rival.service {
            Some(service) => format!("service `{service}` of stack `{other}` can mount it"),
            None => format!("it belongs to stack `{other}`"),
        };
        let sharing = entry.map(|entry| {
            format!("; to share it, an admin can run `shoal stack allow {shorter} {entry}`")
        });
        return Err(Failure::precondition(format!(
            "`Mounts`: the name of volume `{volume}` matches two stacks, and {holder}: rename the \
             volume or the stack{}",
            sharing.unwrap_or_default()
        )));
    }
    Ok(())
}

fn rivals<'a>(state: &'a State, stack: &str) -> Vec<Rival<'a>> {
    let nests = |other: &&str| is_named_after(other, stack) || is_named_after(stack, other);
    let existing = state.volumes().filter_map(|volume| {
        let stack = volume.stack().filter(nests)?;
        let name = Name { start: volume.name.clone(), rest: String::new() };
        Some(Rival { stack, name, service: None })
    });
    let mut found: Vec<_> = existing.collect();
    let shorter =
        stack.match_indices('_').flat_map(|(end, _)| state.services_of_stack(&stack[..end]));
    for service in shorter.chain(state.services_of_longer_stacks(stack)) {
        let Some(stack) = service.stack().filter(|_| !service.pending_delete) else { continue };
        let user = Some(service.spec.name.as_str());
        found.extend(names_of(service).map(|name| Rival { stack, name, service: user }));
    }
    found
}

/// Whether the name gives the stack no new access, because the stack already mounts it or owns all
/// such volumes.
fn has_already(state: &State, stack: &str, name: &Name) -> bool {
    let mut namesakes = state
        .volumes()
        .filter(|volume| name.rest.is_empty() && volume.name == name.start)
        .peekable();
    let is_owner =
        namesakes.peek().is_some() && namesakes.all(|volume| volume.stack() == Some(stack));
    is_owner
        || state.services_of_stack(stack).into_iter().flat_map(names_of).any(|had| had == *name)
}

/// The volumes that a service mounts, or would after a rollback.
fn names_of(service: &Service) -> impl Iterator<Item = Name> {
    service.specs().flat_map(|spec| spec.task.named_volumes().map(move |name| Name::of(name, spec)))
}

impl Name {
    fn of(written: &str, spec: &ServiceSpec) -> Self {
        let mut start = template::volume_name(written, spec).unwrap_or_else(|_| written.to_owned());
        let rest = start.split_off(start.find("{{").unwrap_or(start.len()));
        Self { start, rest }
    }

    /// Returns the more specific of the two names, if both can refer to the same volume.
    fn common<'a>(&'a self, other: &'a Self) -> Option<&'a Self> {
        let known = |name: &Self| (name.start.len(), name.rest.is_empty());
        let (less, more) = if known(self) < known(other) { (self, other) } else { (other, self) };
        let beyond = more.start.strip_prefix(&less.start)?;
        let fits = beyond.chars().next().is_none_or(|next| {
            !less.rest.is_empty()
                && (next.is_ascii_digit() || !less.rest.starts_with("{{.Task.Slot}}"))
        });
        fits.then_some(more)
    }
}
