//! Reads and writes secrets and configs, and the references of containers to them.

use super::common;
use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_model::cluster::Redacted;
use shoal_model::secret::{OnChange, SecretKind, SecretRef, SecretSpec};
use shoal_model::{Secret, SecretId};
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::secret as wire;
use shoal_wire::docker::settings::SecretSettings;
use shoal_wire::docker::task_spec::{FileReference, FileTarget};
use shoal_wire::docker::value::{Base64, Driver};
use shoal_wire::go::is_default;

/// The only template driver.
const GOLANG: &str = "golang";

/// Reads the spec and its data, which may be empty.
pub(crate) fn read(
    kind: SecretKind,
    mut body: wire::SecretSpec,
    at: &BodyPath,
) -> ApiResult<(Box<SecretSpec>, Redacted<Vec<u8>>)> {
    body.labels_to_settings().map_err(|err| at.label_error(err))?;
    let on_change =
        body.shoal.on_change.map_or(Ok(OnChange::Restart), |on_change| on_change.parse());
    let on_change = on_change.map_err(|why| at.error("Shoal.OnChange", why))?;
    let Driver { name: driver, options } = body.templating.unwrap_or_default();
    let templated = driver.eq_ignore_ascii_case(GOLANG);
    if !templated && !driver.is_empty() {
        return Err(at.error("Templating.Name", format!("`{driver}`: expected one of {GOLANG}")));
    }
    if !options.is_empty() {
        return Err(at.error("Templating.Options", "the template driver has no options"));
    }
    let has_driver = !is_default(&body.driver.unwrap_or_default());
    at.refuse(
        "Driver",
        has_driver,
        "plugins are not supported: the cluster stores the data itself",
    )?;
    let spec = SecretSpec { kind, name: body.name, labels: body.labels, templated, on_change };
    Ok((Box::new(spec), Redacted(body.data.unwrap_or_default().0)))
}

/// Converts a secret or a config to its API form, with Shoal-specific settings in dedicated fields.
pub(crate) fn write(secret: &Secret) -> wire::Secret {
    let SecretSpec { kind, name, labels, templated, on_change } = secret.spec.clone();
    let spec = wire::SecretSpec {
        name,
        labels,
        data: (kind == SecretKind::Config).then(|| Base64(secret.newest.data.0.clone())),
        templating: templated.then(|| Driver { name: GOLANG.to_owned(), ..Driver::default() }),
        driver: None,
        shoal: SecretSettings {
            on_change: (on_change != OnChange::Restart).then(|| on_change.to_string()),
        },
    };
    let (version, created_at, updated_at) = common::meta(&secret.meta);
    let shoal = wire::SecretDetails { revision: secret.newest.number };
    wire::Secret { id: secret.id.to_string(), version, created_at, updated_at, spec, shoal }
}

/// Reads `Secrets` or `Configs` of the container at `at`.
pub(super) fn read_references(
    kind: SecretKind,
    references: Vec<FileReference>,
    at: &BodyPath,
) -> ApiResult<Vec<SecretRef>> {
    at.each(&format!("{}s", kind.field()), references, |used, at| {
        let FileReference { id, name, file, runtime } = used;
        if runtime.is_some() {
            return Err(at.error("Runtime", "it only applies to Windows: use `File`"));
        }
        let id = match id.parse() {
            Ok(id) => id,
            // A plan may name a secret or config that has no id yet, so it gets a placeholder id.
            Err(_) if id.is_empty() && at.is_own_dialect() => SecretId::MIN,
            Err(_) => {
                return Err(
                    at.error(&format!("{}ID", kind.field()), format!("{kind} not found: {id}"))
                );
            }
        };
        let owner = |field, text: &str| match text {
            "" => Ok(0),
            text => {
                text.parse().map_err(|_| at.error(field, format!("`{text}`: expected a number")))
            }
        };
        let uid = owner("File.UID", &file.uid)?;
        let gid = owner("File.GID", &file.gid)?;
        Ok(SecretRef {
            kind,
            id,
            name,
            uid,
            gid,
            target: file.name,
            mode: file.mode,
            revision: 0,
            is_variable: false,
        })
    })
}

pub(super) fn write_references(kind: SecretKind, references: &[SecretRef]) -> Vec<FileReference> {
    let files = references.iter().filter(|used| used.kind == kind && !used.is_variable);
    let written = files.map(|used| {
        let uid = used.uid.to_string();
        let gid = used.gid.to_string();
        let file = FileTarget { name: used.target.clone(), uid, gid, mode: used.mode };
        FileReference { id: used.id.to_string(), name: used.name.clone(), file, runtime: None }
    });
    written.collect()
}
