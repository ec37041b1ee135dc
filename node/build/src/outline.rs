//! A Dockerfile's targets and inputs: `--call=targets` and `--call=outline`. Nothing here does I/O.

use crate::error::Result;
use crate::mount_spec::written;
use crate::options::BuildOptions;
use crate::plan::Plan;
use crate::solve::sources;
use serde_json::{Value, json};
use shoal_dockerfile::{Instruction, Keyword};
use shoal_engine::parse_bool;
use std::collections::BTreeSet;

pub(crate) fn targets(plan: &Plan) -> Value {
    let all: Value = (0..plan.stages.len()).map(|index| target(plan, index)).collect();
    json!({ "targets": all })
}

fn target(plan: &Plan, index: usize) -> Value {
    let stage = &plan.stages[index];
    let (from, name) = (&plan.instructions[stage.steps.start], stage.name.as_deref().unwrap_or(""));
    json!({
        "name": name,
        "default": index + 1 == plan.stages.len(),
        "description": description(from, name),
        "base": from.args[0],
        "platform": from.flag("platform"),
    })
}

/// The rest of a comment above the instruction that starts with `name`.
fn description<'a>(instruction: &'a Instruction, name: &str) -> &'a str {
    let mut comments = instruction.comments.iter();
    comments.find_map(|text| text.trim().strip_prefix(name)?.strip_prefix(' ')).unwrap_or("")
}

/// The arguments, secrets and agents of the stages that the target needs.
pub(crate) fn outline(plan: &Plan, options: &BuildOptions) -> Result<Value> {
    let (mut wanted, mut needed) = (BTreeSet::from([plan.target]), Vec::<&Instruction>::new());
    while let Some(index) = wanted.pop_last() {
        let steps = &plan.instructions[plan.stages[index].steps.clone()];
        wanted.extend(plan.named_before(&plan.globals.word(&steps[0].args[0])?, index));
        for from in steps.iter().flat_map(sources) {
            wanted.extend(plan.source(&from, index)?);
        }
        needed.extend(steps.iter().rev());
    }
    let (mut args, mut secrets, mut agents) = (Vec::new(), Vec::new(), Vec::new());
    let is_gap = |c: char| !c.is_alphanumeric() && c != '_';
    let words: BTreeSet<&str> = needed.iter().flat_map(|one| one.text.split(is_gap)).collect();
    let mut seen = BTreeSet::new();
    let globals = plan.instructions.iter().take_while(|one| one.keyword == Keyword::Arg);
    for one in globals.chain(needed.iter().rev().copied()) {
        if one.keyword == Keyword::Arg {
            let values = plan.declare(one, plan.globals.clone(), options)?;
            for name in one.args.iter().filter_map(|word| word.split('=').next()) {
                if words.contains(name) && seen.insert(format!("arg {name}")) {
                    options.budget.spend(one.comments.iter().map(|it| 1 + it.len()).sum())?;
                    let (value, text) = (values.get(name), description(one, name));
                    options.budget.keep(text.len())?;
                    args.push(json!({ "name": name, "value": value, "description": text }));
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
                list.push(json!({ "name": name, "required": required }));
            }
        }
    }
    let own = target(plan, plan.target);
    Ok(
        json!({ "name": own["name"], "description": own["description"], "args": args, "secrets": secrets, "ssh": agents }),
    )
}
