//! From `--secret` and `--config` to the references in a service's spec.

use super::parse;
use crate::error::{CliError, Result};
use crate::json::items;
use bollard_stubs::models::ServiceSpec;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use shoal_model::secret::SecretKind;

/// The references of one kind that a command adds.
pub(crate) struct FileChanges {
    pub(crate) kind: SecretKind,
    pub(crate) added: Vec<Value>,
}

/// `NAME` or `source=NAME,target=PATH,uid=N,gid=N,mode=OCTAL`: the source, and the API's `File`.
pub(crate) fn file(kind: SecretKind, flag: &str) -> Result<(String, Value)> {
    let invalid = |why| parse::invalid(&format!("--{kind}"), flag, why);
    let mut file = json!({ "UID": "0", "GID": "0", "Mode": 0o444 });
    let mut source = None;
    for field in parse::fields(flag) {
        let (key, value) = field.split_once('=').unwrap_or(("source", &field));
        match key.to_lowercase().as_str() {
            "source" | "src" if source.is_none() => source = Some(value.to_owned()),
            "target" => file["Name"] = value.into(),
            "uid" | "gid" => file[key.to_uppercase()] = value.into(),
            "mode" => {
                let mode = u32::from_str_radix(value.trim_start_matches("0o"), 8);
                file["Mode"] =
                    mode.map_err(|_| invalid("expected an octal mode such as 0440"))?.into();
            }
            _ => return Err(invalid("expected one source, and target, uid, gid or mode")),
        }
    }
    let source = source.filter(|it| !it.is_empty()).ok_or_else(|| invalid("source is required"))?;
    if file["Name"].is_null() {
        file["Name"] = json!(source);
    }
    Ok((source, file))
}

impl FileChanges {
    pub(crate) fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        let container =
            spec.task_template.get_or_insert_default().container_spec.get_or_insert_default();
        match self.kind {
            SecretKind::Secret => self.change(&mut container.secrets),
            SecretKind::Config => self.change(&mut container.configs),
        }
    }

    fn change<T: Serialize + DeserializeOwned>(&self, list: &mut T) -> Result<()> {
        let before = json!(list);
        let stays = |used: &&Value| !self.added.contains(used);
        let after = items(&before).iter().filter(stays).chain(&self.added).cloned().collect();
        *list = serde_json::from_value(after).map_err(|err| CliError::Protocol(err.to_string()))?;
        Ok(())
    }
}
