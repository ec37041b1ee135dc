//! `--route`, `--route-add` and `--route-rm`.

use super::parse;
use crate::error::Result;
use shoal_wire::docker::route::Route;

pub(super) fn read(flag: &str, text: &str) -> Result<Route> {
    text.parse::<Route>().map_err(|err| parse::invalid(flag, text, &err.to_string()))
}

/// Adds a flag's routes, replacing existing routes with the same host and path. Duplicates within
/// one command are both kept, and then rejected.
pub(super) fn add(routes: &mut Vec<Route>, flag: &str, texts: &[String]) -> Result<()> {
    let added = parse::each(texts, |text| read(flag, text))?;
    routes.retain(|old| added.iter().all(|new| new.key() != old.key()));
    routes.extend(added);
    Ok(())
}
