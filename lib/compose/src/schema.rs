//! The JSON schema of Shoal's keys, for editors. It allows every other key, so that it can be used
//! beside the schema of the Compose Specification.

use crate::keys::{self, Key, Shape};
use serde::Serialize;
use std::collections::BTreeMap;

/// The schema, as the text of a file.
pub fn schema() -> String {
    let mut service = open(&[keys::SERVICE, keys::DEPLOY, keys::SERVICE_LABELS]);
    let mounts = Schema { items: Some(Box::new(open(&[keys::MOUNT]))), ..Schema::default() };
    service.properties.insert("volumes".to_owned(), mounts);
    service.properties.insert("deploy".to_owned(), open(&[keys::DEPLOY]));
    let mut top = open(&[keys::TOP]);
    for (section, entry) in [
        ("services", service),
        ("volumes", open(&[keys::VOLUME])),
        ("secrets", open(&[keys::SECRET])),
        ("configs", open(&[keys::SECRET])),
    ] {
        top.properties.insert(section.to_owned(), named(entry));
    }
    top.version = Some("http://json-schema.org/draft-07/schema#");
    top.description = Some("Shoal's keys in a Compose file.");
    serde_json::to_string_pretty(&top).unwrap_or_default() + "\n"
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Schema {
    #[serde(rename = "$schema", skip_serializing_if = "Option::is_none")]
    version: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    description: Option<&'static str>,
    #[serde(rename = "type", skip_serializing_if = "Vec::is_empty")]
    types: Vec<&'static str>,
    #[serde(rename = "enum", skip_serializing_if = "Vec::is_empty")]
    words: Vec<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pattern: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    any_of: Vec<Schema>,
    #[serde(skip_serializing_if = "Option::is_none")]
    items: Option<Box<Schema>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    properties: BTreeMap<String, Schema>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pattern_properties: BTreeMap<String, Schema>,
    #[serde(skip_serializing_if = "Option::is_none")]
    additional_properties: Option<bool>,
}

/// Returns the schema for a shape. No key is required, because a file may override just a part of
/// another file.
fn of(shape: Shape) -> Schema {
    let typed = |types: &[&'static str]| Schema { types: types.to_vec(), ..Schema::default() };
    let text = |pattern| Schema { pattern: Some(pattern), ..typed(&["string"]) };
    let any = |any_of| Schema { any_of, ..Schema::default() };
    match shape {
        Shape::Value => typed(&["string", "number", "boolean"]),
        // Also accept any string with a `$`, because a variable may expand to a valid value.
        Shape::Flag => any(vec![typed(&["boolean"]), text(r"^(true|false|on|off|yes|no)$|\$")]),
        Shape::Words(words) => {
            any(vec![Schema { words: words(), ..Schema::default() }, text(r"\$")])
        }
        Shape::List(item) => Schema { items: Some(Box::new(of(*item))), ..typed(&["array"]) },
        Shape::Named(value) => named(of(*value)),
        Shape::Object(keys) => Schema {
            types: vec!["object", "null"],
            additional_properties: Some(false),
            ..open(&[keys])
        },
        Shape::Settings(main, others) => {
            let mut schema = Schema { additional_properties: Some(false), ..of(Shape::Value) };
            schema.types.push("object");
            for (name, shape) in others().into_iter().chain([(main, Shape::Value)]) {
                // List the `_` spelling as a property, so that editors suggest it. The `-` spelling
                // is only accepted.
                schema.properties.insert(name.replace('-', "_"), of(shape));
                if name.contains('-') {
                    schema.pattern_properties.insert(format!("^{name}$"), Schema::default());
                }
            }
            schema
        }
        Shape::Either(shapes) => any(shapes.iter().copied().map(of).collect()),
    }
}

/// A mapping with these keys, and any others.
fn open(tables: &[&[Key]]) -> Schema {
    let property =
        |key: &Key| (key.name.to_owned(), Schema { description: Some(key.about), ..of(key.shape) });
    Schema {
        properties: tables.iter().copied().flatten().map(property).collect(),
        ..Schema::default()
    }
}

fn named(value: Schema) -> Schema {
    let pattern_properties = BTreeMap::from([(".".to_owned(), value)]);
    Schema { types: vec!["object", "null"], pattern_properties, ..Schema::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::standalone::standalone;

    #[test]
    fn the_schema_has_each_key_that_the_loader_names() {
        let schema = schema();
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src")).unwrap() {
            let source = std::fs::read_to_string(entry.unwrap().path()).unwrap_or_default();
            let code = source.split("#[cfg(test)]").next().unwrap();
            for text in code.split('"').filter(|text| text.starts_with("x-") && text.len() > 2) {
                let is_key = text.chars().all(|it| it.is_ascii_lowercase() || it == '-');
                assert!(!is_key || schema.contains(&format!("\"{text}\"")), "`keys` lacks {text}");
            }
        }
    }

    #[test]
    fn the_loader_reads_each_key_of_the_schema() {
        let service = "services: {a: {image: x, KEY}}";
        for (table, file) in [
            (keys::SERVICE, service),
            (keys::SERVICE_LABELS, service),
            (keys::DEPLOY, "services: {a: {image: x, deploy: {KEY}}}"),
            (keys::VOLUME, "volumes: {v: {KEY}}"),
            (keys::SECRET, "secrets: {s: {content: a, KEY}}"),
        ] {
            for key in table {
                let text = file.replace("KEY", &format!("{}: [[wrong]]", key.name));
                let error = standalone(&text, "s", &Default::default()).unwrap_err().to_string();
                assert!(error.contains(key.name), "{text}: {error}");
            }
        }
    }
}
