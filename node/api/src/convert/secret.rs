//! Reads and writes secrets and configs, and the references of containers to them.

use super::common;
use crate::error::ApiResult;
use crate::fields::Fields;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use shoal_model::cluster::Redacted;
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::{Labels, Secret, SecretId};

pub(crate) const KINDS: [SecretKind; 2] = [SecretKind::Secret, SecretKind::Config];

/// Reads the spec and its data, which may be empty.
pub(crate) fn read(
    kind: SecretKind,
    mut body: Fields,
) -> ApiResult<(Box<SecretSpec>, Redacted<Vec<u8>>)> {
    let mut labels = body.labels("Labels")?;
    let on_change = labels.remove(OnChange::LABEL).map_or(Ok(OnChange::Restart), |it| it.parse());
    let on_change =
        on_change.map_err(|why| body.error(&format!("Labels.{}", OnChange::LABEL), why))?;
    let mut templating = body.object_or_empty("Templating")?;
    let templated = templating.word("Name", &[("golang", ())])?.is_some();
    templating.refuse_rest("the template driver has no options")?;
    let spec = SecretSpec { kind, name: body.string("Name")?, labels, templated, on_change };
    let data = Redacted(bytes(&mut body, "Data")?);
    body.refuse(&[("Driver", "plugins are not supported: the cluster keeps the data")])?;
    body.done()?;
    Ok((Box::new(spec), data))
}

/// Reads base64. The decoder's error would quote a part of it.
pub(super) fn bytes(fields: &mut Fields, name: &str) -> ApiResult<Vec<u8>> {
    let text = fields.string(name)?.replace(['\r', '\n'], "");
    BASE64_STANDARD.decode(&text).map_err(|err| {
        let at = match err {
            base64::DecodeError::InvalidByte(at, _) => at,
            _ => text.len(),
        };
        fields.error(name, format!("illegal base64 data at input byte {at}"))
    })
}

/// The labels as clients see them.
pub(crate) fn labels(spec: &SecretSpec) -> Labels {
    let mut labels = spec.labels.clone();
    if spec.on_change != OnChange::Restart {
        labels.insert(OnChange::LABEL.to_owned(), spec.on_change.to_string());
    }
    labels
}

pub(crate) fn write(secret: &Secret) -> Value {
    let mut spec = json!({ "Name": secret.spec.name, "Labels": labels(&secret.spec) });
    if secret.spec.templated {
        spec["Templating"] = json!({ "Name": "golang" });
    }
    if secret.spec.kind == SecretKind::Config {
        spec["Data"] = BASE64_STANDARD.encode(&secret.newest.data.0).into();
    }
    let own = json!({ "Revision": secret.newest.number });
    let mut out = json!({ "ID": secret.id.to_string(), "Spec": spec, "Shoal": own });
    common::put_meta(&mut out, &secret.meta);
    out
}

/// Reads `Secrets` and `Configs` of a container.
pub(super) fn read_references(container: &mut Fields) -> ApiResult<Vec<SecretRef>> {
    let mut references = Vec::new();
    for kind in KINDS {
        for fields in container.objects(&format!("{}s", kind.field()))? {
            references.push(reference(kind, fields)?);
        }
    }
    Ok(references)
}

fn reference(kind: SecretKind, mut fields: Fields) -> ApiResult<SecretRef> {
    if fields.object("Runtime")?.is_some() {
        return Err(fields.error("Runtime", "it only applies to Windows: use `File`"));
    }
    let id_field = format!("{}ID", kind.field());
    let id = fields.string(&id_field)?;
    let id = match id.parse() {
        Ok(id) => id,
        // A plan may name one that has no id yet.
        Err(_) if id.is_empty() && fields.is_own_dialect() => SecretId::MIN,
        Err(_) => return Err(fields.error(&id_field, format!("{kind} not found: {id}"))),
    };
    let mut file = fields.object_or_empty("File")?;
    let mut owner = |name| match file.string(name)?.as_str() {
        "" => Ok(0),
        text => text.parse().map_err(|_| file.error(name, format!("`{text}`: expected a number"))),
    };
    let reference = SecretRef {
        kind,
        id,
        name: fields.string(&format!("{}Name", kind.field()))?,
        uid: owner("UID")?,
        gid: owner("GID")?,
        target: file.string("Name")?,
        mode: file.int("Mode")?,
        revision: 0,
    };
    file.done()?;
    fields.done()?;
    Ok(reference)
}

pub(super) fn write_references(kind: SecretKind, references: &[SecretRef]) -> Vec<Value> {
    let (id, name) = (format!("{}ID", kind.field()), format!("{}Name", kind.field()));
    let written = references.iter().filter(|used| used.kind == kind).map(|used| {
        let (uid, gid) = (used.uid.to_string(), used.gid.to_string());
        let file = json!({ "Name": used.target, "UID": uid, "GID": gid, "Mode": used.mode });
        json!({ "File": file, id.as_str(): used.id.to_string(), name.as_str(): used.name })
    });
    written.collect()
}
