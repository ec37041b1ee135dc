//! The endpoints: Docker's in `docker`, and Shoal's own in `v1`. Both use the other modules here.

mod docker;
mod follow;
mod image_rights;
mod log_lines;
mod v1;

use crate::caller::Permission::Read;
use crate::edge::openapi;
use crate::edge::table::Route;
use crate::edge::v1::v1;
use shoal_wire::v1::cluster::OPENAPI;

/// The route table: every route with its permission. docs/reference/permissions.md is generated
/// from it.
pub(crate) fn table() -> Vec<Route> {
    let document = v1(&OPENAPI, Read.logged_in(), |_, _| async { Ok(openapi::document(&table())) });
    docker::routes().into_iter().chain(v1::routes()).chain([document]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE_HEAD: &str = "| route | permission | least role |\n|---|---|---|\n";

    #[test]
    fn every_route_has_plain_words_in_the_audit_log() {
        let actions = table().into_iter().map(|route| route.action());
        let nameless: Vec<_> = actions.filter(|action| !action.has_words()).collect();
        assert!(nameless.is_empty(), "add them to `audit/actions.rs`: {nameless:#?}");
    }

    /// Schema names must be unique. If two types share a name, the second schema gets a numeric
    /// suffix, and which type is second depends on the order of the routes.
    #[test]
    fn no_two_schemas_share_a_name() {
        let document = serde_json::to_value(openapi::document(&table())).unwrap();
        let schemas = document["components"]["schemas"].as_object().unwrap();
        for name in schemas.keys() {
            let stem = name.trim_end_matches(char::is_numeric);
            assert!(stem == name || !schemas.contains_key(stem), "rename one type `{stem}`");
        }
    }

    #[test]
    fn the_reference_has_the_openapi_document_and_the_permissions_of_the_table() {
        let path = |name| format!("{}/../../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
        let read = |name| std::fs::read_to_string(path(name)).unwrap_or_default();
        let page = read("permissions.md");
        let (prose, _) = page.split_once(TABLE_HEAD).unwrap();
        let document = serde_json::to_string_pretty(&openapi::document(&table())).unwrap();
        for (name, text) in [
            ("openapi.json", document + "\n"),
            ("permissions.md", format!("{prose}{TABLE_HEAD}{}", openapi::permissions(&table()))),
        ] {
            if std::env::var_os("SHOAL_UPDATE_GOLDEN").is_some() {
                std::fs::write(path(name), &text).unwrap();
            }
            assert!(
                read(name) == text,
                "{name} is out of date: run this with SHOAL_UPDATE_GOLDEN=1"
            );
        }
    }
}
