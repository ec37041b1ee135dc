//! `--cache-to`: exports the steps of a build as an image that contains their layers. The image
//! only lists the steps, and is not meant to be run.

use crate::error::{Result, failed, invalid};
use crate::job::Job;
use crate::options::{CacheExport, CachePlace, StepEvent};
use crate::stage::{ListedStep, STEPS_FIELD, Stage, Steps};
use serde_json::Value;
use shoal_image::{IMAGE_LAYERS_MAX, Image, Layer, ProgressSink, Push, Role};
use shoal_model::primitives::error::chain;

/// Exports the build cache to every `--cache-to` destination. If one of them is an OCI layout on
/// the client, returns the descriptor of the cache in that layout.
pub(crate) async fn export(
    job: &Job<'_>,
    targets: &[Stage],
    others: &[Stage],
) -> Result<Option<Value>> {
    let (Some(last), mut descriptor) = (targets.last(), None) else { return Ok(None) };
    for to in &job.options.cache_to {
        let stages =
            others.iter().chain(targets).skip(if to.has_all_stages { 0 } else { others.len() });
        let stages: Vec<_> = stages.collect();
        let sent = async { send(job, &list(job, last, &stages).await?, to).await };
        match sent.await {
            Err(err) if to.ignores_errors => {
                let text = format!("failed to export the cache: {}", chain(&err));
                job.emit(last.step, StepEvent::Warning(text)).await?;
            }
            sent => descriptor = sent?.or(descriptor),
        }
    }
    Ok(descriptor)
}

async fn list(job: &Job<'_>, target: &Stage, stages: &[&Stage]) -> Result<Image> {
    let mut layers = Vec::<Layer>::new();
    let mut steps = Steps::new();
    let mut is_cut = false;
    for stage in stages {
        for (key, ListedStep(time, own_place)) in &stage.steps {
            let mut place = None;
            if let Some(layer) = own_place.and_then(|at| stage.files.layers.get(at)) {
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
            steps.insert(key.clone(), ListedStep(time.clone(), place));
        }
    }
    if is_cut {
        let text = format!("only {IMAGE_LAYERS_MAX} layers are exported to the cache");
        job.emit(target.step, StepEvent::Warning(text)).await?;
    }
    let mut config = target.base.machine();
    config[STEPS_FIELD] = serde_json::to_value(steps).unwrap_or_default();
    job.create(config, &layers, None, Role::Step).await
}

async fn send(job: &Job<'_>, image: &Image, to: &CacheExport) -> Result<Option<Value>> {
    match &to.place {
        CachePlace::Registry(name) => {
            let auth = job.unless_cancelled(job.options.auth(name.registry())).await?;
            let how = Push { auth, ..Push::default() };
            job.unless_cancelled(job.engine.image_push(image, name, how, ProgressSink::none()))
                .await??;
            Ok(None)
        }
        CachePlace::Layout(id) => {
            let client = job.options.client.as_ref();
            let client =
                client.ok_or_else(|| invalid("a cache of type `local` needs a client session"))?;
            let put = job.unless_cancelled(client.put_image(id, job.engine.image_store(), image));
            put.await?.map(Some).map_err(failed("write the cache to the client"))
        }
    }
}
