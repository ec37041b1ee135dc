//! `stack deploy`: builds the images, and hands the whole stack to the leader in one request.

use super::objects;
use super::{files, images, rights, watch};
use crate::args::stack::DeployArgs;
use crate::client::{Client, protocol};
use crate::commands::{print, registry};
use crate::error::{CliError, Result};
use base64::prelude::{BASE64_URL_SAFE, Engine as _};
use shoal_compose::{Condition, Service, Stack};
use shoal_model::secret::SecretKind;
use shoal_wire::docker::service as docker;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::stack::{
    DEPLOY, Dependency, DependencyCondition, DeployOptions, DeployRequest, Deployed, StackNetwork,
    StackSecret, StackService,
};

pub(super) async fn deploy(client: &Client, args: &DeployArgs) -> Result<()> {
    objects::check_name(&args.stack)?;
    let options = DeployOptions { canary: args.canary, ..watch::options(&args.wait)? };
    let (mut stack, file, foreign_files) = files::stack(&args.files, &args.stack)?;
    if options.plan {
        print(&rights::of_stack(&stack, &foreign_files))?;
    }
    check_prune(&stack, &options)?;
    // Read first, so that a deployment that overtakes this one during its builds is not overwritten.
    let follows = match watch::status(client, &args.stack).await {
        Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => None,
        status => status?.versions.pop().map(|version| version.deployment_id),
    };
    let present: Vec<docker::Service> = client.get(&["services"]).json().await?;
    let built = images::build_all(client, args, &stack.services).await?;
    // The user's credentials may always be sent to the daemon that this client talks to.
    let credentials = |image: &str| registry::credentials(image).unwrap_or_default();
    images::pin_all(client, args.resolve_image, &mut stack.services, &present, &built, credentials)
        .await?;
    let printed = std::mem::take(&mut stack.warnings);
    let objects = request(stack, args.with_registry_auth)?;
    let request = DeployRequest { follows: follows.unwrap_or_default(), file, options, ..objects };
    let answer = client.v1(&DEPLOY, &[&args.stack]).body(&request).send().await;
    let mut deployed: Deployed = answer.map_err(refusal)?;
    drop_repeated(&mut deployed.warnings, &printed);
    watch::report(client, &args.stack, deployed, &args.wait).await
}

pub(super) fn check_prune(stack: &Stack, options: &DeployOptions) -> Result<()> {
    if options.prune && stack.services.is_empty() && stack.disabled.is_empty() {
        return Err(CliError::Refused(format!(
            "the files have no services, so --prune would remove all: if you mean that, use `shoal stack rm {}`",
            stack.name
        )));
    }
    Ok(())
}

/// Removes the warnings of the daemon that the conversion of the files has `told` already.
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
    let mut request = DeployRequest { disabled: stack.disabled, ..DeployRequest::default() };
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
    StackService { place, spec, depends_on: depends_on.collect(), registry_auth: None }
}
