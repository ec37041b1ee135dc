//! Builds the target stage for each platform, and stores the results as an image on this node.

use crate::attest::{attest, with_statements};
use crate::error::{Result, invalid};
use crate::export::export;
use crate::import::HOLDER;
use crate::job::{Job, Slot};
use crate::options::StepEvent;
use crate::plan::Plan;
use crate::provenance::Start;
use crate::solve::solve;
use crate::stage::{Stage, steps_field};
use serde_json::Value;
use shoal_engine::EngineError;
use shoal_image::{Attestation, Form, HistoryLine, Image, ImageLease, NewConfig, Role};
use shoal_model::image::stack_images::STACK_FIELD;
use shoal_model::spec::Platform;
use shoal_tree::{Comparison, Root};

/// The result of a build. Unlisted images may be deleted once this value is dropped.
pub struct Built {
    pub image: Image,
    /// The files and settings for each platform.
    pub platforms: Vec<Image>,
    /// The contents of a file output for each platform, including the attestations.
    pub files: Vec<Image>,
    /// The descriptor of the cache that was written into a layout of the client.
    pub cache: Option<Value>,
    _leases: Vec<ImageLease>,
}

/// Builds all platforms. `more` contains the plans for the additional platforms, which are built
/// after the job's own.
pub(crate) async fn build_all(job: &mut Job<'_>, more: Vec<(Platform, Plan)>) -> Result<Built> {
    let start = Start::of(job);
    let first = target(job).await?;
    let mut attested = vec![attest(job, &first, &start).await?];
    let mut targets = vec![first];
    let mut others = Vec::new();
    for (platform, plan) in more {
        others.extend(job.slots.iter().filter_map(|slot| slot.result.get().cloned()));
        job.slots.fill_with(Slot::default);
        job.imports.take();
        (job.options.platform, job.plan) = (Some(platform), plan);
        let stage = target(job).await?;
        attested.push(attest(job, &stage, &start).await?);
        targets.push(stage);
    }
    others.extend(job.slots.iter().filter_map(|slot| slot.result.get().cloned()));
    let cache = export(job, &targets, &others).await?;
    finish(job, targets, attested, cache).await
}

async fn finish(
    job: &Job<'_>,
    targets: Vec<Stage>,
    attested: Vec<Vec<Attestation>>,
    cache: Option<Value>,
) -> Result<Built> {
    let store = job.engine.image_store();
    let options = &job.options;
    let role = |parent| {
        if options.unlisted {
            Role::Step
        } else {
            Role::Listed { names: options.names.clone(), parent }
        }
    };
    let is_plain = options.form == Form::default();
    let mut platforms = Vec::new();
    let mut leases = Vec::new();
    let mut files = Vec::new();
    for (stage, statements) in targets.into_iter().zip(&attested) {
        let role = if is_plain { role(Some(stage.base.id.clone())) } else { Role::Step };
        let image = image_of(job, stage, role).await?;
        let gone = |_| invalid("the image was removed during the build");
        leases.push(store.lease(&image, HOLDER).map_err(gone)?);
        let exported = with_statements(job, &image, statements).await?;
        leases.push(store.lease(&exported, HOLDER).map_err(gone)?);
        files.push(exported);
        platforms.push(image);
    }
    if let Some(image) = platforms.first().filter(|_| is_plain).cloned() {
        return Ok(Built { image, platforms, files, cache, _leases: leases });
    }
    let assembled =
        store.assemble(platforms.clone(), attested, options.form.clone(), role(None), HOLDER);
    let (image, lease) = assembled.await.map_err(EngineError::from)?;
    leases.push(lease);
    if !options.unlisted {
        job.engine.emit_new_image_events(&image, &options.names).await;
    }
    Ok(Built { image, platforms, files, cache, _leases: leases })
}

/// Builds the target stage for the job's current platform, and adds the client's labels.
async fn target(job: &Job<'_>) -> Result<Stage> {
    let options = &job.options;
    if let Some(platform) = options.platform.clone().filter(|_| !options.more_platforms.is_empty())
    {
        job.emit(0, StepEvent::Platform(platform)).await?;
    }
    let mut stage = solve(job).await?;
    // As in BuildKit, `FROM --platform` does not determine the platform of the result.
    let is_other = |wanted: &Platform| !options.is_classic && *wanted != stage.base.platform();
    stage.platform = options.platform.clone().filter(is_other);
    let unused: Vec<_> = job.plan.unused_args(options)?.into_iter().map(str::to_owned).collect();
    if !unused.is_empty() {
        job.emit(stage.step, StepEvent::UnusedArgs(unused)).await?;
    }
    if !options.labels.is_empty() {
        let mut text = "LABEL".to_owned();
        for (name, value) in &options.labels {
            stage.settings.insert("Labels", name, value.as_str().into());
            text.extend([" ", name, "=", value]);
        }
        job.note(&mut stage, &text).await?;
    }
    if stage.history.is_empty() {
        return Err(invalid("No image was generated. Is your Dockerfile empty?"));
    }
    Ok(stage)
}

async fn image_of(job: &Job<'_>, stage: Stage, role: Role) -> Result<Image> {
    let engine = job.engine;
    let options = &job.options;
    let is_listed = !matches!(role, Role::Step);
    if stage.steps.is_empty() && stage.platform.is_none() && options.scope.is_none() {
        if is_listed {
            for name in &options.names {
                engine.image_tag(&stage.base.id.to_string(), &name.to_string()).await?;
            }
        }
        return Ok(stage.base);
    }
    let image = if options.squash {
        squash(job, stage, role).await?
    } else {
        job.create(with_stack(job, stage.configuration()), &stage.files.layers, None, role).await?
    };
    if is_listed {
        engine.emit_new_image_events(&image, &options.names).await;
    }
    Ok(image)
}

/// Returns the image configuration of a result, including the stack that it is built for.
fn with_stack(job: &Job<'_>, mut config: NewConfig) -> Value {
    config.other.extend(job.options.stack().map(|stack| (STACK_FIELD.to_owned(), stack.into())));
    config.into()
}

async fn squash(job: &Job<'_>, stage: Stage, role: Role) -> Result<Image> {
    let mut config = NewConfig { other: steps_field(None), ..stage.configuration() };
    config.history.iter_mut().skip(stage.base.history().len()).for_each(HistoryLine::mark_empty);
    let comment = Some("the steps above, merged into one layer".to_owned());
    config.history.push(
        HistoryLine { created: config.created.clone(), comment, ..HistoryLine::default() }.into(),
    );
    let old = job.engine.mount_image(&stage.base, None).await?;
    let new = job.engine.mount_image(&stage.files, None).await?;
    let changes = Comparison {
        old,
        upper: None,
        new: Box::new(move || Ok(Root::from_fd(new.top()?.fd))),
        stubs: Vec::new(),
    };
    job.create(with_stack(job, config), &stage.base.layers, Some(changes), role).await
}
