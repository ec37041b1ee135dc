//! The prompts and messages of a deployment about the stack's variables. They show names, and never
//! values.

use super::consent;
use super::objects::warn;
use crate::args::stack::{DeployArgs, VariableChoice};
use crate::client::Client;
use crate::error::{CliError, Result};
use shoal_compose::{Stack, Taken};
use shoal_wire::v1::variables::{
    COMPARE_SECRETS, Filling, SecretFingerprints, StackVariables, VariableState,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};

const WAYS_OUT: &str = "Use `--variables stored` to deploy with the values stored in the cluster, \
     or `--variables local` to replace them with the local ones";

/// Decides whether the local values or the cluster's are used. Prompts the user if a local file
/// differs from the cluster.
pub(super) async fn choose(
    client: &Client,
    stack: &str,
    stored: &StackVariables,
    taken: &Taken,
    is_plan: bool,
) -> Result<VariableChoice> {
    let lines = differences(client, stack, stored, taken).await?.join("\n");
    if lines.is_empty() {
        return Ok(VariableChoice::Local);
    }
    let lines = format!(
        "{lines}\nUnless you made this change yourself, your copy is out of date. `shoal stack \
         history {stack}` shows who has deployed a new value, and when."
    );
    if is_plan {
        warn(format!("{lines}\nThis plan uses the local files. {WAYS_OUT}"));
        return Ok(VariableChoice::Local);
    }
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Err(CliError::Refused(format!("{lines}\nNothing was changed. {WAYS_OUT}")));
    }
    eprint!(
        "{lines}\nDeploy with the [s]tored values, or replace them with the [l]ocal ones? [s/l] "
    );
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(CliError::io("read from standard input"))?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "s" | "stored" => Ok(VariableChoice::Stored),
        "l" | "local" => Ok(VariableChoice::Local),
        _ => Err(CliError::Refused(format!("nothing was changed. {WAYS_OUT}"))),
    }
}

/// One line for each local file that differs.
async fn differences(
    client: &Client,
    stack: &str,
    stored: &StackVariables,
    taken: &Taken,
) -> Result<Vec<String>> {
    let mut all = taken.differences.clone();
    let known = taken.local_secrets.iter().filter(|secret| stored.secrets.contains(&secret.name));
    let secrets = known.map(|secret| (secret.name.clone(), secret.fingerprint.clone())).collect();
    let request = SecretFingerprints { secrets };
    if !request.secrets.is_empty() {
        let differing = client.v1(&COMPARE_SECRETS, &[stack]).body(&request).send().await?;
        for secret in taken.local_secrets.iter().filter(|secret| differing.contains(&secret.name)) {
            all.entry(secret.file.clone()).or_default().insert(format!("secret {}", secret.name));
        }
    }
    let lines = all.iter().map(|(file, names)| {
        format!("{file} differs from what the cluster has for stack {stack}: {}", listed(names))
    });
    Ok(lines.collect())
}

/// Asks for confirmation if a target's env file lacks variables that its services previously got
/// from `.env`.
pub(super) fn confirm_lost(taken: &Taken, args: &DeployArgs) -> Result<()> {
    if taken.lost.is_empty() {
        return Ok(());
    }
    let files = args.files.target_env_files.iter().filter_map(|path| path.file_name());
    let files = Vec::from_iter(files.map(|name| name.to_string_lossy())).join(" or ");
    let text = format!(
        "the services get {files} in place of .env, and so would lose {}",
        listed(&taken.lost)
    );
    if args.wait.plan || args.variables == Some(VariableChoice::Local) {
        warn(text);
        return Ok(());
    }
    let advice = format!("Add them to {files}. To deploy without them, add `--variables local`.");
    consent::ask(&text, &advice)
}

/// Describes which stored variables the deployment changes. With `is_detailed`, also describes
/// those that it reads from the cluster, which are the same every time.
pub(super) fn notes(
    stack: &Stack,
    stored: &StackVariables,
    taken: &Taken,
    is_detailed: bool,
) -> Vec<String> {
    let request = &taken.request;
    let changed = changed(stored.current.as_deref().unwrap_or_default(), &request.fillings);
    let kept =
        stack.secrets.iter().filter(|it| it.spec.as_ref().is_some_and(|it| it.data.is_none()));
    let from_cluster = if taken.has_local_file {
        "Variables from the cluster, which stay until `shoal env rm` removes them"
    } else {
        "Variables from the cluster"
    };
    let lists = [
        (from_cluster, listed(&taken.from_cluster)),
        ("Secrets whose data comes from the cluster", listed(kept.map(|secret| &secret.name))),
        ("Variables that change", changed),
        ("Variables to store", listed(request.values.iter().map(|variable| &variable.key.name))),
        ("Stored variables to remove", listed(request.removed.iter().map(|key| &key.name))),
    ];
    let lists = lists.into_iter().skip(if is_detailed { 0 } else { 2 });
    let lists = lists.filter(|(_, names)| !names.is_empty());
    let mut notes: Vec<_> = lists.map(|(what, names)| format!("{what}: {names}")).collect();
    let is_first = (stored.variables.is_empty() && !request.values.is_empty())
        || taken.local_secrets.iter().any(|secret| !stored.secrets.contains(&secret.name));
    notes.extend(is_first.then(|| what_to_keep(stack, !taken.has_local_name)));
    notes.extend(taken.has_local_name.then(|| {
        format!(
            "NOTE: only COMPOSE_PROJECT_NAME in a file outside of git names this stack, so a fresh \
             clone would deploy a second one, with empty volumes. Add `name: {}` to the Compose file",
            stack.name
        )
    }));
    notes
}

/// Returns the note to print if the deployment fails. `None` if the deployment stores no new value.
pub(super) fn note_for_failure(stored: &StackVariables, taken: &Taken) -> Option<String> {
    let new = taken.request.values.iter().map(|variable| &variable.key);
    let pending = stored.variables.iter().filter(|it| it.state == VariableState::Pending);
    let names = listed(new.chain(pending.map(|variable| &variable.key)).map(|key| &key.name));
    (!names.is_empty() && stored.current.is_some()).then(|| {
        format!(
            "The new values of {names} stay stored, also after a rollback, and the next \
             deployment uses them. If one is wrong, correct it with `shoal env set` and deploy, \
             or use `shoal rollback --restore-secrets`."
        )
    })
}

/// Returns the names of the variables whose values differ between two versions.
pub(super) fn changed(old: &[Filling], new: &[Filling]) -> String {
    let [old, new] =
        [old, new].map(|all| BTreeMap::from_iter(all.iter().flat_map(Filling::variables)));
    let differing =
        new.iter().filter(|(key, it)| old.get(**key).is_some_and(|old| old.text != it.text));
    listed(differing.map(|(key, _)| &key.name))
}

fn what_to_keep(stack: &Stack, clone_finds_stack: bool) -> String {
    let gain =
        if clone_finds_stack { ", so a fresh clone deploys without their files" } else { "" };
    let mut text = format!(
        "The cluster keeps these variables and secrets{gain}. Keep a copy outside of the cluster \
         too, such as in a password manager. Secrets can't be read back, and are lost if the \
         cluster is lost."
    );
    let policies = stack.services.iter().flat_map(|service| service.spec.shoal.volumes.values());
    let backups = listed(policies.filter_map(|policy| policy.backup.as_ref()?.secret.as_ref()));
    if !backups.is_empty() {
        text += &format!(" Without the data of {backups}, no backup can be read.");
    }
    let builds = stack.services.iter().filter_map(|service| service.build.as_ref());
    let of_builds = listed(builds.flat_map(|build| &build.secrets).map(|(id, _)| id));
    if !of_builds.is_empty() {
        text += &format!(" Each computer that deploys needs the build secrets: {of_builds}.");
    }
    text
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    Vec::from_iter(names.into_iter().map(String::as_str).collect::<BTreeSet<_>>()).join(", ")
}
