//! Checks whether another node would build from the same base images as the manager. A builder gets
//! base images from its own store or from a registry, so it lacks an image that was created on the
//! manager.

use crate::args::build::BuildArgs;
use crate::client::Client;
use crate::commands::build_context::read_dockerfile;
use crate::commands::build_parts::query;
use shoal_wire::docker::image::{ImageInspect, ImageSummary};
use shoal_wire::v1::build_plan::BuildPlan;

/// Whether the plan's other nodes have each of the manager's images that the build may use. A
/// digest does not prove that an image is in a registry, since pinning it or loading it from an
/// archive also gives it a digest. `coming` lists the names that this deployment is about to build.
/// Returns false if unsure.
pub(super) async fn are_on_builders(
    client: &Client,
    args: &BuildArgs,
    plan: &BuildPlan,
    coming: &[String],
) -> bool {
    let nodes: Vec<_> = plan.parts.iter().filter_map(|part| part.node.as_ref()).collect();
    if nodes.is_empty() {
        return true;
    }
    let Ok((_, _, dockerfile)) = read_dockerfile(args) else { return false };
    let settings = [args.build_arg.join(" "), args.build_context.join(" ")].join(" ");
    let text = format!("{} {settings}", String::from_utf8_lossy(&dockerfile));
    let Ok(images) = client.get(&["images", "json"]).json::<Vec<ImageSummary>>().await else {
        return false;
    };
    for image in &images {
        for tag in image.repo_tags.iter().filter(|tag| mentions(&text, tag)).collect::<Vec<_>>() {
            for node in &nodes {
                let builder = client.of_builder(&node.id, query(args));
                let found = builder.get(&["images", tag, "json"]).json::<ImageInspect>().await;
                if !found.is_ok_and(|found| found.id == image.id) {
                    return false;
                }
            }
        }
    }
    !coming.iter().any(|name| mentions(&text, name))
}

/// Whether the last component of the image's name appears as a word in `text`. The rest of the name
/// may come from variables.
fn mentions(text: &str, image: &str) -> bool {
    let name = image.rsplit('/').next().and_then(|last| last.split(':').next());
    let mut words = text.split(|letter: char| !letter.is_alphanumeric() && !"._-".contains(letter));
    words.any(|word| Some(word.trim_start_matches('-')) == name)
}

#[cfg(test)]
mod tests {
    use super::mentions;

    #[test]
    fn an_image_is_found_whatever_variables_surround_its_name() {
        for text in
            ["FROM base", "FROM $OWNER/base:$TAG", "FROM ${X:-base}", "COPY --from=base / /"]
        {
            assert!(mentions(text, "ann/base:1"), "{text}");
        }
        assert!(!mentions("FROM database", "ann/base:1"));
    }
}
