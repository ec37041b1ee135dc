//! Gathers what the rules of `--check` need to know.

use crate::context::Context;
use crate::error::{Result, blocking, invalid};
use crate::options::BuildOptions;
use crate::plan::{Plan, predefined};
use shoal_engine::image::dockerfile::{Dockerfile, Finding, Keyword, Surroundings, lint};
use shoal_engine::image::tree::IgnoreRules;
use shoal_engine::image::{DOCUMENT_BYTES_MAX, ImageStore, Reference};
use shoal_model::error::chain;
use std::path::Path;
use std::sync::Arc;

pub(crate) async fn check(
    store: &ImageStore,
    (context, plan, options): (&Context, &Plan, &BuildOptions),
    asks_registries: bool,
) -> Result<Vec<Finding>> {
    let mut around = Surroundings {
        predefined: predefined(options),
        args: options.args.clone(),
        ..Surroundings::default()
    };
    for from in plan.instructions.iter().filter(|one| one.keyword == Keyword::From) {
        let Ok(name) = plan.globals.word(&from.args[0]) else { continue };
        if name == "scratch" || plan.named(&name).is_some() || around.bases.contains_key(&name) {
            continue;
        }
        let written =
            from.flag("platform").and_then(|text| plan.globals.word(text).ok()?.parse().ok());
        let platform = written.or(options.platform.clone());
        let local = store
            .resolve(&name)
            .ok()
            .filter(|image| platform.as_ref().is_none_or(|wanted| *wanted == image.platform()));
        let config = match (local, Reference::parse(&name)) {
            (Some(image), _) => image.json,
            (None, Ok(reference)) if asks_registries => {
                let auth = options.credentials.get(reference.registry()).cloned();
                let found =
                    store.remote_image(&reference, &platform.unwrap_or_default(), auth).await;
                let file = &context.dockerfile_name;
                found.map_err(|err| invalid(format!("{file}:{}: {}", from.line, chain(&err))))?.json
            }
            (None, _) => continue,
        };
        around.bases.insert(name, Arc::unwrap_or_clone(config));
    }
    let (root, text) = (Arc::clone(&context.root), context.dockerfile.clone());
    blocking("check the Dockerfile", move || {
        let rules = root.read(Path::new(".dockerignore"), DOCUMENT_BYTES_MAX)?.unwrap_or_default();
        around.ignored = IgnoreRules::parse(&String::from_utf8_lossy(&rules))?;
        Ok(Dockerfile::parse(&text).map_err(Into::into).and_then(|file| Ok(lint(&file, &around)?)))
    })
    .await?
}
