//! Events of services, secrets and configs. They need a watch on the managers, so only clients that filter for them
//! receive them.

use crate::cluster;
use crate::error::{ApiError, ApiResult};
use crate::request::passes;
use crate::state::Api;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use shoal_engine::EventFilter;
use shoal_model::control::WatchRequest;
use shoal_model::control::request::ListSecrets;
use shoal_model::{ServiceSpec, Version};
use std::collections::BTreeMap;

const TYPES: [&str; 3] = ["service", "secret", "config"];

/// Objects by their type and id.
type Known = BTreeMap<(&'static str, String), Seen>;

/// What an update changes.
#[derive(PartialEq)]
enum Seen {
    Service(Box<ServiceSpec>),
    Secret { name: String, version: Version },
}

/// Changes from now on; none unless `filter` names their type, their scope or one of the objects.
pub(super) async fn follow(
    api: &Api,
    filter: &EventFilter,
) -> ApiResult<BoxStream<'static, ApiResult<Value>>> {
    let names = |key: &str, word: &str| {
        filter.filters.get(key).is_some_and(|values| values.iter().any(|it| it == word))
    };
    let implied =
        names("scope", "swarm") || TYPES.iter().any(|it| filter.filters.contains_key(*it));
    if !(TYPES.iter().any(|it| names("type", it))
        || (implied && api.cluster.local().control_available))
    {
        return Ok(stream::empty().boxed());
    }
    cluster::require_manager(api)?;
    let watch = api.cluster.watch(WatchRequest { service_id: None }).await?;
    let start = (api.clone(), watch, known(api).await?);
    let changes = stream::try_unfold(start, |(api, mut watch, before)| async move {
        let Some(change) = watch.next().await else {
            return Ok::<_, ApiError>(None);
        };
        change?;
        let now = known(&api).await?;
        let events = stream::iter(differences(&before, &now).into_iter().map(Ok));
        Ok(Some((events, (api, watch, now))))
    });
    let filters = filter.filters.clone();
    let wanted = move |event: &Value| {
        let text = |path: &str| event.pointer(path).and_then(Value::as_str).unwrap_or_default();
        let is_object = |value: &str| {
            text("/Actor/ID").starts_with(value)
                || text("/Actor/Attributes/name").starts_with(value)
        };
        let mut exact = [("event", "/Action"), ("type", "/Type"), ("scope", "/scope")].into_iter();
        std::future::ready(
            exact.all(|(key, path)| passes(&filters, key, |value| value == text(path)))
                && TYPES.iter().all(|kind| {
                    passes(&filters, kind, |it| text("/Type") == *kind && is_object(it))
                }),
        )
    };
    let events = changes.try_flatten().try_filter(wanted);
    Ok(match filter.until {
        Some(until) => {
            let left = until.since(crate::time::now());
            events.take_until(tokio::time::sleep(left)).boxed()
        }
        None => events.boxed(),
    })
}

async fn known(api: &Api) -> ApiResult<Known> {
    let services = cluster::services(api).await?.into_iter();
    let services = services
        .map(|view| view.service)
        .map(|it| (("service", it.id.to_string()), Seen::Service(Box::new(it.spec))));
    let secrets = cluster::ask(api, ListSecrets { id: None, config_data: false }).await?;
    let secrets = secrets.into_iter().map(|it| {
        let seen = Seen::Secret { name: it.spec.name, version: it.meta.version };
        ((it.spec.kind.as_str(), it.id.to_string()), seen)
    });
    Ok(services.chain(secrets).collect())
}

fn differences(before: &Known, now: &Known) -> Vec<Value> {
    let removed = before.iter().filter(|(id, _)| !now.contains_key(id));
    let removed = removed.map(|(id, spec)| event("remove", id, spec));
    let changed = now.iter().filter_map(|(id, spec)| match before.get(id) {
        None => Some(event("create", id, spec)),
        Some(old) if old != spec => Some(event("update", id, spec)),
        Some(_) => None,
    });
    removed.chain(changed).collect()
}

fn event(action: &str, (kind, id): &(&str, String), seen: &Seen) -> Value {
    let name = match seen {
        Seen::Service(spec) => &spec.name,
        Seen::Secret { name, .. } => name,
    };
    let now = crate::time::now();
    json!({
        "Type": kind,
        "Action": action,
        "Actor": { "ID": id, "Attributes": { "name": name } },
        "scope": "swarm",
        "time": crate::time::unix_seconds(now),
        "timeNano": now.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_changed_is_told() {
        let spec = |name: &str, force_update: u64| {
            let mut spec = ServiceSpec { name: name.to_owned(), ..ServiceSpec::default() };
            spec.task.force_update = force_update;
            Seen::Service(Box::new(spec))
        };
        let id = |number: u8| ("service", number.to_string());
        let before = Known::from([
            (id(1), spec("same", 0)),
            (id(2), spec("gone", 0)),
            (id(3), spec("changed", 0)),
        ]);
        let now = Known::from([
            (id(1), spec("same", 0)),
            (id(3), spec("changed", 1)),
            (id(4), spec("new", 0)),
        ]);
        let told: Vec<String> = differences(&before, &now)
            .iter()
            .map(|event| format!("{} {}", event["Action"], event["Actor"]["Attributes"]["name"]))
            .collect();
        assert_eq!(told, [r#""remove" "gone""#, r#""update" "changed""#, r#""create" "new""#]);
    }
}
