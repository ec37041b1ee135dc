//! `--cache-to`: pushes the steps of a build as an image of their layers. It is only a list, and not meant to be run.

use crate::error::Result;
use crate::job::Job;
use crate::options::{CacheExport, StepEvent};
use crate::stage::{STEPS_FIELD, Stage};
use serde_json::{Map, json};
use shoal_engine::image::{IMAGE_LAYERS_MAX, Layer, ProgressSink, Push, Role};
use shoal_model::error::chain;

pub(crate) async fn export(job: &Job<'_>, target: &Stage) -> Result<()> {
    for to in &job.options.cache_to {
        match push(job, target, to).await {
            Err(err) if to.ignores_errors => {
                let text =
                    format!("failed to export the cache `{}`: {}", to.name.familiar(), chain(&err));
                job.tell(target.step, StepEvent::Warning(text)).await?;
            }
            pushed => pushed?,
        }
    }
    Ok(())
}

async fn push(job: &Job<'_>, target: &Stage, to: &CacheExport) -> Result<()> {
    let others =
        job.slots.iter().filter_map(|slot| slot.result.get()).filter(|_| to.has_all_stages);
    let (mut layers, mut steps, mut is_cut) = (Vec::<Layer>::new(), Map::new(), false);
    for stage in others.chain([target]) {
        for (key, step) in &stage.steps {
            let mut place = None;
            if let Some(layer) = step[1].as_u64().and_then(|at| stage.files.layers.get(at as usize))
            {
                let at = layers
                    .iter()
                    .position(|other| other.diff_id == layer.diff_id)
                    .unwrap_or(layers.len());
                if at == IMAGE_LAYERS_MAX {
                    is_cut = true;
                    continue;
                }
                layers.extend((at == layers.len()).then(|| layer.clone()));
                place = Some(at);
            }
            steps.insert(key.clone(), json!([step[0], place]));
        }
    }
    if is_cut {
        let text = format!("only {IMAGE_LAYERS_MAX} layers are exported to the cache");
        job.tell(target.step, StepEvent::Warning(text)).await?;
    }
    let mut config = target.base.machine();
    config[STEPS_FIELD] = steps.into();
    let image = job.create(config, &layers, None, Role::Step).await?;
    let auth = job.unless_cancelled(job.options.auth(to.name.registry())).await?;
    let how = Push { auth, ..Push::default() };
    job.unless_cancelled(job.engine.image_push(&image, &to.name, how, ProgressSink::none()))
        .await??;
    Ok(())
}
