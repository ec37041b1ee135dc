//! The manager's side of `svc run`: creates a one-off task, reports its progress, and removes it.

use crate::caller::Permission::Write;
use crate::cluster::{self, ask};
use crate::edge::table::Route;
use crate::edge::v1::{V1, v1};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use shoal_model::control::request::{CreateOneOff, GetTask, RemoveOneOff};
use shoal_model::primitives::error::printable;
use shoal_model::task::Refusal;
use shoal_model::task::one_off::{OneOffSpec, VolumeAccess};
use shoal_model::{Task, TaskId, TaskState};
use shoal_wire::v1::one_off::{
    self as wire, CREATE_ONE_OFF, GET_ONE_OFF, OneOffTask, REMOVE_ONE_OFF,
};

const ERROR_CHARS_MAX: usize = 2_000;

pub(super) fn routes() -> Vec<Route> {
    vec![
        v1(&CREATE_ONE_OFF, Write.deployer(), create),
        v1(&GET_ONE_OFF, Write.deployer(), inspect),
        v1(&REMOVE_ONE_OFF, Write.deployer(), remove),
    ]
}

async fn create(api: Api, call: V1<(), wire::OneOffSpec>) -> ApiResult<OneOffTask> {
    let text = call.name.as_str();
    let (name, place) =
        text.split_once('.').map_or((text, None), |(name, place)| (name, Some(place)));
    let service_id = cluster::service(&api, name).await?.service.id;
    let slot = place.and_then(|place| place.parse::<u64>().ok());
    let node_id = match place.filter(|_| slot.is_none()) {
        Some(node) => Some(cluster::node(&api, node).await?.node.id),
        None => None,
    };
    let id = TaskId::from_bits(rand::random());
    ask(&api, CreateOneOff { id, service_id, slot, node_id, spec: Box::new(read(call.body)) })
        .await?;
    Ok(OneOffTask { id: id.to_string(), ..OneOffTask::default() })
}

fn read(spec: wire::OneOffSpec) -> OneOffSpec {
    OneOffSpec {
        args: spec.args,
        entrypoint: spec.entrypoint,
        env: spec.env,
        user: spec.user,
        dir: spec.dir,
        open_stdin: spec.open_stdin,
        tty: spec.tty,
        terminal_size: spec.console_size.map(|[rows, columns]| (rows, columns)),
        volumes: match spec.volumes {
            wire::VolumeAccess::Exclusive => VolumeAccess::Exclusive,
            wire::VolumeAccess::Shared => VolumeAccess::Shared,
            wire::VolumeAccess::ReadOnly => VolumeAccess::ReadOnly,
            wire::VolumeAccess::None => VolumeAccess::None,
        },
    }
}

async fn inspect(api: Api, call: V1) -> ApiResult<OneOffTask> {
    let task = ask(&api, GetTask(task_id(&call.name)?)).await?;
    if task.one_off.is_none() {
        return Err(not_found(&call.name));
    }
    Ok(OneOffTask {
        id: task.id.to_string(),
        container_id: task.status.container.as_ref().map(|known| known.container_id.to_string()),
        is_preparing: task.status.state == TaskState::Preparing,
        error: error(&task),
    })
}

fn error(task: &Task) -> Option<String> {
    let status = &task.status;
    if status.state.is_terminal() {
        let reason = if status.err.is_empty() { &status.message } else { &status.err };
        return Some(printable(reason, ERROR_CHARS_MAX));
    }
    let text = |refusal: &Refusal| format!("{}: {}", refusal.reason, refusal.fix);
    (!status.refusals.is_empty())
        .then(|| Vec::from_iter(status.refusals.iter().map(text)).join("\n"))
}

async fn remove(api: Api, call: V1) -> ApiResult<()> {
    ask(&api, RemoveOneOff(task_id(&call.name)?)).await
}

fn task_id(text: &str) -> ApiResult<TaskId> {
    text.parse().map_err(|_| not_found(text))
}

fn not_found(text: &str) -> ApiError {
    ApiError::not_found(format!("one-off task {text} not found"))
}
