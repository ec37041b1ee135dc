//! Go templates for `--format`, with docker's functions.

use crate::error::{CliError, Result};
use gotmpl::{MissingKey, Template, TemplateError, Value};
use serde_json::Value as Json;

const NO_VALUE: &str = "<no value>";

/// The row field in which `.Label "key"` looks up labels. `json` omits it.
pub(crate) const LABEL_MAP: &str = "LabelMap_";
/// Maps whose keys are user data, not field names.
const USER_MAPS: [&str; 5] = ["Labels", LABEL_MAP, "Attributes", "Networks", "Options"];
/// Fields that Go's types always have, and that the API leaves out when they are not set.
const OPTIONAL_FIELDS: [&str; 7] =
    ["Health", "Healthcheck", "StopTimeout", "StopSignal", "ExposedPorts", "Shell", "Init"];

/// A parsed template.
pub(crate) struct Format {
    template: Template,
    fields: Vec<String>,
    /// Whether the template names a field that may legitimately be missing.
    is_lenient: bool,
}

impl Format {
    /// `text` is a template, or `json`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let text = rewritten(if text == "json" { "{{json .}}" } else { text });
        let names = text
            .split('.')
            .skip(1)
            .filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
        let fields: Vec<_> =
            names.filter(|name| name.starts_with(char::is_uppercase)).map(str::to_owned).collect();
        let is_lenient = USER_MAPS.iter().any(|map| text.contains(&format!(".{map}.")))
            || fields.iter().any(|field| OPTIONAL_FIELDS.contains(&field.as_str()));
        let named = fields.clone();
        let template = Template::new("format")
            .func("json", move |args| {
                Ok(from_template(argument(args, 0)?, &named).to_string().into())
            })
            .func("label", index)
            .func("upper", |args| text_function(args, str::to_uppercase))
            .func("lower", |args| text_function(args, str::to_lowercase))
            .func("title", |args| text_function(args, title))
            .func("len", len)
            .func("pad", pad)
            .func("truncate", truncate)
            .func("index", index)
            .func("join", join)
            .func("split", split)
            .func("table", |_| Ok(Value::from("")))
            .parse(&text);
        Ok(Self {
            template: template.map_err(|err| CliError::Template(err.to_string()))?,
            fields,
            is_lenient,
        })
    }

    /// Parses a template for a table's header row. Functions leave a header unchanged, and a
    /// label's header is the last part of its key.
    pub(crate) fn for_headers(text: &str) -> Result<Self> {
        let Self { mut template, fields, is_lenient } = Self::parse(text)?;
        for name in ["json", "upper", "lower", "title", "truncate", "join", "split"] {
            template = template.func(name, |args| argument(args, 0).cloned());
        }
        let template = template.func("label", |args| {
            let key = text_of(argument(args, 1)?);
            Ok(key.rsplit('.').next().unwrap_or_default().replace(['-', '_'], " ").into())
        });
        Ok(Self { template, fields, is_lenient })
    }

    /// The fields that the template names.
    pub(crate) fn fields(&self) -> &[String] {
        &self.fields
    }

    /// For values whose fields vary, such as events: a missing field is not an error.
    pub(crate) fn render_lenient(&self, value: &Json) -> Result<String> {
        let filled =
            self.template.execute_to_string(&to_template(value, &Value::Nil, &self.fields));
        filled.map_err(|err| CliError::Template(err.to_string()))
    }

    /// Fills the template with `value`. A missing field may be tested with `if`, but printing it is
    /// an error.
    pub(crate) fn render(&self, value: &Json) -> Result<String> {
        let failed = |err: TemplateError| CliError::Template(err.to_string());
        let text = self.render_lenient(value)?;
        if text.contains(NO_VALUE) && !self.is_lenient {
            // A null field prints the same as a missing one. So render again with the nulls filled
            // in, to detect the fields that are really missing.
            let empty = to_template(&serde_json::json!({}), &Value::Nil, &[]);
            let filled = to_template(value, &empty, &self.fields);
            if self.template.execute_to_string(&filled).is_ok_and(|text| text.contains(NO_VALUE)) {
                let strict = self.template.clone().missing_key(MissingKey::Error);
                strict.execute_to_string(&filled).map_err(failed)?;
            }
        }
        Ok(text)
    }
}

/// Preprocesses a template. Outside of `{{ }}` actions, `\t` and `\n` become a tab and a newline.
/// Inside them, the method `.Label` becomes a function call.
fn rewritten(text: &str) -> String {
    text.split_inclusive("}}").fold(String::new(), |out, piece| {
        let (plain, action) = piece.split_at(piece.find("{{").unwrap_or(piece.len()));
        let call = format!("label $.{LABEL_MAP} ");
        out + &plain.replace("\\t", "\t").replace("\\n", "\n")
            + &action.replace("$.Label ", &call).replace(".Label ", &call)
    })
}

/// Converts JSON to a template value. Docker's templates use Go's field names, which can differ in
/// case from the JSON names: `ID` for `Id`, `NanoCPUs` for `NanoCpus`. So each field is also added
/// under the spelling that the template uses, as listed in `named`.
fn to_template(value: &Json, null: &Value, named: &[String]) -> Value {
    match value {
        Json::Null => null.clone(),
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => (number.as_i64().map(Value::Int))
            .or(number.as_u64().map(Value::Uint))
            .or(number.as_f64().map(Value::Float))
            .unwrap_or(Value::Nil),
        Json::String(text) => Value::from(text.as_str()),
        Json::Array(values) => {
            Value::List(values.iter().map(|value| to_template(value, null, named)).collect())
        }
        Json::Object(fields) => {
            let mut map = std::collections::BTreeMap::new();
            for (name, value) in fields {
                let value = match value {
                    Json::Object(own) if USER_MAPS.contains(&name.as_str()) => {
                        let own = own.iter().map(|(key, value)| {
                            (key.as_str().into(), to_template(value, null, named))
                        });
                        Value::Map(std::sync::Arc::new(own.collect()))
                    }
                    _ => to_template(value, null, named),
                };
                for alias in named.iter().filter(|alias| alias.eq_ignore_ascii_case(name)) {
                    map.entry(alias.as_str().into()).or_insert_with(|| value.clone());
                }
                map.insert(name.as_str().into(), value);
            }
            Value::Map(std::sync::Arc::new(map))
        }
    }
}

/// Converts a template value back to JSON, without the extra field spellings that [`to_template`]
/// added.
fn from_template(value: &Value, named: &[String]) -> Json {
    match value {
        Value::Bool(value) => Json::Bool(*value),
        Value::String(text) => Json::from(&**text),
        Value::List(values) => values.iter().map(|value| from_template(value, named)).collect(),
        Value::Map(fields) => {
            let is_named = |name: &str| named.iter().any(|known| known == name);
            let is_added = |name: &str| {
                name == LABEL_MAP
                    || is_named(name)
                        && fields.keys().any(|own| own.eq_ignore_ascii_case(name) && !is_named(own))
            };
            let own = fields.iter().filter(|(name, _)| !is_added(name));
            own.map(|(name, value)| (&**name, from_template(value, named))).collect()
        }
        Value::Int(number) => Json::from(*number),
        Value::Uint(number) => Json::from(*number),
        Value::Float(number) => Json::from(*number),
        _ => Json::Null,
    }
}

fn argument(args: &[Value], at: usize) -> gotmpl::Result<&Value> {
    args.get(at).ok_or_else(|| TemplateError::Exec(format!("argument {} is missing", at + 1)))
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Nil => String::new(),
        other => other.to_string(),
    }
}

/// As in docker, a label that is not set is the empty string, even if the object has no labels at
/// all.
fn index(args: &[Value]) -> gotmpl::Result<Value> {
    let mut value = argument(args, 0)?.clone();
    for key in args.iter().skip(1) {
        value = match (&value, key) {
            (Value::Nil, Value::String(_)) => Value::from(""),
            (Value::Map(fields), Value::String(_))
                if fields.values().all(|field| matches!(field, Value::String(_))) =>
            {
                Value::from(text_of(&value.index(key)?))
            }
            _ => value.index(key)?,
        };
    }
    Ok(value)
}

/// `len` for templates. It accepts `null`, which is how Go's empty lists and maps appear in JSON.
fn len(args: &[Value]) -> gotmpl::Result<Value> {
    let count = match argument(args, 0)? {
        Value::Nil => 0,
        Value::String(text) => text.len(),
        Value::List(values) => values.len(),
        Value::Map(fields) => fields.len(),
        other => return Err(TemplateError::Exec(format!("`{other}` has no length"))),
    };
    Ok(Value::Int(count as i64))
}

fn text_function(args: &[Value], function: impl Fn(&str) -> String) -> gotmpl::Result<Value> {
    Ok(Value::from(function(&text_of(argument(args, 0)?))))
}

fn title(text: &str) -> String {
    let mut start = true;
    text.chars()
        .map(|letter| {
            let raised = if start { letter.to_ascii_uppercase() } else { letter };
            start = letter.is_whitespace();
            raised
        })
        .collect()
}

fn number_of(value: &Value) -> usize {
    text_of(value).parse().unwrap_or(0)
}

fn pad(args: &[Value]) -> gotmpl::Result<Value> {
    let text = argument(args, 0)?;
    let before = argument(args, 1)?;
    let after = argument(args, 2)?;
    let before = " ".repeat(number_of(before));
    let after = " ".repeat(number_of(after));
    Ok(Value::from(format!("{before}{}{after}", text_of(text))))
}

fn truncate(args: &[Value]) -> gotmpl::Result<Value> {
    let length = number_of(argument(args, 1)?);
    Ok(Value::from(text_of(argument(args, 0)?).chars().take(length).collect::<String>()))
}

fn join(args: &[Value]) -> gotmpl::Result<Value> {
    let separator = text_of(argument(args, 1)?);
    Ok(Value::from(match argument(args, 0)? {
        Value::List(values) => values.iter().map(text_of).collect::<Vec<_>>().join(&separator),
        other => text_of(other),
    }))
}

fn split(args: &[Value]) -> gotmpl::Result<Value> {
    let text = text_of(argument(args, 0)?);
    let separator = text_of(argument(args, 1)?);
    Ok(Value::List(text.split(&separator).map(Value::from).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(template: &str, expected: &str) {
        let value =
            json!({"Name": "web", "Labels": {"b": "2", "a": "1"}, "Args": ["x", "y"], "N": 3});
        assert_eq!(
            Format::parse(template).unwrap().render(&value).unwrap(),
            expected,
            "{template}"
        );
    }

    #[test]
    fn templates_do_what_dockers_do() {
        check("{{.Name}}\\t{{.N}}", "web\t3");
        check("{{json .Labels}}", r#"{"a":"1","b":"2"}"#);
        check("{{upper .Name}} {{title .Name}}", "WEB Web");
        check("{{join .Args \",\"}}", "x,y");
        check("{{range .Args}}<{{.}}>{{end}}", "<x><y>");
        check("{{if eq .Name \"web\"}}yes{{end}}", "yes");
    }

    #[test]
    fn lists_and_maps_are_written_as_go_does() {
        check("{{.Args}} {{.Labels}}", "[x y] map[a:1 b:2]");
        check("<{{- .Args -}} >", "<[x y]>");
        check("{{/* }} */}}{{\"}}\"}}{{$x := .N}}{{$x}}", "}}3");
        check("{{with .Args}}{{.}}{{else}}none{{end}}", "[x y]");
    }

    #[test]
    fn an_unknown_field_is_an_error_unless_it_is_asked_for() {
        let render = |text: &str| Format::parse(text).unwrap().render(&json!({"A": 1}));
        assert!(render("{{.Nope}}").is_err());
        assert_eq!(render("{{if .Nope}}x{{end}}").unwrap(), "");
    }

    #[test]
    fn null_fields_and_unset_labels_are_not_missing_fields() {
        let render = |text: &str| Format::parse(text).unwrap().render(&json!({"Null": null}));
        assert_eq!(render("{{if .Nope}}x{{end}}{{.Null}}").unwrap(), NO_VALUE);
        assert!(render("{{.Null.Nope}}").is_err());
        assert_eq!(render("{{len .Null}} {{.Healthcheck}}").unwrap(), "0 <no value>");
        check("{{.Labels.z}} {{len .Args}}", "<no value> 2");
        assert_eq!(render(r#"{{join .Null ","}}{{index .Null "a"}}"#).unwrap(), "");
        check(r#"{{index .Labels "a"}}<{{index .Labels "z"}}>{{index .Args 1}}"#, "1<>y");
    }

    #[test]
    fn fields_have_their_names_in_go_too() {
        let format = Format::parse(r#"{{.ID}} {{.Labels}} {{json .}}{{"\n"}}"#).unwrap();
        let shown = format.render(&json!({"Id": 1, "Labels": {"id": 2}})).unwrap();
        assert_eq!(shown, "1 map[id:2] {\"Id\":1,\"Labels\":{\"id\":2}}\n");
    }

    #[test]
    fn a_broken_template_is_an_error() {
        assert!(Format::parse("{{.Name").is_err());
    }
}
