//! Turns the target stage into an image of this node.

use crate::error::{Result, invalid};
use crate::export::export;
use crate::job::Job;
use crate::options::StepEvent;
use crate::stage::{STEPS_FIELD, Stage};
use serde_json::json;
use shoal_engine::image::tree::{Comparison, Root};
use shoal_engine::image::{Image, Role};

pub(crate) async fn finish(job: &Job<'_>, mut stage: Stage) -> Result<Image> {
    let (engine, options) = (job.engine, &job.options);
    let unused = job.plan.unused_args(options).join(" ");
    if !unused.is_empty() {
        job.tell(
            stage.step,
            StepEvent::Warning(format!("One or more build-args [{unused}] were not consumed")),
        )
        .await?;
    }
    if !options.labels.is_empty() {
        let mut text = "LABEL".to_owned();
        for (name, value) in &options.labels {
            stage.settings.insert("Labels", name, value.as_str().into());
            text.extend([" ", name, "=", value]);
        }
        job.note(&mut stage, &text).await?;
    }
    export(job, &stage).await?;
    if stage.steps.is_empty() {
        if stage.history.is_empty() {
            return Err(invalid("No image was generated. Is your Dockerfile empty?"));
        }
        for name in &options.names {
            engine.image_tag(&stage.base.id.to_string(), &name.to_string()).await?;
        }
        return Ok(stage.base);
    }
    let role = match options.unlisted {
        true => Role::Step,
        false => Role::Listed { names: options.names.clone(), parent: Some(stage.base.id.clone()) },
    };
    let image = match options.squash {
        true => squash(job, stage, role).await?,
        false => job.create(stage.configuration(), &stage.files.layers, None, role).await?,
    };
    if !options.unlisted {
        engine.tell_of_new_image(&image, &options.names).await;
    }
    Ok(image)
}

async fn squash(job: &Job<'_>, mut stage: Stage, role: Role) -> Result<Image> {
    let mut config = stage.configuration();
    for line in stage.history.iter_mut().skip(stage.base.history().len()) {
        line["empty_layer"] = true.into();
    }
    stage.history.push(json!({ "created": config["created"], "comment": "the steps above, merged into one layer" }));
    config["history"] = stage.history.into();
    config[STEPS_FIELD].take();
    let (old, new) = (
        job.engine.mount_image(&stage.base, None).await?,
        job.engine.mount_image(&stage.files, None).await?,
    );
    let changes = Comparison {
        old,
        upper: None,
        new: Box::new(move || Ok(Root::from_fd(new.top()?.fd))),
        stubs: Vec::new(),
    };
    job.create(config, &stage.base.layers, Some(changes), role).await
}
