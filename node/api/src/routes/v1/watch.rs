//! The watch: the cluster's objects as they change, one on each line.

use crate::caller::Permission::Read;
use crate::cluster;
use crate::convert::service::{self, ServiceDetail};
use crate::convert::{network_out, node, secret, task, volume};
use crate::edge::table::Route;
use crate::edge::v1::{query, v1_raw};
use crate::error::{ApiError, ApiResult};
use crate::state::Api;
use crate::stream::streaming;
use axum::extract::State;
use futures_util::StreamExt as _;
use http::Uri;
use shoal_model::Version;
use shoal_model::control::{WatchEvent, WatchKind, WatchRequest, WatchStart};
use shoal_model::secret::SecretKind;
use shoal_wire::v1::watch::{Kind, WATCH, WatchLine, WatchQuery};
use shoal_wire::v1::word;

const KINDS: [(Kind, WatchKind); 7] = [
    (Kind::Service, WatchKind::Service),
    (Kind::Task, WatchKind::Task),
    (Kind::Node, WatchKind::Node),
    (Kind::Network, WatchKind::Network),
    (Kind::Volume, WatchKind::Volume),
    (Kind::Secret, WatchKind::Secret),
    (Kind::Config, WatchKind::Config),
];

pub(super) fn routes() -> Vec<Route> {
    vec![v1_raw(&WATCH, Read.viewer(), watch)]
}

async fn watch(State(api): State<Api>, uri: Uri) -> ApiResult {
    let WatchQuery { kinds, service, since, changes_only } = query(&uri)?;
    let kinds = match kinds {
        Some(words) => words.split(',').map(read_kind).collect::<ApiResult<_>>()?,
        None => KINDS.map(|(_, kind)| kind).into(),
    };
    let start = match since {
        Some(position) => WatchStart::After(Version(position)),
        None if changes_only => WatchStart::Now,
        None => WatchStart::Snapshot,
    };
    let service_id = match service.filter(|text| !text.is_empty()) {
        // When resuming a watch, use a service id without looking it up, because the service may
        // have been removed.
        Some(text) => Some(match text.parse() {
            Ok(id) if since.is_some() => id,
            _ => cluster::service(&api, &text).await?.service.id,
        }),
        None => None,
    };
    let events = cluster::watch(&api, WatchRequest { kinds, service_id, start })?;
    let lines = events.map(|event| {
        let line = event.map_or_else(|err| WatchLine::Error(ApiError::from(err).to_v1()), write);
        let mut line = serde_json::to_vec(&line).unwrap_or_default();
        line.push(b'\n');
        line.into()
    });
    Ok(streaming(&api, "application/jsonl", lines))
}

fn read_kind(text: &str) -> ApiResult<WatchKind> {
    let found = KINDS.into_iter().find(|(kind, _)| word(kind) == text);
    found.map(|(_, kind)| kind).ok_or_else(|| {
        let known = KINDS.map(|(kind, _)| word(&kind)).join(", ");
        ApiError::field("kinds", format!("`{text}`: expected some of {known}"))
    })
}

fn write(event: WatchEvent) -> WatchLine {
    match event {
        WatchEvent::Reset => WatchLine::Reset,
        WatchEvent::Service(view) => {
            let detail = ServiceDetail { status: true, defaults: false, shoal_fields: false };
            WatchLine::Service(Box::new(service::write(&view, detail)))
        }
        WatchEvent::Task(task, networks) => {
            WatchLine::Task(Box::new(task::write(&task, &networks)))
        }
        WatchEvent::Node(view) => WatchLine::Node(Box::new(node::write(&view))),
        WatchEvent::Network(network) => {
            WatchLine::Network(Box::new(network_out::summary(&network)))
        }
        WatchEvent::Volume(it) => {
            WatchLine::Volume(Box::new(volume::write(*it, None, crate::time::now())))
        }
        WatchEvent::Secret(it) => match it.spec.kind {
            SecretKind::Secret => WatchLine::Secret(Box::new(secret::write(&it))),
            SecretKind::Config => WatchLine::Config(Box::new(secret::write(&it))),
        },
        WatchEvent::Removed(kind, key) => {
            let found = KINDS.into_iter().find(|(_, known)| *known == kind);
            WatchLine::Removed { kind: found.map_or(Kind::Task, |it| it.0), id: key.id_text() }
        }
        WatchEvent::Synced(Version(position)) => WatchLine::Synced { position },
    }
}
