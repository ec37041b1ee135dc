//! Updating a secret or a config.

use crate::Failure;
use crate::service::secret::replacement;
use shoal_model::Timestamp;
use shoal_model::control::request::UpdateSecret;
use shoal_model::store::command::StoreAction;
use shoal_store::State;

/// Gives a secret or a config new labels or new data.
pub fn update(
    state: &State,
    request: &UpdateSecret,
    repeated: bool,
    now: Timestamp,
) -> Result<Vec<StoreAction>, Failure> {
    let UpdateSecret { id, version, spec, data, new_revision } = request;
    let kind = spec.kind.as_str();
    let stored = state.secret(*id).ok_or_else(|| Failure::not_found(kind, id))?;
    let data = data.as_ref().filter(|data| **data != stored.newest.data);
    let same_nature = (&spec.name, spec.templated) == (&stored.spec.name, stored.spec.templated);
    if !same_nature || (data.is_some() && !new_revision) {
        return Err(Failure::invalid(format!(
            "{kind} `{}`: only updates to Labels are allowed; use `shoal {kind} update` to change \
             its data",
            stored.spec.name
        )));
    }
    let is_current = stored.meta.version == *version;
    if data.is_none() && **spec == stored.spec && (is_current || repeated) {
        return Ok(Vec::new());
    }
    if !is_current {
        return Err(Failure::out_of_date(kind, &spec.name));
    }
    replacement(state, stored, spec, data, &|_| false, now)
}
