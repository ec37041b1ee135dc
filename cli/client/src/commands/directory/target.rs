//! Selects one of the Compose file's targets, and the user's context for that target.

use crate::connection::context;
use crate::destination::Destination;
use crate::error::CliError;
use shoal_compose::{Heading, Target};

/// Why no stack or no cluster can be derived from the current directory. This is an error only for
/// a command that needs one.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Unknown {
    #[error("name the stack, or run `shoal` in the directory of its Compose file")]
    NoProject,
    #[error("no stack name can be derived from the directory's name: add `name:` to the file")]
    NoName,
    #[error("choose a target with --target ({targets}), or give one `default: true`")]
    NoDefault { targets: String },
    #[error("{errors}")]
    Unreadable { errors: String },
    #[error(
        "{errors}\nThis directory's cluster is therefore unknown: fix the errors, or use --context"
    )]
    UnreadableCluster { errors: String },
    #[error(
        "{place}: the target is on cluster {cluster}, but none of your contexts has that name or \
         host. Run one of these:\n  for a new server:          shoal machine init --name \
         {cluster} USER@HOST\n  with an invitation:        shoal user login --name {cluster} \
         LINK\n  with ssh to a manager:     shoal context create {cluster} --docker \
         host=ssh://USER@HOST\n  if it has another name:    shoal context create {cluster} --from \
         NAME"
    )]
    NoContext { place: String, cluster: String },
    #[error("{place}: the contexts {names} all match this target: choose one with --context")]
    SeveralContexts { place: String, names: String },
}

impl From<&Unknown> for CliError {
    fn from(why: &Unknown) -> Self {
        Self::Refused(why.to_string())
    }
}

/// The stack, cluster and target that are selected for a command.
pub(super) struct Choice<'a> {
    pub(super) stack: Result<String, Unknown>,
    /// The target that selects the cluster.
    pub(super) cluster: Result<Option<&'a Target>, Unknown>,
    /// The target that supplies the other settings. A stack that belongs to no target, such as a
    /// preview, gets no target unless the user asks for one.
    pub(super) target: Option<&'a Target>,
}

/// Selects the stack, cluster and target. `wanted` and `stack` are the target and the stack that
/// the user has named, if any.
pub(super) fn choose<'a>(
    heading: &'a Heading,
    wanted: Option<&str>,
    stack: Option<&str>,
) -> Result<Choice<'a>, CliError> {
    let all = &heading.targets;
    let names = Vec::from_iter(all.iter().map(|target| target.name.as_str())).join(", ");
    let stack_of = |target: &Target| target.stack.clone().unwrap_or_else(|| heading.name.clone());
    let fits = |target: &&Target| match wanted {
        Some(name) => target.name == name,
        None => stack.is_none_or(|stack| stack_of(target) == stack),
    };
    let fitting = Vec::from_iter(all.iter().filter(fits));
    if let Some(name) = wanted.filter(|_| fitting.is_empty()) {
        let names = if all.is_empty() { "none" } else { names.as_str() };
        return Err(CliError::Refused(format!("no target `{name}`: `x-targets` has {names}")));
    }
    let candidates = if fitting.is_empty() { Vec::from_iter(all) } else { fitting.clone() };
    let chosen = match fitting[..] {
        [only] if wanted.or(stack).is_some() => Some(only),
        _ => candidates.iter().copied().find(|target| target.is_default),
    };
    let open = Unknown::NoDefault { targets: names };
    let is_one_cluster = candidates.windows(2).all(|pair| pair[0].cluster == pair[1].cluster);
    let cluster = match chosen {
        None if !is_one_cluster => Err(open.clone()),
        _ => Ok(chosen.or(candidates.first().copied())),
    };
    let stack = match stack.map(str::to_owned).or(chosen.map(stack_of)) {
        Some(name) => Ok(name),
        None if !all.is_empty() => Err(open),
        None if heading.name.is_empty() => Err(Unknown::NoName),
        None => Ok(heading.name.clone()),
    };
    Ok(Choice { stack, cluster, target: chosen.filter(|_| !fitting.is_empty()) })
}

/// The user's context for the target's cluster, if it names one. The file is untrusted, so its text
/// is never used as an address.
pub(super) fn context_of(target: &Target, current: &str) -> Result<Option<String>, Unknown> {
    let Some(cluster) = &target.cluster else { return Ok(None) };
    if cluster == context::DEFAULT || context::exists(cluster) {
        return Ok(Some(cluster.clone()));
    }
    let all = context::addresses()
        .map_err(|error| Unknown::UnreadableCluster { errors: error.to_string() })?;
    let leading_there = all.iter().filter(|(_, address)| is_at(address, cluster));
    let names = Vec::from_iter(leading_there.map(|(name, _)| name.as_str()));
    let place = target.place.clone();
    match names[..] {
        [only] => Ok(Some(only.to_owned())),
        _ if names.contains(&current) => Ok(Some(current.to_owned())),
        [] => {
            let cluster = shlex::try_quote(cluster).unwrap_or_default().into_owned();
            Err(Unknown::NoContext { place, cluster })
        }
        _ => Err(Unknown::SeveralContexts { place, names: names.join(", ") }),
    }
}

/// Whether a context's address points to the host of `cluster`, ignoring the user name.
fn is_at(address: &str, cluster: &str) -> bool {
    let place = |text: &str| {
        let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
        rest.split('/').next()?.parse::<Destination>().ok()
    };
    place(address).zip(place(cluster)).is_some_and(|(own, wanted)| {
        own.host.eq_ignore_ascii_case(&wanted.host)
            && wanted.port.is_none_or(|port| own.port == Some(port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the selected stack, cluster and target as text. `?` means undetermined, and `-`
    /// means no target.
    fn chosen(default: &str, wanted: Option<&str>, stack: Option<&str>) -> String {
        let target = |name: &str, cluster: &str, stack: Option<&str>| Target {
            name: name.to_owned(),
            cluster: Some(cluster.to_owned()),
            stack: stack.map(str::to_owned),
            is_default: name == default,
            ..Target::default()
        };
        let targets = vec![target("live", "big", None), target("test", "small", Some("trial"))];
        let heading = Heading { name: "shop".to_owned(), targets };
        let Choice { stack, cluster, target } = choose(&heading, wanted, stack).unwrap();
        let cluster = cluster.map_or("?", |it| it.unwrap().cluster.as_deref().unwrap());
        let target = target.map_or("-", |it| it.name.as_str());
        format!("{} {cluster} {target}", stack.as_deref().unwrap_or("?"))
    }

    #[test]
    fn a_target_is_chosen_by_name_by_its_stack_or_as_the_default_and_never_guessed() {
        assert_eq!(chosen("live", None, None), "shop big live");
        assert_eq!(chosen("live", Some("test"), None), "trial small test");
        assert_eq!(chosen("live", None, Some("trial")), "trial small test");
        assert_eq!(chosen("", None, None), "? ? -");
    }

    #[test]
    fn a_preview_gets_the_settings_of_a_target_only_on_request() {
        assert_eq!(chosen("live", None, Some("pr-7")), "pr-7 big -");
        assert_eq!(chosen("live", Some("test"), Some("pr-7")), "pr-7 small test");
    }

    #[test]
    fn ssh_and_a_login_lead_to_the_same_host() {
        assert!(
            is_at("ssh://root@a.example", "a.example")
                && is_at("tcp://a.example:1", "me@A.example")
        );
        assert!(!is_at("ssh://a.example.org", "a.example") && !is_at("ssh://a:22", "a:23"));
    }
}
