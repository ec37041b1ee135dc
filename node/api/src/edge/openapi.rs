//! The reference of the API, generated from the route table: OpenAPI for `/shoal/v1`, and all
//! routes' permissions.

use super::table::{Description, Route};
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value};
use shoal_wire::v1::Error;

const INTRODUCTION: &str = "What Shoal offers beyond Docker's Engine API, on the same sockets. \
    `x-permission` names the permission that a route needs. The read-only socket has `read`. \
    `x-role` names the least role.";

/// The OpenAPI 3.1 document.
pub(crate) fn document(routes: &[Route]) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    // A field with a default is optional in a request, and always present in an answer.
    let mut requests = settings.clone().for_deserialize().into_generator();
    let mut answers = settings.for_serialize().into_generator();
    let mut paths = Value::Object(Map::new());
    for route in routes {
        if let (Some(description), Some(method)) = (&route.description, &route.method) {
            let method = method.as_str().to_ascii_lowercase();
            paths[&route.path][method] = operation(route, description, &mut requests, &mut answers);
        }
    }
    let mut schemas = answers.take_definitions(true);
    schemas.extend(requests.take_definitions(true));
    let info =
        [("title", "Shoal".into()), ("version", "1".into()), ("description", INTRODUCTION.into())];
    object([
        ("openapi", "3.1.0".into()),
        ("info", object(info)),
        ("paths", paths),
        ("components", object([("schemas", schemas.into())])),
    ])
}

/// Returns the rows of a Markdown table that lists each route with its permission and minimum role.
#[cfg(test)]
pub(crate) fn permissions(routes: &[Route]) -> String {
    let mut routes: Vec<_> = routes.iter().collect();
    routes.sort_by_key(|route| &route.path);
    let row = |route: &&Route| {
        let method = route.method.as_ref().map_or("*", |method| method.as_str());
        let mark = if route.is_secret { " (secret)" } else { "" };
        let (permission, role) = (route.needs.permission.as_str(), route.needs.audience.as_str());
        format!("| `{method} {}` | {permission}{mark} | {role} |\n", route.path)
    };
    routes.iter().map(row).collect()
}

fn operation(
    route: &Route,
    description: &Description,
    requests: &mut SchemaGenerator,
    answers: &mut SchemaGenerator,
) -> Value {
    let operation = &description.operation;
    let success = with_content([("description", "Success.".into())], (description.answer)(answers));
    let failure = Some(answers.subschema_for::<Error>());
    let failure = with_content([("description", "Failure.".into())], failure);
    let words = operation.path.replace(['{', '}'], "").replace(['/', '-', '.'], "_");
    let id = format!("{:?}{words}", operation.method).to_ascii_lowercase();
    let status = operation.status.to_string();
    let mut out = vec![
        ("operationId", id.into()),
        ("summary", operation.summary.into()),
        ("x-permission", route.needs.permission.as_str().into()),
        ("x-role", route.needs.audience.as_str().into()),
        ("parameters", parameters(description, requests).into()),
        ("responses", object([(status.as_str(), success), ("default", failure)])),
    ];
    if let Some(body) = (description.body)(requests) {
        out.push(("requestBody", with_content([("required", true.into())], Some(body))));
    }
    object(out)
}

fn parameters(description: &Description, requests: &mut SchemaGenerator) -> Vec<Value> {
    let parameter = |name: &str, place: &str, is_required: bool, schema: Value| {
        let name = name.into();
        let place = place.into();
        let required = is_required.into();
        object([("name", name), ("in", place), ("required", required), ("schema", schema)])
    };
    let text = |about: &str| object([("type", "string".into()), ("description", about.into())]);
    let segments = description.operation.path.split('/');
    let names = segments.filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let about = "A name, an id, or the unique beginning of an id.";
    let mut all: Vec<_> = names.map(|name| parameter(name, "path", true, text(about))).collect();
    for (name, about) in description.operation.headers {
        all.push(parameter(name, "header", false, text(about)));
    }
    let query = (description.query)(requests).unwrap_or_default();
    let required = query.get("required").and_then(Value::as_array);
    for (name, schema) in query.get("properties").and_then(Value::as_object).into_iter().flatten() {
        let is_required =
            required.is_some_and(|names| names.iter().any(|other| other == name.as_str()));
        all.push(parameter(name, "query", is_required, schema.clone()));
    }
    all
}

/// A request body or a response. Its media type is JSON unless the schema names another.
fn with_content(fields: [(&str, Value); 1], schema: Option<Schema>) -> Value {
    let content = schema.map(|mut schema| {
        let media_type = schema.remove("contentMediaType");
        let media_type = media_type.as_ref().and_then(Value::as_str).unwrap_or("application/json");
        ("content", object([(media_type, object([("schema", schema.into())]))]))
    });
    object(fields.into_iter().chain(content))
}

fn object<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
    fields.into_iter().collect()
}
