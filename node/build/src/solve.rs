//! Runs the stages that the target needs concurrently, and the instructions within each stage in
//! order.

use crate::error::{BuildError, Result, invalid};
use crate::job::Job;
use crate::mount_spec::written;
use crate::options::StepEvent;
use crate::stage::Stage;
use crate::{copy, run};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use shoal_dockerfile::{Dockerfile, Instruction, Keyword};

/// The budget cost of each instruction. This limits the number of ONBUILD triggers, which every
/// stage can run again.
const INSTRUCTION_STEPS: usize = 1 << 11;

/// Builds and returns the target stage, or returns the first error. No step is still running when
/// this function returns.
pub(crate) async fn solve(job: &Job<'_>) -> Result<Stage> {
    let target = job.plan.target;
    let over = &job.cancel.child_token();
    job.slots[target].wanted.notify_one();
    let mut stages = FuturesUnordered::new();
    for index in 0..=target {
        stages.push(async move {
            over.run_until_cancelled(job.slots[index].wanted.notified()).await?;
            Some(Box::pin(build_stage(job, index)).await)
        });
    }
    let mut outcome = None;
    while let Some(ended) = stages.next().await {
        match ended {
            None => {}
            Some(Ok(stage)) if stage.index != target => {
                drop(job.slots[stage.index].result.set(stage))
            }
            Some(result) => {
                if result.is_ok() {
                    over.cancel()
                } else {
                    job.cancel.cancel()
                }
                outcome.get_or_insert(result);
            }
        }
    }
    outcome.unwrap_or(Err(BuildError::Cancelled))
}

async fn build_stage(job: &Job<'_>, index: usize) -> Result<Stage> {
    let plan = &job.plan;
    let mut current = None;
    let steps = plan.stages[index].steps.clone();
    want_sources(job, index, &plan.instructions[steps.clone()]);
    let is_extra = |other: &usize| {
        index == plan.target
            && job.options.is_classic
            && job.options.target.is_none()
            && plan.stages[*other].name.is_none()
    };
    let extras: Vec<_> = (0..index).filter(is_extra).collect();
    extras.iter().for_each(|extra| job.slots[*extra].wanted.notify_one());
    for at in steps {
        let instruction = &plan.instructions[at];
        let step = at + 1;
        let next = match current {
            None => from(job, index, step).await,
            Some(stage) => {
                let mut stage = Stage { step, ..stage };
                announce(job, step).await?;
                carry_out(job, &mut stage, instruction, plan.globals.escape).await.map(|()| stage)
            }
        };
        let stage = next.map_err(|err| {
            located(&job.context.dockerfile_name, instruction.line, instruction, err)
        })?;
        job.emit(step, StepEvent::Finished(stage.files.id.clone())).await?;
        current = Some(stage);
    }
    let stage = current.ok_or(BuildError::Cancelled)?;
    for extra in extras {
        job.stage(extra).await?;
    }
    if index != plan.target {
        job.emit(stage.step, StepEvent::StageFinished(stage.files.id.clone())).await?;
    }
    Ok(stage)
}

/// Starts the stages that these instructions depend on.
fn want_sources(job: &Job<'_>, user: usize, instructions: &[Instruction]) {
    for from in instructions.iter().flat_map(sources) {
        if let Ok(Some(stage)) = job.plan.source(&from, user)
            && job.options.context(&from).is_none()
        {
            job.slots[stage].wanted.notify_one();
        }
    }
}

/// The stages, images and contexts that an instruction copies or mounts from.
pub(crate) fn sources(instruction: &Instruction) -> Vec<String> {
    let mounts = instruction.flag_values("mount").into_iter();
    let mounted = mounts.filter_map(|text| written(text, &["from"]));
    mounted.chain(instruction.flag("from").map(str::to_owned)).collect()
}

async fn announce(job: &Job<'_>, step: usize) -> Result<()> {
    let of = job.plan.stages[job.plan.target].steps.end;
    let instruction = job.plan.instructions[step - 1].text.clone();
    job.emit(step, StepEvent::Started { of, instruction }).await
}

fn located(file: &str, line: usize, instruction: &Instruction, err: BuildError) -> BuildError {
    BuildError::At {
        file: file.to_owned(),
        line,
        instruction: format!("{:.120}", instruction.text),
        err: Box::new(err),
    }
}

async fn from(job: &Job<'_>, index: usize, step: usize) -> Result<Stage> {
    let instruction = &job.plan.instructions[step - 1];
    let globals = &job.plan.globals;
    let name = globals.word(&instruction.args[0])?;
    if name.is_empty() {
        return Err(invalid(format!("base name ({}) should not be blank", instruction.args[0])));
    }
    let earlier =
        job.plan.named_before(&name, index).filter(|_| job.options.context(&name).is_none());
    let start = if let Some(earlier) = earlier {
        let stage = job.stage(earlier).await?.clone();
        announce(job, step).await?;
        stage.child()
    } else {
        let platform = instruction.flag("platform").map(|text| globals.word(text)).transpose()?;
        let platform = platform
            .map(|text| {
                text.parse().map_err(|err| invalid(format!("invalid platform `{text}`: {err}")))
            })
            .transpose()?;
        announce(job, step).await?;
        let mut stage =
            Stage::on(job.image(&name, platform.or(job.options.platform.clone()), step).await?);
        // As in BuildKit, the empty image `scratch` has the working directory `/`.
        if name == "scratch" {
            stage.settings.set("WorkingDir", "/".into());
        }
        stage
    };
    let mut stage = Stage { index, step, ..start };
    job.options.budget.keep(stage.bytes())?;
    let triggers = stage.settings.list("OnBuild");
    stage.settings.fields.remove("OnBuild");
    for (number, text) in (1..).zip(triggers) {
        job.options.budget.keep(text.len())?;
        for trigger in Dockerfile::parse(&text)?.instructions {
            job.emit(step, StepEvent::Trigger(trigger.text.clone())).await?;
            carry_out(job, &mut stage, &trigger, '\\')
                .await
                .map_err(|err| located("ONBUILD", number, &trigger, err))?;
        }
    }
    Ok(stage)
}

async fn carry_out(
    job: &Job<'_>,
    stage: &mut Stage,
    instruction: &Instruction,
    escape: char,
) -> Result<()> {
    let budget = &job.options.budget;
    let scope = stage.scope(escape, budget);
    budget.spend(INSTRUCTION_STEPS)?;
    // Variables and settings are copied for each instruction, and are part of its cache key.
    budget.copy(scope.bytes() + stage.settings.bytes())?;
    match instruction.keyword {
        Keyword::Run => return Box::pin(run::run(job, stage, instruction, &scope)).await,
        Keyword::Add | Keyword::Copy => {
            return Box::pin(copy::copy(job, stage, instruction, &scope)).await;
        }
        Keyword::Arg => stage.args.extend(job.plan.declare(instruction, scope, &job.options)?),
        Keyword::Maintainer => stage.author = instruction.args.concat(),
        Keyword::Env => {
            stage.settings.apply(instruction, &scope)?;
            for name in instruction.args.iter().step_by(2) {
                stage.args.remove(&scope.word(name)?);
            }
        }
        _ => stage.settings.apply(instruction, &scope)?,
    }
    match instruction.keyword {
        Keyword::Workdir => copy::workdir(job, stage, &instruction.text).await,
        _ => job.note(stage, &instruction.text).await,
    }
}
