//! The list of containers. Dashboards ask for it every second, so a row is written once for each state of its container.

use crate::convert::container_out;
use crate::edge::caller::Permission::Read;
use crate::edge::table::{Route, get};
use crate::error::ApiResult;
use crate::request::Params;
use crate::state::Api;
use crate::stream::JSON;
use crate::version::ApiVersion;
use axum::extract::State;
use axum::response::IntoResponse;
use serde_json::{Value, json};
use shoal_engine::{ContainerInfo, LIST_FILTER_KEYS, ListFilter};
use shoal_model::{ContainerId, Timestamp};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// The fields of a row that change while the container stays as it is.
const CHANGING: [&str; 3] = ["Names", "Image", "Status"];

pub(super) fn routes() -> Vec<Route> {
    let rows = Arc::new(Rows::default());
    let list = move |State(api): State<Api>, params: Params| list(api, params, Arc::clone(&rows));
    vec![get("/containers/json", Read, list)]
}

async fn list(api: Api, params: Params, rows: Arc<Rows>) -> ApiResult {
    let filter = ListFilter {
        all: params.flag("all"),
        limit: params
            .number::<i64>("limit")?
            .map_or(0, |limit| usize::try_from(limit).unwrap_or(0)),
        filters: params.filters(LIST_FILTER_KEYS)?,
    };
    let (with_size, now) = (params.flag("size"), crate::time::now());
    let infos = api.caller.visible(api.engine.list_shared(filter).await?);
    let links = api.engine.link_names().await?;
    rows.lock().retain(|_, row| row.of.strong_count() > 0);
    let (mut body, mut image_ids) = (String::from("["), BTreeMap::new());
    for info in &infos {
        let name = &info.config.image;
        let image_id = image_ids.entry(name).or_insert_with(|| {
            api.engine.image_inspect(name).ok().map(|image| image.id.to_string())
        });
        // A name that has moved on to another image would mislead.
        let image = if image_id.as_ref() == Some(&info.image_id) { name } else { &info.image_id };
        let mut names = vec![format!("/{}", info.name)];
        names.extend(links.iter().filter(|(id, _)| *id == info.id).map(|(_, name)| name.clone()));
        let mut changing =
            json!({ "Names": names, "Image": image, "Status": info.status_text(now) });
        if with_size {
            super::usage::put_size(&api, &mut changing, info).await?;
        }
        body.push_str(if body.len() > 1 { "," } else { "" });
        rows.write(&mut body, info, params.version, &changing);
    }
    Ok(([(http::header::CONTENT_TYPE, JSON)], body + "]\n").into_response())
}

/// At most one row for each container and version of the API.
#[derive(Default)]
struct Rows(Mutex<BTreeMap<(ContainerId, u32), Row>>);

#[derive(Default)]
struct Row {
    /// The engine replaces this value whenever the container changes.
    of: Weak<ContainerInfo>,
    /// A JSON object without the [`CHANGING`] fields.
    text: String,
}

impl Rows {
    /// Appends one object with the fields of the row and of `changing`.
    fn write(
        &self,
        body: &mut String,
        info: &Arc<ContainerInfo>,
        version: ApiVersion,
        changing: &Value,
    ) {
        let mut rows = self.lock();
        let row = rows.entry((info.id, version.0)).or_default();
        if row.of.as_ptr() != Arc::as_ptr(info) {
            let mut summary = container_out::summary(info, Timestamp::default(), version);
            if let Value::Object(fields) = &mut summary {
                fields.retain(|name, _| !CHANGING.contains(&name.as_str()));
            }
            *row = Row { of: Arc::downgrade(info), text: summary.to_string() };
        }
        body.extend([&row.text[..row.text.len() - 1], ",", &changing.to_string()[1..]]);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(ContainerId, u32), Row>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
