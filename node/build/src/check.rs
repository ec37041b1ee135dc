//! Collects the inputs for the `--check` rules, and checks that the images which a build needs are
//! available.

use crate::context::Context;
use crate::error::{Result, blocking, invalid};
use crate::files::Fetcher;
use crate::import::open_remote;
use crate::options::{BuildOptions, NamedContext};
use crate::origin;
use crate::plan::{Plan, predefined};
use crate::solve::sources;
use shoal_dockerfile::json_bytes;
use shoal_dockerfile::{Dockerfile, Finding, Keyword, Surroundings, lint};
use shoal_image::{ImageStore, Reference};
use shoal_model::image::stack_images::name_in;
use shoal_model::primitives::error::chain;
use shoal_model::spec::Platform;
use std::collections::BTreeSet;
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

/// Fails if the target stage needs an image that would not be available to the build. The names
/// that the build gives its own result count as available, so that a caller can list there the
/// images that it will build first.
pub(crate) async fn check_images(
    store: &ImageStore,
    (context, plan, options): (&Context, &Plan, &BuildOptions),
) -> Result<()> {
    let bases = bases(plan).await?;
    let mut stages = BTreeSet::from([plan.target]);
    let mut asked = BTreeSet::new();
    // A stage depends only on earlier stages, so popping the highest index visits each stage once.
    while let Some(index) = stages.pop_last() {
        for instruction in &plan.instructions[plan.stages[index].steps.clone()] {
            let mut used = Vec::new();
            if let Some((_, name, platform)) = bases.iter().find(|base| base.0 == instruction.line)
            {
                used.push((name.clone(), plan.named_before(name, index), platform.clone()));
            }
            // Names with variables are skipped, because the variables of a stage are known only
            // once it runs.
            for name in sources(instruction).into_iter().filter(|name| !name.contains('$')) {
                let stage = plan.source(&name, index)?;
                used.push((name, stage, None));
            }
            for (name, stage, platform) in used {
                let name = match (options.context(&name), stage) {
                    (Some((_, NamedContext::Image(other))), _) => other.clone(),
                    (Some(_), _) => continue,
                    (None, Some(stage)) => {
                        stages.insert(stage);
                        continue;
                    }
                    (None, None) => name,
                };
                if !asked.insert(name.clone()) || is_at_hand(store, &name, options) {
                    continue;
                }
                let platform = platform.or(options.platform.clone()).unwrap_or_default();
                if let Err(err) = open_remote(store, &name, &platform, options).await {
                    let why = chain(&origin::unavailable(&name, options, err));
                    let (file, line) = (&context.dockerfile_name, instruction.line);
                    return Err(invalid(format!("{file}:{line}: {why}")));
                }
            }
        }
    }
    Ok(())
}

fn is_at_hand(store: &ImageStore, name: &str, options: &BuildOptions) -> bool {
    let is_own_name = |name: Reference| {
        let renamed = options.stack().and_then(|stack| name_in(stack, &name).ok());
        let name = renamed.unwrap_or(name).familiar();
        options.names.iter().any(|own| own.familiar() == name)
    };
    name == "scratch"
        || Reference::parse(name).is_ok_and(is_own_name)
        || origin::local(store, name, options).is_some()
}

/// Returns the line number, image name and platform of each FROM whose image name can be expanded.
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
