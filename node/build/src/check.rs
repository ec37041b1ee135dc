//! Gathers what the rules of `--check` need to know.

use crate::context::Context;
use crate::error::{Result, blocking, invalid};
use crate::files::Fetcher;
use crate::options::BuildOptions;
use crate::origin;
use crate::plan::{Plan, predefined};
use shoal_dockerfile::json_bytes;
use shoal_dockerfile::{Dockerfile, Finding, Keyword, Surroundings, lint};
use shoal_image::Reference;
use shoal_model::error::chain;
use shoal_model::spec::Platform;
use std::sync::Arc;

pub(crate) async fn check(
    fetcher: Fetcher<'_>,
    (context, plan, options): (&Context, &Plan, &BuildOptions),
    asks_registries: bool,
) -> Result<Vec<Finding>> {
    let store = fetcher.engine.image_store();
    let mut around = Surroundings {
        ignored: context.main.rules(fetcher).await?,
        predefined: predefined(options, &plan.instructions),
        args: options.args.clone(),
        budget: options.budget.clone(),
        ..Surroundings::default()
    };
    for (line, name, written) in bases(plan).await? {
        let is_replaced = options.context(&name).is_some();
        if name == "scratch"
            || is_replaced
            || plan.named(&name).is_some()
            || around.bases.contains_key(&name)
        {
            continue;
        }
        let platform = written.or(options.platform.clone());
        let local = origin::local(store, &name, options).filter(|image| {
            platform.as_ref().is_none_or(|wanted| wanted.admits(&image.platform()))
        });
        let config = match (local, Reference::parse(&name)) {
            (Some(image), _) => image.json,
            (None, Ok(reference)) if asks_registries => {
                let auth = options.auth(reference.registry()).await;
                let reach = origin::registry_reach(options, &reference);
                let platform = platform.unwrap_or_default();
                let found = store.remote_image(&reference, &platform, auth, reach).await;
                let file = &context.dockerfile_name;
                found.map_err(|err| invalid(format!("{file}:{line}: {}", chain(&err))))?.json
            }
            (None, _) => continue,
        };
        options.budget.keep(json_bytes(&config))?;
        around.bases.insert(name, Arc::unwrap_or_clone(config));
    }
    let text = context.dockerfile.clone();
    blocking("check the Dockerfile", move || {
        Ok(Dockerfile::parse(&text).map_err(Into::into).and_then(|file| Ok(lint(&file, &around)?)))
    })
    .await?
}

/// The line, the image and the platform of each FROM whose image can be expanded.
async fn bases(plan: &Plan) -> Result<Vec<(usize, String, Option<Platform>)>> {
    let froms = plan.instructions.iter().filter(|one| one.keyword == Keyword::From);
    let froms = froms.cloned().collect::<Vec<_>>();
    let globals = plan.globals.clone();
    blocking("check the Dockerfile", move || {
        let expanded = froms.iter().filter_map(|from| {
            let platform =
                from.flag("platform").and_then(|flag| globals.word(flag).ok()?.parse().ok());
            Some((from.line, globals.word(&from.args[0]).ok()?, platform))
        });
        Ok(expanded.collect())
    })
    .await
}
