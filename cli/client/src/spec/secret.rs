//! Turns `--secret`, `--secret-env` and `--config` into the references in a service's spec.

use super::parse;
use crate::error::Result;
use shoal_model::secret::SecretKind;
use shoal_wire::docker::labels::SECRET_VARIABLES;
use shoal_wire::docker::task_spec::{FileReference, FileTarget};
use shoal_wire::docker::value::Labels;

/// Parses `NAME` or `source=NAME,target=PATH,uid=N,gid=N,mode=OCTAL` into the source's name and the
/// target file.
pub(crate) fn file(kind: SecretKind, flag: &str) -> Result<(String, FileTarget)> {
    let invalid = |why| parse::invalid(&format!("--{kind}"), flag, why);
    let mut source = None;
    let mut target = None;
    let mut file = FileTarget::named("");
    for field in parse::fields(flag) {
        let (key, value) = field.split_once('=').unwrap_or(("source", &field));
        match key.to_lowercase().as_str() {
            "source" | "src" if source.is_none() => source = Some(value.to_owned()),
            "target" => target = Some(value.to_owned()),
            "uid" => file.uid = value.to_owned(),
            "gid" => file.gid = value.to_owned(),
            "mode" => {
                let mode = u32::from_str_radix(value.trim_start_matches("0o"), 8);
                file.mode = mode.map_err(|_| invalid("expected an octal mode such as 0440"))?;
            }
            _ => {
                return Err(invalid(
                    "expected one source, and optionally target, uid, gid or mode",
                ));
            }
        }
    }
    let source =
        source.filter(|source| !source.is_empty()).ok_or_else(|| invalid("source is required"))?;
    file.name = target.unwrap_or_else(|| source.clone());
    Ok((source, file))
}

/// Adds secret or config references to a container's list. A reference that is already in the list
/// moves to the end.
pub(crate) fn add(references: &mut Vec<FileReference>, added: &[FileReference]) {
    references.retain(|used| !added.contains(used));
    references.extend_from_slice(added);
}

/// Adds the variables given in the values of `flag`. Each replaces an existing variable with the
/// same name.
pub(super) fn add_variables(variables: &mut Labels, flag: &str, texts: &[String]) -> Result<()> {
    for text in texts {
        let expected = || format!("expected {}", SECRET_VARIABLES.expected);
        let pairs = (SECRET_VARIABLES.parse)(text).filter(|pairs| !pairs.is_empty());
        variables.extend(pairs.ok_or_else(|| parse::invalid(flag, text, &expected()))?);
    }
    Ok(())
}
