//! Generates the book's reference of `/shoal/v1` from the OpenAPI document.
//!
//! `SHOAL_UPDATE_GOLDEN=1 cargo xtask test golden` writes the page.

use crate::root;
use serde_json::Value;

const INTRODUCTION: &str = "\
# Routes and types of `/shoal/v1`

<!-- Generated from openapi.json by tests/tidy/api_page.rs. Change the types in lib/wire/src/v1, not this page. -->

These routes cover what [Docker's API](docker-api.md) lacks, on the same sockets. Programs can read the same from
[openapi.json](openapi.json).
";

#[test]
fn golden_reference_of_the_api() {
    let dir = root().join("docs/reference");
    let document: Value =
        std::fs::read_to_string(dir.join("openapi.json")).unwrap().parse().unwrap();
    let mut page = format!("{INTRODUCTION}\n## Routes\n");
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            page += &route(&format!("{} {path}", method.to_uppercase()), operation);
        }
    }
    page += "\n## Types\n";
    for (name, schema) in entries(&document["components"]["schemas"]) {
        page +=
            &format!("\n### {name}\n{}{}", paragraph(&schema["description"]), definition(schema));
    }
    let file = dir.join("api-routes.md");
    if std::env::var_os("SHOAL_UPDATE_GOLDEN").is_some() {
        std::fs::write(&file, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(&file).unwrap() == page;
    assert!(
        is_current,
        "`{}` is out of date; SHOAL_UPDATE_GOLDEN=1 regenerates it",
        file.display()
    );
}

fn route(title: &str, operation: &Value) -> String {
    let mut text = format!("\n### `{title}`\n{}", paragraph(&operation["summary"]));
    text += &paragraph(&operation["description"]);
    text += "\n";
    if let Some(permission) = operation["x-permission"].as_str() {
        text += &format!("* Permission: `{permission}`\n");
    }
    let content = |of: &Value| {
        let shown = |(media, it): (_, &Value)| format!("{} as `{media}`", kind(&it["schema"]));
        entries(&of["content"]).map(shown).next()
    };
    if let Some(body) = content(&operation["requestBody"]) {
        text += &format!("* Request: {body}\n");
    }
    for (status, answer) in entries(&operation["responses"]) {
        let title =
            if status == "default" { "Errors".to_owned() } else { format!("Status {status}") };
        text += &format!("* {title}: {}\n", content(answer).unwrap_or("no body".to_owned()));
    }
    let rows = items(&operation["parameters"]).map(|it| {
        let name = format!("`{}` in the {}", cell(&it["name"]), cell(&it["in"]));
        field(&name, it["required"] == true, &it["schema"], it.get("description"))
    });
    text + &table("parameter", rows.collect())
}

/// A table of an object's fields, a list of the alternatives of an enum, or else the name of the
/// type.
fn definition(schema: &Value) -> String {
    let fields = entries(&schema["properties"]).map(|(name, it)| {
        let is_required = items(&schema["required"]).any(|required| required == name);
        field(&format!("`{name}`"), is_required, it, None)
    });
    let mut text = table("field", fields.collect());
    let alternatives = items(&schema["oneOf"]).chain(items(&schema["anyOf"]));
    let alternatives: String = alternatives
        .map(|it| match cell(&it["description"]) {
            meaning if meaning.is_empty() => format!("* {}\n", kind(it)),
            meaning => format!("* {}: {meaning}\n", kind(it)),
        })
        .collect();
    if !alternatives.is_empty() {
        text += &format!("\nOne of:\n\n{alternatives}");
    }
    if text.is_empty() { format!("\nType: {}\n", kind(schema)) } else { text }
}

fn field(name: &str, is_required: bool, schema: &Value, meaning: Option<&Value>) -> String {
    let optional = if is_required { "" } else { ", optional" };
    let meaning = cell(meaning.unwrap_or(&schema["description"]));
    format!("| {name} | {}{optional} | {meaning} |\n", kind(schema))
}

fn table(title: &str, rows: String) -> String {
    if rows.is_empty() {
        rows
    } else {
        format!("\n| {title} | type | meaning |\n|---|---|---|\n{rows}")
    }
}

/// A type in a few words, with links to the types that have names.
fn kind(schema: &Value) -> String {
    if let Some(name) = schema["$ref"].as_str().and_then(|it| it.rsplit('/').next()) {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    let values = items(&schema["enum"]).chain(schema.get("const")).map(|it| format!("`{it}`"));
    let inner =
        ["oneOf", "anyOf", "allOf"].into_iter().flat_map(|key| items(&schema[key])).map(kind);
    let mut choices: Vec<_> = values.chain(inner).collect();
    if choices.is_empty() {
        let names = items(&schema["type"]).filter_map(Value::as_str).chain(schema["type"].as_str());
        choices.extend(names.map(|name| match name {
            "array" => format!("list of {}", kind(&schema["items"])),
            "object" if schema["properties"].is_object() => {
                let fields = entries(&schema["properties"])
                    .map(|(name, it)| format!("`{name}`: {}", kind(it)));
                format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
            }
            "object" if schema["additionalProperties"].is_object() => {
                format!("map of {}", kind(&schema["additionalProperties"]))
            }
            other => other.to_owned(),
        }));
    }
    if choices.is_empty() { "any value".to_owned() } else { choices.join(" or ") }
}

fn paragraph(text: &Value) -> String {
    text.as_str().map(|text| format!("\n{text}\n")).unwrap_or_default()
}

fn cell(text: &Value) -> String {
    text.as_str().unwrap_or_default().replace('\n', " ").replace('|', "\\|")
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
