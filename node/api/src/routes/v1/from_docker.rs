//! Forwards the queries and steps of a migration from Docker to the nodes. A node's response is
//! only shown to the user: it reaches neither the store nor the scheduler.

use super::resources::{ask_named, known_nodes};
use crate::caller::Permission::{ReadSensitive, Write};
use crate::cluster;
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::access::Role;
use shoal_model::access::allowance::Allowed;
use shoal_model::control::request::ListAllowances;
use shoal_model::is_named_after;
use shoal_queries::docker::{AskDocker, DockerRequest};
use shoal_wire::v1::from_docker::{
    DataKind, DockerImage, DockerSurvey, EXISTING_DATA, ExistingData, MoveStep, READ_SECRET, SCAN,
    STEP, SecretContent, SecretPlace, SurveyRequest, TAKE_IMAGE, TakenImage, UnadoptedData,
    WantedVolumes,
};
use std::collections::BTreeSet;

/// The maximum number of new volume mounts for which one request may have the nodes search for
/// existing data.
const MOUNTS_MAX: usize = 2_000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&EXISTING_DATA, ReadSensitive.deployer(), existing_data),
        v1(&SCAN, ReadSensitive.admin(), scan),
        v1(&TAKE_IMAGE, Write.admin(), take_image),
        v1(&READ_SECRET, Write.admin(), read_secret),
        v1(&STEP, Write.admin(), step),
    ]
}

async fn existing_data(api: Api, call: V1<(), WantedVolumes>) -> ApiResult<ExistingData> {
    api.caller.require_role(Role::Deployer, Some(&call.name))?;
    let is_admin = api.caller.is_admin();
    let mut mounts = call.body.mounts;
    let mut open_paths = BTreeSet::new();
    if !is_admin {
        open_paths = allowed_binds(&api, &call.name).await?;
        mounts.retain(|mount| is_named_after(&mount.name, &call.name));
        for mount in &mut mounts {
            mount.path.take_if(|path| !open_paths.contains(path));
        }
    }
    for view in cluster::services(&api).await? {
        mounts
            .retain(|mount| !view.service.spec.task.named_volumes().any(|name| name == mount.name));
    }
    if mounts.len() > MOUNTS_MAX {
        return Err(ApiError::field(
            "Mounts",
            format!("at most {MOUNTS_MAX} mounts may refer to volumes that no service uses yet"),
        ));
    }
    let mut all = ExistingData::default();
    if mounts.is_empty() {
        return Ok(all);
    }
    let names: BTreeSet<_> = mounts.iter().map(|mount| mount.name.clone()).collect();
    let volumes = cluster::volumes(&api).await?;
    let counts = |data: &UnadoptedData| {
        // If the cluster already has a volume of this name, that is what the user wants, so
        // Docker's data counts only if it is newer or in use.
        let is_known = volumes.iter().any(|volume| volume.name == data.volume);
        // Volumes with a generation marker are reported only to admins: one whose name fits a
        // deployer's stack may belong to a stack that the deployer can't see.
        let is_hidden = !is_admin && data.kind == DataKind::StampedVolume;
        names.contains(&data.volume) && (data.in_use || data.newer || !is_known) && !is_hidden
    };
    let request = DockerRequest::ExistingData(WantedVolumes { mounts });
    let question = AskDocker::<Vec<UnadoptedData>>::new(call.name, request);
    let nodes = known_nodes(&api)?;
    for (node, answer) in api.nodes().ask_all(&nodes, &question).await {
        all.silent_nodes.extend(answer.is_err().then(|| node.display_name()));
        for mut data in answer.into_iter().flatten().filter(counts) {
            data.node = node.display_name();
            data.path = data.path.filter(|path| is_admin || open_paths.contains(path));
            if !all.found.contains(&data) {
                all.found.push(data);
            }
        }
    }
    // A task gets its node's local volume. If every node has that volume, no task would start on an
    // empty one, so it is not reported.
    for name in names {
        let is_local = |data: &UnadoptedData| data.volume == name && data.kind == DataKind::Volume;
        let holders = all.found.iter().filter(|data| is_local(data)).map(|data| &data.node);
        if holders.collect::<BTreeSet<_>>().len() == nodes.len() {
            all.found.retain(|data| !is_local(data));
        }
    }
    Ok(all)
}

/// Returns the host paths that the stack may bind-mount. The stack's deployers could read those
/// paths through a task, so they may also learn whether the paths contain data.
async fn allowed_binds(api: &Api, stack: &str) -> ApiResult<BTreeSet<String>> {
    let all = cluster::ask(api, ListAllowances).await?;
    let own = all.into_iter().filter(|allowance| allowance.stacks.matches(stack));
    let path = |it| if let Allowed::Bind { path, .. } = it { Some(path) } else { None };
    Ok(own.flat_map(|allowance| allowance.allowed).filter_map(path).collect())
}

async fn scan(api: Api, call: V1<(), SurveyRequest>) -> ApiResult<Vec<DockerSurvey>> {
    let question = AskDocker::<DockerSurvey>::new(call.name, DockerRequest::Scan(call.body));
    let nodes = known_nodes(&api)?;
    let mut all = Vec::new();
    for (node, answer) in api.nodes().ask_all(&nodes, &question).await {
        let found = answer
            .unwrap_or_else(|err| DockerSurvey { error: Some(err.message), ..Default::default() });
        all.push(DockerSurvey { node_id: node.id.to_string(), node: node.display_name(), ..found });
    }
    Ok(all)
}

async fn take_image(api: Api, call: V1<(), DockerImage>) -> ApiResult<TakenImage> {
    let node = call.body.node.clone();
    let question = AskDocker::<TakenImage>::new(call.name, DockerRequest::TakeImage(call.body));
    ask_named(&api, &node, &question).await
}

async fn read_secret(api: Api, call: V1<(), SecretPlace>) -> ApiResult<SecretContent> {
    let node = call.body.node.clone();
    let question = AskDocker::<SecretContent>::new(call.name, DockerRequest::ReadSecret(call.body));
    ask_named(&api, &node, &question).await
}

async fn step(api: Api, call: V1<(), MoveStep>) -> ApiResult<()> {
    let node = call.body.node.clone();
    ask_named(&api, &node, &AskDocker::<()>::new(call.name, DockerRequest::Step(call.body))).await
}
