//! `deploy` and `stack deploy`: builds the images, and hands the whole stack to the leader in one
//! request.

use super::builds::DueBuild;
use super::existing_data::BackupAnswer;
use super::files::{self, Loaded};
use super::kept_images::Kept;
use super::objects::warn;
use super::route_check::Baseline;
use super::{
    blanks, commits, consent, env_files, existing_data, from_docker, route_check, writers,
};
use super::{builds, image_names, images, kept_images, readiness, release, rights, summary, watch};
use crate::args::stack::{DeployArgs, Resolve};
use crate::client::{Client, protocol};
use crate::commands::{print, registry};
use crate::error::{CliError, Result};
use crate::masking;
use crate::program::program_name;
use crate::spec::parse;
use crate::wait::retry;
use base64::prelude::{BASE64_URL_SAFE, Engine as _};
use futures_util::FutureExt as _;
use shoal_compose::{Condition, Service, Stack};
use shoal_model::cluster::level;
use shoal_model::route::traefik::label_key;
use shoal_model::secret::SecretKind;
use shoal_model::stack::Dialect;
use shoal_wire::docker::service as docker;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::stack::{
    self as wire, CONTENT, ContentQuery, DEPLOY, Dependency, DependencyCondition, DeployOptions,
    DeployRequest, Deployed, DeploymentState, StackNetwork, StackSecret, StackService,
    StackVersion,
};
use std::collections::BTreeSet;

pub(crate) async fn deploy(client: &Client, args: &DeployArgs, name: String) -> Result<()> {
    let lifetime = args.expires.as_deref().map(|text| parse::lifetime("--expires", text));
    let expires_after_ms =
        lifetime.transpose()?.map(|span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX));
    let options =
        DeployOptions { canary: args.canary, expires_after_ms, ..watch::options(&args.wait)? };
    let mut loaded = files::stack(client, args, name).await?;
    let name = loaded.stack.name.clone();
    if options.plan {
        masking::lifted(|| print(&rights::of_stack(&loaded)))?;
        masking::lifted(|| print(&loaded.paths.text(true)))?;
    } else if !args.wait.quiet {
        masking::lifted(|| eprint!("{}", loaded.paths.text(false)));
    }
    check_prune(&loaded.stack, &options)?;
    writers::confirm(&mut loaded.stack)?;
    if let Some(text) = &args.promote_after {
        set_promotion(&mut loaded.stack, text)?;
    }
    if args.from_docker {
        let deploy = async |args: &DeployArgs, loaded: Loaded| {
            let options = DeployOptions { plan: args.wait.plan, eager: false, ..options.clone() };
            Box::pin(carry_out(client, args, loaded, options)).await
        };
        return Box::pin(from_docker::move_in(client, args, loaded, deploy)).await;
    }
    match carry_out(client, args, loaded, options).await {
        Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => {
            Err(missing_role(client, &name).await.unwrap_or(error))
        }
        outcome => outcome,
    }
}

/// Returns the daemon's denial if the user lacks the deployer role for the stack. Image requests
/// name no stack, so their denials can't say which grant is missing.
async fn missing_role(client: &Client, stack: &str) -> Option<CliError> {
    let answer = client.v1(&CONTENT, &[stack]).query(&ContentQuery { version: 1 }).send().await;
    answer.err().filter(|error| error.code() == Some(ErrorCode::PermissionDenied))
}

async fn carry_out(
    client: &Client,
    args: &DeployArgs,
    mut loaded: Loaded,
    options: DeployOptions,
) -> Result<()> {
    let name = loaded.stack.name.clone();
    image_names::adapt(client, &mut loaded.stack, args.no_build).await?;
    // Read the version before the builds, so that a concurrent deployment that commits meanwhile is
    // not overwritten.
    let (mut versions, present, mut due, on_nodes, routes) = tokio::try_join!(
        kept_versions(client, &name),
        client.get(&["services"]).json::<Vec<docker::Service>>(),
        builds::due(client, args, &loaded),
        existing_data::on_nodes(client, args, &loaded),
        route_check::baseline(client, &name, &options).map(Ok),
    )?;
    blanks::check(client, &loaded.stack, &loaded.blanks, &present).await?;
    let is_preview = options.expires_after_ms.is_some();
    commits::warning(&loaded.directory, &versions)
        .filter(|_| !is_preview)
        .into_iter()
        .for_each(warn);
    let mut stamps = env_files::stamps(&due);
    stamps
        .extend(keep_images(client, args, &mut loaded.stack, &mut due, &present, &versions).await?);
    env_files::confirm(&due, &loaded.stack, &present, &versions, args)?;
    BTreeSet::from_iter(due.iter().flat_map(|due| &due.sources.warnings))
        .into_iter()
        .for_each(warn);
    // The build notes are the same for every release, so print them only for a plan, with
    // `--verbose`, or in the first deployment.
    if options.plan || args.verbose || (versions.is_empty() && !args.wait.quiet) {
        let notes = BTreeSet::from_iter(due.iter().flat_map(|due| &due.sources.notes));
        notes.into_iter().for_each(|note| eprintln!("{note}"));
    }
    let before = versions.pop();
    let follows = before.as_ref().map(|version| version.deployment_id.clone()).unwrap_or_default();
    let plan = || -> Result<DeployRequest> {
        let options = DeployOptions { plan: true, ..options.clone() };
        let objects = request(loaded.stack.clone(), false)?;
        Ok(DeployRequest { follows: follows.clone(), options, ..objects })
    };
    if loaded.has_deployers_values && !due.is_empty() {
        check_values(client, &loaded, plan()?).await?;
    }
    let backups = existing_data::ask_early(client, args, &name, &on_nodes, plan).await?;
    let follows_failure = before.as_ref().is_some_and(|it| it.state == DeploymentState::Failed);
    let routes = if follows_failure { Baseline::Irrelevant } else { routes };
    let mut draft = Draft { args, loaded: &loaded, options, present, follows, stamps, backups };
    let mut deployed = draft.hand_over(client, due).await?;
    drop_repeated(&mut deployed.warnings, &loaded.stack.warnings);
    images::name_unbuilt(&mut deployed.services);
    let losses = std::mem::take(&mut deployed.losses);
    let outcome = summary::Outcome::of(&deployed, before.map(|version| version.version));
    match (watch::report(client, &name, deployed, &args.wait).await, &loaded.note_for_failure) {
        (Err(CliError::NotConverged(text)), Some(note)) => {
            return Err(CliError::NotConverged(format!("{}\n{note}", text.trim_end())));
        }
        (outcome, _) => outcome?,
    }
    // Check for destructive changes that the user has not confirmed. Only a plan can still have any
    // at this point.
    consent::accept(&losses, &loaded.stack, args)?;
    summary::show(client, &name, &outcome, &routes, &args.wait).await
}

/// Asks the leader to check the values that deployers have set before any build runs, because
/// builds also run with an admin's rights.
async fn check_values(client: &Client, loaded: &Loaded, plan: DeployRequest) -> Result<()> {
    if !client.is_admin().await? {
        return Ok(());
    }
    let plan = DeployRequest { variables: loaded.variables.clone(), ..plan };
    let error = send(client, &loaded.stack.name, plan).await.err();
    // Only these two errors stop the deployment here. Any other may be due to the images that are
    // not built yet, or else recurs when the version is sent.
    let is_final = |error: &CliError| {
        matches!(error.code(), Some(ErrorCode::PermissionDenied | ErrorCode::Conflict))
    };
    error.filter(is_final).map(refusal).map_or(Ok(()), Err)
}

/// Removes from `due` the builds whose images are already running, and returns the source hashes of
/// those images.
async fn keep_images(
    client: &Client,
    args: &DeployArgs,
    stack: &mut Stack,
    due: &mut Vec<DueBuild>,
    present: &[docker::Service],
    versions: &[StackVersion],
) -> Result<BTreeSet<String>> {
    if args.build {
        return Ok(BTreeSet::new());
    }
    let mut kept = kept_images::find(client, stack, due, present, versions).await;
    // A source hash is unverified, and any deployer can add one. So when an admin deploys, an image
    // is reused only in services that stay unchanged. That way it never gains more privileges.
    if !kept.is_empty() && client.is_admin().await? {
        let mut trial = stack.clone();
        kept.iter().for_each(|kept| kept.apply(&mut trial));
        let same = unchanged(client, trial, present, versions).await.unwrap_or_default();
        let stays = |kept: &Kept<'_>| kept.running.iter().all(|spec| same.contains(&spec.name));
        for kept in kept.iter().filter(|kept| kept.is_anothers() && !args.wait.quiet) {
            let next = match stays(kept) {
                true => "see `shoal stack history` for who built it",
                false => "this deployment changes its services, so it is rebuilt from your files",
            };
            eprintln!(
                "The running image of {} was built by a deployer; {next}",
                kept.build.title()
            );
        }
        kept.retain(stays);
    }
    kept_images::drop_entangled(&mut kept, due);
    kept.iter().for_each(|kept| kept.apply(stack));
    let stamps = kept.iter().flat_map(Kept::stamps).collect();
    let names = Vec::from_iter(kept.iter().flat_map(|kept| kept.build.images.clone()));
    if !names.is_empty() && !args.wait.quiet {
        let titles = Vec::from_iter(kept.iter().map(|kept| kept.build.title())).join(", ");
        eprintln!("The sources of {titles} have not changed; use --build to build anyway");
    }
    due.retain(|build| !build.images.iter().any(|image| names.contains(image)));
    Ok(stamps)
}

/// Returns the services that the deployment would leave unchanged if no image were new, according
/// to a plan from the leader.
async fn unchanged(
    client: &Client,
    mut stack: Stack,
    present: &[docker::Service],
    versions: &[StackVersion],
) -> Result<Vec<String>> {
    let built = images::Built::default();
    images::pin_all(client, Resolve::Never, &mut stack.services, present, &built, |_| None).await?;
    let follows = versions.last().map(|it| it.deployment_id.clone()).unwrap_or_default();
    let options = DeployOptions { plan: true, ..DeployOptions::default() };
    let name = stack.name.clone();
    let plan = DeployRequest { follows, options, ..request(stack, false)? };
    Ok(send(client, &name, plan).await?.unchanged)
}

/// A stack version that has not been submitted to the leader yet.
struct Draft<'a> {
    args: &'a DeployArgs,
    loaded: &'a Loaded,
    options: DeployOptions,
    /// The cluster's services.
    present: Vec<docker::Service>,
    /// The stack's newest deployment when the command began. The leader accepts only one successor
    /// to that deployment, so a retry never commits the version twice.
    follows: String,
    /// The source hashes of the images that are reused instead of being built again.
    stamps: BTreeSet<String>,
    backups: BackupAnswer,
}

impl Draft<'_> {
    /// Builds and commits through a single manager, because that manager stores the built images.
    /// If it becomes unreachable, the next manager builds them again.
    async fn hand_over(&mut self, client: &Client, mut due: Vec<DueBuild>) -> Result<Deployed> {
        loop {
            let manager = client.of_one_manager().await?;
            let request = self.build(&manager, &due).await;
            let is_sent = request.is_ok() && !self.options.plan;
            let answer = match request {
                Ok(request) => self.submit(&manager, request).await,
                Err(error) => Err(error),
            };
            if answer.is_ok() || !manager.is_replaced().await {
                return answer;
            }
            if is_sent && let Some(deployed) = retry(client, || self.committed(client)).await? {
                return Ok(deployed);
            }
            eprintln!(
                "The manager was lost before it had committed the stack, so the deployment starts \
                 again"
            );
            due = builds::due(client, self.args, self.loaded).await?;
        }
    }

    /// Sends the version. If the leader first needs the user's confirmation about backups or
    /// losses, prompts and resends.
    async fn submit(&mut self, client: &Client, mut request: DeployRequest) -> Result<Deployed> {
        let stack = &self.loaded.stack;
        // When invoked as `docker`, the command shows no prompts that Docker's client would not
        // show.
        request.accepted_losses = (program_name() != "docker").then(Vec::new);
        loop {
            self.backups.put_into(&mut request);
            match send(client, &self.loaded.stack.name, request.clone()).await {
                Err(CliError::Daemon { code: ErrorCode::ChoiceNeeded, message, .. }) => {
                    self.backups = self.backups.after(self.args, &message, &[])?;
                }
                Ok(Deployed { losses, .. }) if !losses.is_empty() && !self.options.plan => {
                    consent::accept(&losses, stack, self.args)?;
                    request.accepted_losses.get_or_insert_default().extend(losses);
                }
                answer => return answer.map_err(refusal),
            }
        }
    }

    async fn build(&self, client: &Client, due: &[DueBuild]) -> Result<DeployRequest> {
        let args = self.args;
        let options = self.options.clone();
        // Skip `git status` for a plan, because a plan must not run anything that an untrusted
        // repository can configure.
        let (mut release, build_log): (wire::Release, _) = if options.plan {
            print(&builds::plan(due))?;
            builds::warn_of_missing_images(client, due).await;
            Default::default()
        } else {
            let release = release::of_directory(&self.loaded.directory, args.message.as_deref());
            (release, builds::run(client, args, due, &self.present).await?)
        };
        let mut stack = self.loaded.stack.clone();
        if !options.plan {
            self.loaded.paths.send(client, &mut stack).await?;
        }
        let built = images::Built {
            images: builds::images(due),
            platforms: builds::platforms(due),
            is_planned: options.plan,
        };
        readiness::warnings(client, &stack.services, &built).await.iter().for_each(warn);
        // The user's credentials may always be sent to the daemon that this client talks to.
        let credentials = |image: &str| registry::credentials(image).unwrap_or_default();
        let services = &mut stack.services;
        images::pin_all(client, args.resolve_image, services, &self.present, &built, credentials)
            .await?;
        if !options.plan {
            let new = builds::stamps(due, self.loaded, &stack.services);
            release.stamps = new.union(&self.stamps).cloned().collect();
        }
        let objects = request(stack, args.with_registry_auth)?;
        let follows = self.follows.clone();
        let file = self.loaded.file.clone();
        let variables = self.loaded.variables.clone();
        Ok(DeployRequest { follows, file, options, release, build_log, variables, ..objects })
    }

    /// Recovers from a lost response: returns the stack's new version, if one with this file was
    /// committed.
    async fn committed(&self, client: &Client) -> Result<Option<Deployed>> {
        let name = self.loaded.stack.name.as_str();
        let newest = kept_versions(client, name).await?.pop();
        let Some(newest) = newest.filter(|newest| newest.deployment_id != self.follows) else {
            return Ok(None);
        };
        let StackVersion { version, deployment_id, .. } = newest;
        let content = client.v1(&CONTENT, &[name]).query(&ContentQuery { version }).send().await?;
        let deployed = Deployed { version, deployment_id, ..Deployed::default() };
        Ok((content.file == self.loaded.file).then_some(deployed))
    }
}

/// The versions that the cluster keeps of the stack, newest last. A new stack has none.
async fn kept_versions(client: &Client, stack: &str) -> Result<Vec<StackVersion>> {
    match watch::status(client, stack).await {
        Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => Ok(Vec::new()),
        status => Ok(status?.versions),
    }
}

/// Sends the deployment request. If an older manager rejects it, retries without the fields that
/// this manager does not know.
async fn send(client: &Client, name: &str, mut request: DeployRequest) -> Result<Deployed> {
    let answer = client.v1(&DEPLOY, &[name]).body(&request).send().await;
    let is_refused =
        matches!(answer, Err(CliError::Daemon { code: ErrorCode::InvalidArgument, .. }));
    if !is_refused || !client.is_below(level::V0_4).await.unwrap_or(false) {
        return answer;
    }
    request.accepted_losses = None;
    request.services.iter_mut().for_each(|service| service.built = false);
    if client.is_below(level::V0_3).await.unwrap_or(false) {
        request.release.stamps.clear();
    }
    if client.is_old_daemon().await? {
        request.release = Default::default();
        request.build_log.clear();
    }
    client.v1(&DEPLOY, &[name]).body(&request).send().await
}

/// Applies `--promote-after` to each service that may get a canary. It has the same effect as
/// `x-promote-after`.
fn set_promotion(stack: &mut Stack, text: &str) -> Result<()> {
    let after_ms =
        parse::duration("--promote-after", text)?.unsigned_abs().div_ceil(1_000_000).max(1);
    for service in &mut stack.services {
        let spec = &mut service.spec;
        let mut labels = spec.labels.keys().chain(spec.task_template.container_spec.labels.keys());
        if !spec.shoal.routes.is_empty() || labels.any(|name| label_key(name).is_some()) {
            spec.shoal.promote_after_ms = Some(after_ms);
        }
    }
    Ok(())
}

pub(super) fn check_prune(stack: &Stack, options: &DeployOptions) -> Result<()> {
    if options.prune && stack.services.is_empty() && stack.disabled.is_empty() {
        return Err(CliError::Refused(format!(
            "the Compose files define no services, so --prune would remove every service: to do \
             that, use `shoal stack rm {}`",
            stack.name
        )));
    }
    Ok(())
}

/// Removes the daemon's warnings that the conversion of the Compose files has already `printed`.
pub(super) fn drop_repeated(warnings: &mut Vec<String>, printed: &[String]) {
    warnings.retain(|warning| {
        let text = warning.split_once(": ").map_or(warning.as_str(), |(_place, text)| text);
        !printed.iter().any(|it| it.ends_with(text))
    });
}

fn refusal(error: CliError) -> CliError {
    match error {
        CliError::Daemon {
            code:
                ErrorCode::InvalidArgument
                | ErrorCode::FailedPrecondition
                | ErrorCode::ResourceExhausted
                | ErrorCode::NotFound
                | ErrorCode::AlreadyExists
                | ErrorCode::OutOfDate
                | ErrorCode::Conflict,
            message,
            ..
        } => CliError::Refused(format!("{message}\nNothing was changed.")),
        other => other,
    }
}

pub(super) fn request(stack: Stack, with_registry_auth: bool) -> Result<DeployRequest> {
    let dialect = match stack.dialect {
        Dialect::Swarm => wire::Dialect::Swarm,
        Dialect::Compose => wire::Dialect::Compose,
    };
    let mut request =
        DeployRequest { disabled: stack.disabled, dialect, ..DeployRequest::default() };
    request.guessed_paths = stack.guessed_paths;
    for it in stack.networks {
        request.networks.push(StackNetwork { name: it.name, place: it.place, spec: it.spec });
    }
    for it in stack.secrets {
        let is_config = it.kind == SecretKind::Config;
        let list = if is_config { &mut request.configs } else { &mut request.secrets };
        list.push(StackSecret { name: it.name, place: it.place, spec: it.spec });
    }
    for it in stack.services {
        let auth = with_registry_auth.then(|| registry::credentials(it.image())).transpose()?;
        let auth = auth.flatten().map(|auth| serde_json::to_vec(&auth)).transpose();
        let registry_auth = auth.map_err(protocol)?.map(|json| BASE64_URL_SAFE.encode(json));
        request.services.push(StackService { registry_auth, ..service(it) });
    }
    Ok(request)
}

fn service(service: Service) -> StackService {
    let depends_on = service.dependencies.into_iter().map(|dependency| Dependency {
        service: dependency.service,
        condition: match dependency.condition {
            Condition::Started => DependencyCondition::Started,
            Condition::Healthy => DependencyCondition::Healthy,
            Condition::Completed => DependencyCondition::Completed,
        },
        optional: !dependency.required,
        restart: dependency.restart,
    });
    let place = service.place;
    let spec = service.spec;
    let built = service.is_built;
    StackService { place, spec, depends_on: depends_on.collect(), registry_auth: None, built }
}
