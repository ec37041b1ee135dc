//! Finds the Compose files that the user has not named, as Compose does.

use crate::error::{CliError, Result};
use crate::repository;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The default names of a Compose file. The first file that exists is used, as with
/// `OVERRIDE_NAMES`.
const NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Returns the files that `COMPOSE_FILE` lists. If it is unset, returns the nearest Compose file in
/// `dir` or its parents, and the override file next to it.
pub(super) fn files(dir: &Path, variables: &BTreeMap<String, String>) -> Result<Vec<PathBuf>> {
    let variable =
        |name: &str| variables.get(name).map(String::as_str).filter(|text| !text.is_empty());
    if let Some(list) = variable("COMPOSE_FILE") {
        let separator = variable("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
        return Ok(list.split(separator).map(PathBuf::from).collect());
    }
    for directory in dir.ancestors() {
        let first_of = |names: [&str; 4]| {
            names.into_iter().map(|name| directory.join(name)).find(|path| path.is_file())
        };
        let Some(main) = first_of(NAMES) else { continue };
        let found: Vec<_> = std::iter::once(main).chain(first_of(OVERRIDE_NAMES)).collect();
        for path in &found {
            repository::check_inside(directory, path, "name it with --compose-file")
                .map_err(CliError::file("read", path))?;
        }
        return Ok(found);
    }
    Err(CliError::Refused(format!(
        "there is no compose.yaml in `{}` or above it: name the file with --compose-file",
        dir.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_file_is_found_with_its_override_unless_a_variable_names_others() {
        let top = tempfile::tempdir().unwrap();
        let inner = top.path().join("app/src");
        std::fs::create_dir_all(&inner).unwrap();
        let expected = ["app/docker-compose.yml", "app/compose.override.yaml"];
        for name in expected.iter().chain(&["compose.yaml", "app/docker-compose.yaml"]) {
            std::fs::write(top.path().join(name), "").unwrap();
        }
        let expected = expected.map(|name| top.path().join(name));
        assert_eq!(files(&inner, &BTreeMap::new()).unwrap(), expected);
        let variables = [("COMPOSE_FILE".to_owned(), "a.yml:b.yml".to_owned())].into();
        assert_eq!(files(&inner, &variables).unwrap(), ["a.yml", "b.yml"].map(PathBuf::from));
    }
}
