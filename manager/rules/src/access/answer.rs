//! Filters each response frame and each watch event for a caller who is not an admin.

use super::sight::Sight;
use super::texts::Censor;
use super::{views, volumes};
use shoal_model::access::{Access, Role};
use shoal_model::control::redact::Redact as _;
use shoal_model::control::{ControlRequest, ControlResponse, WatchEvent};
use shoal_model::ingress::certificate::Certificate;
use shoal_model::volume::restore::{Decision, Goal, RestoreAnswer};
use std::collections::BTreeSet;

/// Returns the frame as the caller may see it, or `None` if the caller must not see it at all.
///
/// The match has no wildcard, so a new kind of frame does not compile until it is classified.
#[expect(clippy::too_many_lines, reason = "one flat table with an arm per kind of frame")]
pub(super) fn frame(
    censor: Censor<'_>,
    request: &ControlRequest,
    frame: ControlResponse,
) -> Option<ControlResponse> {
    use ControlResponse as Frame;
    let sight = censor.sight;
    let is_deployer = || sight.deploys(subject(sight, request));
    Some(match frame {
        Frame::Service(view) => Frame::Service(censor.service(*view)?.into()),
        Frame::Services(all) => Frame::Services(each(all, |view| censor.service(view))),
        Frame::Task(task) => Frame::Task(censor.task(*task)?.into()),
        Frame::Tasks(all) => Frame::Tasks(each(all, |task| censor.task(task))),
        Frame::Volume(volume) => Frame::Volume(censor.volume(*volume)?.into()),
        Frame::Volumes(all) => Frame::Volumes(each(all, |volume| censor.volume(volume))),
        Frame::Network(view) => Frame::Network(censor.network(*view)?.into()),
        Frame::Networks(all) => Frame::Networks(each(all, |view| censor.network(view))),
        Frame::Secrets(all) => Frame::Secrets(each(all, |secret| censor.secret(secret))),
        Frame::Routes(all) => Frame::Routes(each(all, |view| censor.route(view))),
        Frame::Plans(all) => Frame::Plans(each(all, |plan| censor.plan(plan))),
        Frame::Deployed(deployed) => Frame::Deployed(censor.deployed(*deployed).into()),
        Frame::Node(view) => Frame::Node(views::node(*view).into()),
        Frame::Nodes(all) => Frame::Nodes(all.into_iter().map(views::node).collect()),
        Frame::Cluster(cluster) => Frame::Cluster(views::cluster(*cluster).into()),
        Frame::Issuers(issuers) => Frame::Issuers(issuers.redacted()),
        Frame::Certificates(all) => Frame::Certificates(certificates(sight, all)),
        Frame::Restores(answer) => Frame::Restores(restores(censor, request, *answer)?.into()),
        Frame::Allowances(mut all) => {
            // Viewers may not see backup destinations.
            let grants = sight.access.grants().iter().filter(|grant| grant.role >= Role::Deployer);
            let deployer = Access::new(sight.access.name(), Vec::from_iter(grants.cloned()));
            all.retain(|allowance| allowance.concerns(&deployer));
            Frame::Allowances(all)
        }
        Frame::Previews(mut all) => {
            all.retain(|preview| sight.sees(Some(&preview.name)));
            Frame::Previews(all)
        }
        Frame::LockedStacks(mut all) => {
            all.retain(|stack| sight.deploys(Some(&stack.name)));
            for stack in &mut all {
                censor.text(&mut stack.reason);
            }
            Frame::LockedStacks(all)
        }
        Frame::Stacks(mut all) => {
            all.retain(|stack| sight.sees(Some(&stack.name)));
            Frame::Stacks(all)
        }
        Frame::Explanation(mut explanation) => {
            censor.explanation(&mut explanation);
            Frame::Explanation(if is_deployer() { explanation } else { explanation.redacted() })
        }
        Frame::Progress(mut progress) => {
            censor.progress(&mut progress);
            Frame::Progress(if is_deployer() { progress } else { progress.redacted() })
        }
        Frame::Stack(mut stack) => {
            censor.stack(&mut stack);
            Frame::Stack(if is_deployer() { stack } else { stack.redacted() })
        }
        Frame::Warnings(mut warnings) => {
            censor.texts(&mut warnings);
            Frame::Warnings(warnings)
        }
        Frame::Review(mut review) => {
            censor.texts(&mut review.refusal);
            censor.texts(&mut review.warnings);
            Frame::Review(review)
        }
        // These frames contain only what the request was already authorised for.
        Frame::Done
        | Frame::End
        | Frame::ServiceCreated(_)
        | Frame::NetworkCreated(_)
        | Frame::SecretFound(_)
        | Frame::StackItems(_)
        | Frame::StackBasis(_)
        | Frame::Variables(_)
        | Frame::BackupCredentials(_)
        | Frame::BuildPlans(_)
        | Frame::AccessPort(_) => frame,
        // These frames are sent only in response to admin-only requests.
        Frame::Attached(_)
        | Frame::NetworkCheck(_)
        | Frame::NodeLoss(_)
        | Frame::Receivers(_)
        | Frame::Silences(_)
        | Frame::LabelRoutes(_)
        | Frame::Entrance(_)
        | Frame::LeaveProgress(_)
        | Frame::DnsRecords(_)
        | Frame::Replacement(_)
        | Frame::Providers(_)
        | Frame::ProviderLogin(_)
        | Frame::Identity(_)
        | Frame::Identities(_) => return None,
    })
}

/// Whether the frame is a page whose items were all filtered out. Sending it would reveal that
/// hidden items exist.
pub(super) const fn is_emptied(frame: &ControlResponse) -> bool {
    use ControlResponse as Frame;
    match frame {
        Frame::Services(all) => all.is_empty(),
        Frame::Tasks(all) => all.is_empty(),
        Frame::Volumes(all) => all.is_empty(),
        Frame::Networks(all) => all.is_empty(),
        Frame::Secrets(all) => all.is_empty(),
        Frame::Routes(all) => all.is_empty(),
        Frame::Plans(all) => all.is_empty(),
        Frame::Certificates(all) => all.is_empty(),
        Frame::Allowances(all) => all.is_empty(),
        Frame::Previews(all) => all.is_empty(),
        Frame::LockedStacks(all) => all.is_empty(),
        Frame::Stacks(all) => all.is_empty(),
        _ => false,
    }
}

/// Returns the event as the caller may see it, or `None` if its object is hidden from the caller.
pub fn event(sight: Sight<'_>, event: WatchEvent) -> Option<WatchEvent> {
    let censor = Censor { sight, is_own_word: &|_| false };
    Some(match event {
        WatchEvent::Service(view) => WatchEvent::Service(censor.service(*view)?.into()),
        WatchEvent::Task(task, mut networks) => {
            networks.retain(|_, network| sight.sees_network(network));
            WatchEvent::Task(censor.task(*task)?.into(), networks)
        }
        WatchEvent::Node(view) => WatchEvent::Node(views::node(*view).into()),
        WatchEvent::Network(network) => {
            WatchEvent::Network(sight.sees_network(&network).then_some(network)?)
        }
        WatchEvent::Volume(volume) => WatchEvent::Volume(censor.volume(*volume)?.into()),
        WatchEvent::Secret(secret) => WatchEvent::Secret(censor.secret(*secret)?.into()),
        // These need no filtering: a watch sends only objects in the caller's stacks, and a removed
        // object can't be looked up.
        WatchEvent::Reset | WatchEvent::Removed(..) | WatchEvent::Synced(_) => event,
    })
}

fn each<T>(all: Vec<T>, shown: impl FnMut(T) -> Option<T>) -> Vec<T> {
    all.into_iter().filter_map(shown).collect()
}

/// Returns the stack that a request is about, for requests whose response does not include it.
fn subject<'a>(sight: Sight<'a>, request: &'a ControlRequest) -> Option<&'a str> {
    match request {
        ControlRequest::ExplainService(request) => sight.service(request.0).ok()?.stack(),
        ControlRequest::GetProgress(request) => sight.service(request.0).ok()?.stack(),
        ControlRequest::GetStack(request) => Some(&request.0),
        _ => None,
    }
}

/// Keeps only the certificates for the hosts of routes that the caller sees, and redacts them.
fn certificates(sight: Sight<'_>, mut all: Vec<Certificate>) -> Vec<Certificate> {
    let routes = sight.state.routes().filter(|route| sight.sees(route.service.stack()));
    let hosts: BTreeSet<&str> = routes.map(|route| route.spec.key.host.as_str()).collect();
    all.retain(|certificate| hosts.contains(certificate.name.as_str()));
    all.into_iter().map(views::certificate).collect()
}

/// Filters the response to a restore request. A chosen backup must belong to the caller's stack,
/// because the caller will then read its files.
fn restores(
    censor: Censor<'_>,
    request: &ControlRequest,
    answer: RestoreAnswer,
) -> Option<RestoreAnswer> {
    let sight = censor.sight;
    let RestoreAnswer::Decided { mut decisions, mut notes } = answer else { return Some(answer) };
    decisions.retain(|decision| match decision {
        Decision::Begun { volume_id, .. } => {
            sight.state.volume(*volume_id).is_none_or(|volume| sight.sees(volume.stack()))
        }
        Decision::Chosen(_) | Decision::InDoubt { .. } | Decision::Refused { .. } => true,
    });
    for decision in &mut decisions {
        match decision {
            Decision::Chosen(backup) => {
                let ControlRequest::RestoreVolumes(request) = request else { return None };
                let Goal::Choice(named) = &request.goal else { return None };
                let asked = volumes::record_of(sight, named).ok()?;
                let stack = sight.state.stack_for_volume(&asked)?;
                volumes::is_backup_of(sight, stack, &backup.volume, backup.volume_id)
                    .then_some(())?;
            }
            Decision::InDoubt { reason, .. } => censor.text(reason),
            Decision::Refused { error, .. } => censor.text(&mut error.message),
            Decision::Begun { .. } => {}
        }
    }
    censor.texts(&mut notes);
    Some(RestoreAnswer::Decided { decisions, notes })
}
