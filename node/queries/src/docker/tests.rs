//! Checks that the formats of a migration stay compatible. A migration may be undone after an
//! upgrade, and its nodes may run two versions, so no value in `frozen.json` may ever be changed.

use super::DockerRequest;
use super::project::Project;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_wire::v1::from_docker::{DockerSurvey, SecretContent, TakenImage, UnadoptedData};

#[derive(Serialize, Deserialize)]
struct Frozen {
    note: Project,
    requests: Vec<DockerRequest>,
    data: Vec<UnadoptedData>,
    #[serde(rename = "survey")]
    scan: DockerSurvey,
    image: TakenImage,
    secret: SecretContent,
}

#[test]
fn the_note_and_the_messages_of_a_move_keep_their_format() {
    let text = include_str!("frozen.json");
    let again = serde_json::to_value(serde_json::from_str::<Frozen>(text).unwrap()).unwrap();
    assert_kept("", &serde_json::from_str(text).unwrap(), &again);
}

fn assert_kept(name: &str, frozen: &Value, now: &Value) {
    match frozen {
        Value::Object(all) => all.iter().for_each(|(key, it)| assert_kept(key, it, &now[key])),
        Value::Array(all) => {
            all.iter().enumerate().for_each(|(at, it)| assert_kept(name, it, &now[at]))
        }
        _ => assert_eq!(frozen, now, "`{name}`: see docs/explanations/formats.md"),
    }
}
