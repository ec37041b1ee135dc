//! A Dockerfile's targets and inputs: `--call=targets` and `--call=outline`. Nothing here does I/O.

use crate::error::Result;
use crate::mount_spec::written;
use crate::options::BuildOptions;
use crate::plan::Plan;
use crate::solve::sources;
use serde::Serialize;
use shoal_dockerfile::{Instruction, Keyword};
use shoal_engine::parse_bool;
use std::collections::BTreeSet;

/// The answer to `--call=targets`.
#[derive(Serialize)]
pub(crate) struct Targets<'a> {
    targets: Vec<Target<'a>>,
}

#[derive(Serialize)]
struct Target<'a> {
    name: &'a str,
    default: bool,
    description: &'a str,
    base: &'a str,
    platform: Option<&'a str>,
}

/// The answer to `--call=outline`.
#[derive(Serialize)]
pub(crate) struct Outline<'a> {
    name: &'a str,
    description: &'a str,
    args: Vec<Argument<'a>>,
    secrets: Vec<Needed>,
    ssh: Vec<Needed>,
}

#[derive(Serialize)]
struct Argument<'a> {
    name: &'a str,
    value: Option<String>,
    description: &'a str,
}

/// A secret or an SSH agent that the build uses.
#[derive(Serialize)]
struct Needed {
    name: String,
    required: bool,
}

pub(crate) fn targets(plan: &Plan) -> Targets<'_> {
    Targets { targets: (0..plan.stages.len()).map(|index| target(plan, index)).collect() }
}

fn target(plan: &Plan, index: usize) -> Target<'_> {
    let stage = &plan.stages[index];
    let from = &plan.instructions[stage.steps.start];
    let name = stage.name.as_deref().unwrap_or("");
    Target {
        name,
        default: index + 1 == plan.stages.len(),
        description: description(from, name),
        base: &from.args[0],
        platform: from.flag("platform"),
    }
}

/// Finds a comment above the instruction whose first word is `name`, and returns the rest of that
/// comment.
fn description<'a>(instruction: &'a Instruction, name: &str) -> &'a str {
    let mut comments = instruction.comments.iter();
    comments.find_map(|text| text.trim().strip_prefix(name)?.strip_prefix(' ')).unwrap_or("")
}

/// The arguments, secrets and agents of the stages that the target needs.
pub(crate) fn outline<'a>(plan: &'a Plan, options: &BuildOptions) -> Result<Outline<'a>> {
    let mut wanted = BTreeSet::from([plan.target]);
    let mut needed = Vec::<&Instruction>::new();
    while let Some(index) = wanted.pop_last() {
        let steps = &plan.instructions[plan.stages[index].steps.clone()];
        wanted.extend(plan.named_before(&plan.globals.word(&steps[0].args[0])?, index));
        for from in steps.iter().flat_map(sources) {
            wanted.extend(plan.source(&from, index)?);
        }
        needed.extend(steps.iter().rev());
    }
    let mut args = Vec::new();
    let mut secrets = Vec::new();
    let mut agents = Vec::new();
    let is_gap = |c: char| !c.is_alphanumeric() && c != '_';
    let words: BTreeSet<&str> = needed.iter().flat_map(|one| one.text.split(is_gap)).collect();
    let mut seen = BTreeSet::new();
    let globals = plan.instructions.iter().take_while(|one| one.keyword == Keyword::Arg);
    for one in globals.chain(needed.iter().rev().copied()) {
        if one.keyword == Keyword::Arg {
            let values = plan.declare(one, plan.globals.clone(), options)?;
            for name in one.args.iter().filter_map(|word| word.split('=').next()) {
                if words.contains(name) && seen.insert(format!("arg {name}")) {
                    options
                        .budget
                        .spend(one.comments.iter().map(|comment| 1 + comment.len()).sum())?;
                    let value = values.get(name);
                    let text = description(one, name);
                    options.budget.keep(text.len())?;
                    args.push(Argument { name, value: value.cloned(), description: text });
                }
            }
        }
        for text in one.flag_values("mount") {
            let kind = written(text, &["type"]).unwrap_or_default().to_ascii_lowercase();
            let path = written(text, &["target", "dst", "destination"]).unwrap_or_default();
            let (list, usual) = match kind.as_str() {
                "secret" => (&mut secrets, path.rsplit('/').next().unwrap_or_default()),
                "ssh" => (&mut agents, "default"),
                _ => continue,
            };
            let name = written(text, &["id", "source", "src"]).unwrap_or_else(|| usual.to_owned());
            let required =
                written(text, &["required"]).and_then(|text| parse_bool(&text)) == Some(true);
            if seen.insert(format!("{kind} {name}")) {
                list.push(Needed { name, required });
            }
        }
    }
    let Target { name, description, .. } = target(plan, plan.target);
    Ok(Outline { name, description, args, secrets, ssh: agents })
}
