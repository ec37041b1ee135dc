//! The stages of a Dockerfile, and what each starts from. Nothing here does I/O.

use crate::error::{Result, invalid};
use crate::options::BuildOptions;
use shoal_dockerfile::{
    CheckOptions, Dockerfile, Instruction, InstructionError, Keyword, Scope, SyntaxError, Variables,
};
use shoal_image::machine_platform;
use std::ops::Range;

/// Build arguments that are passed to every RUN without an ARG, in upper or lower case. They are
/// not part of any cache key or of the image history.
const PROXY_ARGS: [&str; 5] = ["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY", "ALL_PROXY"];
/// The most stages in a Dockerfile. Each may hold the settings of a whole image in memory.
const STAGES_MAX: usize = 512;
const EPOCH_ARG: &str = "SOURCE_DATE_EPOCH";

pub(crate) struct Plan {
    pub(crate) instructions: Vec<Instruction>,
    pub(crate) stages: Vec<StagePlan>,
    pub(crate) target: usize,
    /// The predefined arguments, and those before the first FROM.
    pub(crate) globals: Scope,
    /// The upper limit, in Unix seconds, for timestamps in the new layers and the image
    /// configuration.
    pub(crate) epoch: Option<i64>,
    /// Whether a violation of a `--check` rule fails the build.
    pub(crate) is_strict: bool,
}

pub(crate) struct StagePlan {
    /// The stage's name in lower case.
    pub(crate) name: Option<String>,
    /// The range of the stage's instructions, starting with its FROM.
    pub(crate) steps: Range<usize>,
}

impl Plan {
    pub(crate) fn new(text: &str, options: &BuildOptions) -> Result<Self> {
        // The Dockerfile text is charged to the budget on every call, because each platform has its
        // own plan.
        options.budget.keep(text.len())?;
        let file = Dockerfile::parse(text)?;
        let is_strict = CheckOptions::of(&file, &options.args)?.is_fatal;
        let Dockerfile { escape, syntax, instructions, .. } = file;
        if let Some(frontend) = syntax.filter(|name| !name.contains("docker/dockerfile")) {
            return Err(invalid(format!(
                "the frontend `{frontend}` is not supported: only docker/dockerfile is built in"
            )));
        }
        let globals = Scope {
            variables: predefined(options, &instructions),
            escape,
            budget: options.budget.clone(),
        };
        let mut plan = Self {
            instructions: Vec::new(),
            stages: Vec::new(),
            target: 0,
            globals,
            epoch: None,
            is_strict,
        };
        for instruction in instructions {
            plan.add(&instruction, options)
                .map_err(|reason| SyntaxError { line: instruction.line, reason })?;
            plan.instructions.push(instruction);
        }
        plan.target = match &options.target {
            Some(name) => plan
                .named(name)
                .ok_or_else(|| invalid(format!("target stage \"{name}\" could not be found")))?,
            None => plan
                .stages
                .len()
                .checked_sub(1)
                .ok_or_else(|| invalid("the Dockerfile has no FROM instruction"))?,
        };
        let epoch = options.args.get(EPOCH_ARG).or(plan.globals.variables.get(EPOCH_ARG));
        if let Some(text) = epoch.filter(|text| !text.is_empty()) {
            let seconds = text
                .parse::<u32>()
                .map_err(|_| invalid(format!("{EPOCH_ARG}={text} is not a number of seconds")))?;
            plan.epoch = Some(seconds.into());
        }
        Ok(plan)
    }

    fn add(
        &mut self,
        instruction: &Instruction,
        options: &BuildOptions,
    ) -> Result<(), InstructionError> {
        let widens_scan =
            instruction.keyword == Keyword::Arg && instruction.text.contains("BUILDKIT_SBOM_SCAN_");
        if widens_scan && options.attest.sbom.is_some() {
            return Err(InstructionError(
                "BUILDKIT_SBOM_SCAN_CONTEXT and BUILDKIT_SBOM_SCAN_STAGE are not supported: only \
                 the final image is scanned"
                    .to_owned(),
            ));
        }
        let at = self.instructions.len();
        match (instruction.keyword, self.stages.last_mut()) {
            (Keyword::From, _) => {
                let name = instruction.args.get(2).map(|name| name.to_lowercase());
                if let Some(name) = name.as_ref().filter(|name| !is_stage_name(name)) {
                    return Err(InstructionError(format!(
                        "invalid name for build stage: \"{name}\"; it must start with a letter and contain no symbols"
                    )));
                }
                if self.stages.len() == STAGES_MAX {
                    return Err(InstructionError(format!("more than {STAGES_MAX} stages")));
                }
                self.stages.push(StagePlan { name, steps: at..at + 1 });
            }
            (_, Some(stage)) => stage.steps.end += 1,
            (Keyword::Arg, None) => {
                let declared = self.declare(instruction, self.globals.clone(), options)?;
                self.globals.variables.extend(declared);
            }
            (_, None) => {
                return Err(InstructionError(
                    "no build stage in current context: start with FROM".to_owned(),
                ));
            }
        }
        Ok(())
    }

    /// Returns the values that an ARG declares. Each is the client's value, else the ARG's default,
    /// else the global value.
    pub(crate) fn declare(
        &self,
        arg: &Instruction,
        mut scope: Scope,
        options: &BuildOptions,
    ) -> Result<Variables, InstructionError> {
        let mut declared = Variables::new();
        let mut bytes = scope.bytes();
        scope.budget.copy(bytes)?;
        for word in &arg.args {
            let (name, default) = word
                .split_once('=')
                .map_or((word.as_str(), None), |(name, value)| (name, Some(value)));
            let value = match (options.args.get(name), default) {
                _ if name.is_empty() => {
                    return Err(InstructionError("ARG names can not be blank".to_owned()));
                }
                (Some(given), _) => Some(given.clone()),
                (None, Some(default)) => Some(scope.word(default)?),
                (None, None) => self.globals.variables.get(name).cloned(),
            };
            if let Some(value) = value {
                scope.budget.keep(value.len())?;
                bytes += value.len();
                bytes -= scope
                    .variables
                    .insert(name.to_owned(), value.clone())
                    .map_or(0, |old| old.len());
                declared.insert(name.to_owned(), value);
            }
            if bytes as u64 > shoal_image::DOCUMENT_BYTES_MAX {
                return Err(InstructionError(
                    "the build arguments exceed the size limit of an image's configuration"
                        .to_owned(),
                ));
            }
        }
        Ok(declared)
    }

    pub(crate) fn named(&self, name: &str) -> Option<usize> {
        self.named_before(name, self.stages.len())
    }

    /// Finds the stage called `name` before index `end`. If several stages have that name, the last
    /// one wins.
    pub(crate) fn named_before(&self, name: &str, end: usize) -> Option<usize> {
        self.stages[..end].iter().rposition(|stage| {
            stage.name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name))
        })
    }

    /// Returns the stage that `--from` refers to in stage `user`, or `None` if it refers to an
    /// image. Only earlier stages can be used, so there are no dependency cycles.
    pub(crate) fn source(&self, from: &str, user: usize) -> Result<Option<usize>> {
        match self
            .named_before(from, user)
            .or(self.named(from))
            .or(from.parse::<u16>().ok().map(usize::from))
        {
            Some(stage) if stage >= user => Err(invalid(format!(
                "cannot use stage \"{from}\": it must be defined before the current stage"
            ))),
            stage => Ok(stage),
        }
    }

    /// The client's arguments that no instruction mentions.
    pub(crate) fn unused_args<'a>(&self, options: &'a BuildOptions) -> Result<Vec<&'a str>> {
        let bytes: usize = self.instructions.iter().map(|one| one.text.len()).sum();
        options.budget.copy(bytes.saturating_mul(options.args.len()))?;
        let is_used = |name: &str| {
            is_proxy_arg(name)
                || name == EPOCH_ARG
                || name.starts_with("BUILDKIT_")
                || self.instructions.iter().any(|one| one.text.contains(name))
        };
        Ok(options.args.keys().map(String::as_str).filter(|name| !is_used(name)).collect())
    }
}

/// Returns the client's proxy arguments in both upper and lower case, because programs differ in
/// which spelling they read.
pub(crate) fn proxy_variables(options: &BuildOptions) -> Variables {
    let given = options.args.iter().filter(|(name, value)| is_proxy_arg(name) && !value.is_empty());
    given
        .flat_map(|(name, value)| {
            [name.to_uppercase(), name.to_lowercase()].map(|name| (name, value.clone()))
        })
        .collect()
}

pub(crate) fn is_proxy_arg(name: &str) -> bool {
    PROXY_ARGS.iter().any(|known| known.eq_ignore_ascii_case(name))
}

fn is_stage_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Returns the global arguments that are defined without an ARG. Values from the client override
/// them.
pub(crate) fn predefined(options: &BuildOptions, instructions: &[Instruction]) -> Variables {
    let own = machine_platform();
    let mut variables = Variables::new();
    for (prefix, platform) in
        [("BUILD", &own), ("TARGET", options.platform.as_ref().unwrap_or(&own))]
    {
        let (architecture, variant) = platform.parts();
        let name = platform.to_string();
        for (suffix, value) in [
            ("PLATFORM", name.as_str()),
            ("OS", platform.os.as_str()),
            ("OSVERSION", ""),
            ("ARCH", architecture),
            ("VARIANT", variant),
        ] {
            variables.insert(format!("{prefix}{suffix}"), value.to_owned());
        }
    }
    let last = instructions.iter().rfind(|one| one.keyword == Keyword::From);
    let target = options.target.clone().or_else(|| Some(last?.args.get(2)?.to_lowercase()));
    variables.insert("TARGETSTAGE".to_owned(), target.unwrap_or_else(|| "default".to_owned()));
    for (name, value) in &mut variables {
        if let Some(given) = options.args.get(name) {
            value.clone_from(given);
        }
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::primitives::error::chain;

    const STAGES: &str = "FROM x AS a\nRUN 1\nFROM x AS B\nFROM x AS a\nRUN 2\nFROM x";

    fn options(target: Option<&str>, args: &[(&str, &str)]) -> BuildOptions {
        let args = args.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        BuildOptions {
            target: target.map(str::to_owned),
            args: args.collect(),
            ..BuildOptions::default()
        }
    }

    #[test]
    fn the_target_is_the_last_stage_or_the_last_with_the_name() {
        for (target, steps) in
            [(None, 5..6), (Some("a"), 3..5), (Some("b"), 2..3), (Some("B"), 2..3)]
        {
            let plan = Plan::new(STAGES, &options(target, &[])).unwrap();
            assert_eq!(plan.stages[plan.target].steps, steps, "{target:?}");
        }
    }

    #[test]
    fn a_stage_can_only_use_earlier_ones() {
        let plan = Plan::new(STAGES, &options(None, &[])).unwrap();
        // In `expected`, `None` means an error, and `Some(None)` means that `from` refers to an
        // image instead of a stage.
        for (from, user, expected) in [
            ("a", 3, Some(Some(2))),
            ("a", 2, Some(Some(0))),
            ("1", 3, Some(Some(1))),
            ("busybox", 3, Some(None)),
            ("a", 0, None),
            ("b", 0, None),
            ("3", 3, None),
            ("9", 3, None),
        ] {
            assert_eq!(plan.source(from, user).ok(), expected, "{from} in stage {user}");
        }
    }

    #[test]
    fn the_client_overrides_global_arguments() {
        let text = "ARG A=1\nARG B=${A}2 C\nFROM x AS last";
        for (args, name, expected) in [
            (&[][..], "B", Some("12")),
            (&[("A", "9")], "B", Some("92")),
            (&[], "C", None),
            (&[("C", "3")], "C", Some("3")),
            (&[("D", "4")], "D", None),
            (&[], "TARGETSTAGE", Some("last")),
            (&[("TARGETARCH", "mine")], "TARGETARCH", Some("mine")),
        ] {
            let plan = Plan::new(text, &options(None, args)).unwrap();
            assert_eq!(plan.globals.variables.get(name).map(String::as_str), expected, "{name}");
        }
    }

    #[test]
    fn only_arguments_that_nothing_can_read_are_unused() {
        let given =
            options(None, &["USED", "SPARE", "http_proxy", "BUILDKIT_X"].map(|it| (it, "1")));
        let plan = Plan::new("FROM x\nARG USED", &given).unwrap();
        assert_eq!(plan.unused_args(&given).unwrap(), ["SPARE"]);
    }

    #[test]
    fn a_dockerfile_that_cannot_be_planned_says_why() {
        for (text, target, expected) in [
            ("ARG A", None, "no FROM instruction"),
            ("RUN 1", None, "start with FROM"),
            ("FROM x AS 1st", None, "invalid name for build stage"),
            ("FROM x", Some("other"), "could not be found"),
            ("# syntax=other/frontend\nFROM x", None, "`other/frontend` is not supported"),
            ("ARG SOURCE_DATE_EPOCH=soon\nFROM x", None, "not a number of seconds"),
            (&"FROM x\n".repeat(STAGES_MAX + 1), None, "more than 512 stages"),
        ] {
            let message = chain(&Plan::new(text, &options(target, &[])).err().unwrap());
            assert!(message.contains(expected), "{message}");
        }
    }
}
