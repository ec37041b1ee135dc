//! The rules of `build --check`, with BuildKit's names and messages.

use super::error::{Result, refuse};
use super::expand::{Scope, Variables};
use super::parse::{Dockerfile, Instruction, Keyword, first_word};
use super::settings::Settings;
use crate::size::json_bytes;
use serde_json::Value;
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;
use shoal_tree::budget::Budget;
use shoal_tree::{IgnoreRules, normal};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const FINDINGS_MAX: usize = 1000;
const REPORT_LINES_MAX: usize = 40;
/// The linter keeps only this many characters of a variable's value, because no rule needs more.
const VALUE_CHARS_MAX: usize = 256;
/// The experimental rule, which is disabled unless `# check=experimental=…` lists it.
const EXPERIMENTAL: &str = "InvalidDefinitionDescription";
const SECRET_WORDS: &str =
    "apikey auth credential credentials key password pword passwd secret token";
const HARMLESS_WORDS: &str = "public file version";

/// A violation of a lint rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub rule: &'static str,
    pub detail: String,
    /// The first and the last line of the instruction.
    pub lines: (usize, usize),
}

/// The inputs that the rules need other than the Dockerfile.
#[derive(Debug, Default)]
pub struct Surroundings {
    /// The platform arguments.
    pub predefined: Variables,
    /// The client's `--build-arg`.
    pub args: Variables,
    /// The configurations of base images, by name. For a base image that is not listed, any
    /// variable may be defined.
    pub bases: BTreeMap<String, Value>,
    pub ignored: IgnoreRules,
    /// The budget that the rules are charged to.
    pub budget: Budget,
}

/// The value of `# check=`.
#[derive(Debug, Clone, Default)]
pub struct CheckOptions {
    skipped: BTreeSet<String>,
    experimental: BTreeSet<String>,
    /// Whether a finding fails the build.
    pub is_fatal: bool,
}

impl Finding {
    /// Returns the URL of Docker's documentation for the rule.
    pub fn url(&self) -> String {
        let mut url = "https://docs.docker.com/go/dockerfile/rule/".to_owned();
        for (at, c) in self.rule.replace("JSON", "Json").char_indices() {
            url.extend((at > 0 && c.is_ascii_uppercase()).then_some('-'));
            url.push(c.to_ascii_lowercase());
        }
        url + "/"
    }

    /// The finding with the lines around it, as `--check` prints it.
    pub fn report(&self, file_name: &str, text: &str) -> String {
        let (first, last) = self.lines;
        let bar = "-".repeat(20);
        let mut out = format!(
            "\nWARNING: {} - {}\n{}\n{file_name}:{first}\n{bar}\n",
            self.rule,
            self.url(),
            self.detail
        );
        let around = (1..=last + 2).zip(text.lines()).skip(first.saturating_sub(3));
        for (number, line) in around.take(REPORT_LINES_MAX) {
            let mark = if (first..=last).contains(&number) { ">>>" } else { "   " };
            out += &format!(" {number:3} | {mark} {line:.200}\n");
        }
        out + &bar + "\n"
    }
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {} (line {})", self.rule, self.detail, self.lines.0)
    }
}

impl CheckOptions {
    /// Returns the check options of a file. The build argument `BUILDKIT_DOCKERFILE_CHECK`
    /// overrides the file's `# check=` directive.
    pub fn of(file: &Dockerfile, args: &Variables) -> Result<Self> {
        let text = args.get("BUILDKIT_DOCKERFILE_CHECK").or(file.check.as_ref());
        Self::parse(text.map_or("", String::as_str))
    }

    fn parse(text: &str) -> Result<Self> {
        let mut options = Self::default();
        for part in text.split(';').filter(|part| !part.trim().is_empty()) {
            let (key, value) = part.split_once('=').unwrap_or(("", ""));
            let rules = value.split(',').map(|rule| rule.trim().to_owned());
            match (key.trim(), value.trim().to_ascii_lowercase().as_str()) {
                ("skip", _) => options.skipped.extend(rules),
                ("experimental", _) => options.experimental.extend(rules),
                ("error", "true" | "t" | "1") => options.is_fatal = true,
                ("error", "false" | "f" | "0") => options.is_fatal = false,
                _ => {
                    return refuse(format!(
                        "invalid check option \"{part}\": use skip=RULES, experimental=RULES or error=true"
                    ));
                }
            }
        }
        Ok(options)
    }

    /// Whether these options toggle `rule`: enable it if it is experimental, or else skip it.
    fn turns(&self, rule: &str) -> bool {
        let named = if rule == EXPERIMENTAL { &self.experimental } else { &self.skipped };
        named.contains(rule) || named.contains("all")
    }
}

/// Checks a parsed file, in the order of its lines. Mistakes that fail a build anyway are not
/// reported.
///
/// # Errors
/// Fails if `# check=` is invalid, or if the budget is exhausted.
pub fn lint(file: &Dockerfile, around: &Surroundings) -> Result<Vec<Finding>> {
    let scope = Scope {
        variables: around.predefined.clone(),
        escape: file.escape,
        budget: around.budget.clone(),
    };
    let in_case = |case: fn(&str) -> String| {
        let words = file.instructions.iter().map(|one| first_word(&one.text).0);
        words.filter(|word| case(word) == *word).count()
    };
    let mut linter = Linter {
        around,
        options: CheckOptions::of(file, &around.args)?,
        is_lower_case: in_case(str::to_lowercase) > in_case(str::to_uppercase),
        defaults: scope.clone(),
        globals: None,
        stage: Stage::new(scope),
        name: None,
        earlier: BTreeMap::new(),
        last_of_kind: Vec::new(),
        findings: Vec::new(),
    };
    for instruction in &file.instructions {
        linter.form(instruction);
        linter.meaning(instruction);
        // The rules ignore all errors, including an exhausted budget, so the budget is checked
        // here.
        around.budget.check()?;
    }
    linter.findings.sort_by_key(|finding| finding.lines);
    Ok(linter.findings)
}

struct Linter<'a> {
    around: &'a Surroundings,
    options: CheckOptions,
    is_lower_case: bool,
    /// The global build arguments with their default values, ignoring the client's `--build-arg`.
    defaults: Scope,
    /// The global arguments. This is `None` before the first FROM, while `stage` collects them.
    globals: Option<Scope>,
    stage: Stage,
    name: Option<String>,
    earlier: BTreeMap<String, Stage>,
    /// The CMD, ENTRYPOINT and HEALTHCHECK of this stage.
    last_of_kind: Vec<&'a Instruction>,
    findings: Vec<Finding>,
}

#[derive(Clone)]
struct Stage {
    scope: Scope,
    knows_all_variables: bool,
    has_shell: bool,
    has_workdir: bool,
}

impl Stage {
    fn new(scope: Scope) -> Self {
        Self { scope, knows_all_variables: false, has_shell: false, has_workdir: false }
    }
}

impl<'a> Linter<'a> {
    fn report(&mut self, at: &Instruction, rule: &'static str, detail: String) {
        if self
            .around
            .budget
            .spend(at.comments.iter().map(|comment| 1 + comment.len()).sum())
            .is_err()
        {
            return;
        }
        let own = at.comments.iter().filter_map(|comment| comment.strip_prefix("check="));
        let is_turned = self.options.turns(rule)
            || own
                .flat_map(|text| CheckOptions::parse(first_word(text).0))
                .any(|own| own.turns(rule));
        if is_turned == (rule == EXPERIMENTAL) && self.findings.len() < FINDINGS_MAX {
            let detail = format!("{detail:.1000}");
            self.findings.push(Finding { rule, detail, lines: (at.line, at.last_line) });
        }
    }

    /// Checks the rules about how an instruction is written.
    fn form(&mut self, at: &Instruction) {
        let (word, rest) = first_word(&at.text);
        let (wanted, case) = if self.is_lower_case {
            (word.to_lowercase(), "lowercase")
        } else {
            (word.to_uppercase(), "uppercase")
        };
        if word != wanted {
            let text =
                format!("Command '{word}' should match the case of the command majority ({case})");
            self.report(at, "ConsistentInstructionCasing", text);
        }
        if at.has_empty_line {
            self.report(at, "NoEmptyContinuation", "Empty continuation line".to_owned());
        }
        match (at.keyword, at.args.as_slice()) {
            (Keyword::From, [_, link, name]) => {
                if *name != name.to_lowercase() {
                    self.report(
                        at,
                        "StageNameCasing",
                        format!("Stage name '{name}' should be lowercase"),
                    );
                }
                if (word == "FROM" && link != "AS") || (word == "from" && link != "as") {
                    let text = format!("'{link}' and '{word}' keywords' casing do not match");
                    self.report(at, "FromAsCasing", text);
                }
                self.description(at, &[&name.to_lowercase()]);
            }
            (Keyword::Arg, words) => {
                self.description(
                    at,
                    &words.iter().filter_map(|word| word.split('=').next()).collect::<Vec<_>>(),
                );
            }
            (Keyword::Env | Keyword::Label, [name, _])
                if !rest.starts_with(&format!("{name}=")) =>
            {
                let text = format!(
                    "\"{word} key=value\" should be used instead of legacy \"{word} key value\" format"
                );
                self.report(at, "LegacyKeyValueFormat", text);
            }
            (Keyword::Maintainer, _) => {
                let text = "Maintainer instruction is deprecated in favor of using label";
                self.report(at, "MaintainerDeprecated", text.to_owned());
            }
            _ => {}
        }
    }

    fn description(&mut self, at: &Instruction, names: &[&str]) {
        if at.comments.last().is_some_and(|comment| !names.contains(&first_word(comment).0)) {
            let name = if let [only] = names { only } else { "<arg_key>" };
            let text = format!(
                "Comment for {} should follow the format: `# {name} <description>`",
                at.keyword
            );
            self.report(at, EXPERIMENTAL, text);
        }
    }

    fn meaning(&mut self, at: &'a Instruction) {
        use Keyword as K;
        match at.keyword {
            K::From => self.from(at),
            K::Arg => at.args.iter().for_each(|word| self.declare(at, word)),
            K::Cmd | K::Entrypoint | K::Healthcheck => self.command(at),
            K::Shell => self.stage.has_shell = true,
            K::Maintainer | K::Onbuild => {}
            K::Run => at.flags.iter().for_each(|flag| drop(self.expand(at, flag))),
            K::Add
            | K::Copy
            | K::Env
            | K::Expose
            | K::Label
            | K::Stopsignal
            | K::User
            | K::Volume
            | K::Workdir => {
                at.flags.iter().for_each(|flag| drop(self.expand(at, flag)));
                let words: Vec<_> = at.args.iter().map(|word| self.expand(at, word)).collect();
                self.expanded(at, &words);
            }
        }
    }

    fn expanded(&mut self, at: &Instruction, words: &[String]) {
        match (at.keyword, words) {
            (Keyword::Env, _) => {
                for [name, value] in words.as_chunks().0 {
                    self.define(at, name, value);
                }
            }
            (Keyword::Workdir, [path]) => {
                let is_first = !std::mem::replace(&mut self.stage.has_workdir, true);
                if is_first && !path.starts_with('/') {
                    let text = format!(
                        "Relative workdir {path:?} can have unexpected results if the base image changes"
                    );
                    self.report(at, "WorkdirRelativePath", text);
                }
            }
            (Keyword::Expose, _) => {
                for port in words.iter().flat_map(|word| word.split_whitespace()) {
                    if port.split_once('/').is_some_and(|(_, name)| name != name.to_lowercase()) {
                        let text = format!(
                            "Defined protocol '{port}' in EXPOSE instruction should be lowercase"
                        );
                        self.report(at, "ExposeProtoCasing", text);
                    }
                    if port.contains(':') {
                        let text = format!(
                            "EXPOSE instruction should not define an IP address or host-port mapping, found '{port}'"
                        );
                        self.report(at, "ExposeInvalidFormat", text);
                    }
                }
            }
            (Keyword::Add | Keyword::Copy, [sources @ .., _]) if at.flag("from").is_none() => {
                for source in
                    sources.iter().filter(|word| !word.contains(':') && !word.starts_with("<<"))
                {
                    let path = normal(Path::new(source));
                    let path = &path.to_string_lossy()[1..];
                    if self.around.ignored.excludes_wholly(path.as_bytes()) == Ok(true) {
                        let text = format!(
                            "Attempting to {:?} file {path:?} that is excluded by .dockerignore",
                            at.keyword
                        );
                        self.report(at, "CopyIgnoredFile", text);
                    }
                }
            }
            _ => {}
        }
    }

    fn from(&mut self, at: &Instruction) {
        let globals = self.globals.get_or_insert_with(|| self.stage.scope.clone()).clone();
        if self.around.budget.keep(self.stage.scope.bytes()).is_err() {
            return;
        }
        self.earlier.extend(self.name.take().map(|name| (name, self.stage.clone())));
        self.last_of_kind.clear();
        let written = &at.args[0];
        let platform = at.flag("platform");
        for word in platform.into_iter().chain([written.as_str()]) {
            for (name, hint) in undefined(&globals, word) {
                let hint = hint.map(|hint| format!(" (did you mean {hint}?)")).unwrap_or_default();
                self.report(
                    at,
                    "UndefinedArgInFrom",
                    format!("FROM argument '{name}' is not declared{hint}"),
                );
            }
        }
        let by_default = self.defaults.word(written).unwrap_or_default().to_lowercase();
        if written.contains('$') && Reference::parse(&by_default).is_err() {
            let text = format!(
                "Default value for ARG {written} results in empty or invalid base image name"
            );
            self.report(at, "InvalidDefaultArgInFrom", text);
        }
        let base = globals.word(written).unwrap_or_default();
        let config = self.around.bases.get(&base);
        let budget = &self.around.budget;
        if budget.copy(globals.bytes() + config.map_or(0, json_bytes)).is_err() {
            return;
        }
        self.stage = self.earlier.get(&base.to_lowercase()).cloned().unwrap_or_else(|| {
            let settings = Settings::new(config.map_or(&Value::Null, |config| &config["config"]));
            let mut variables = settings.environment();
            variables.entry("PATH".to_owned()).or_default();
            Stage {
                knows_all_variables: config.is_some() || base == "scratch",
                has_shell: !settings.list("Shell").is_empty(),
                ..Stage::new(Scope { variables, escape: globals.escape, budget: budget.clone() })
            }
        });
        self.name = at.args.get(2).map(|name| name.to_lowercase());
        let name = self.name.clone().unwrap_or_default();
        if ["context", "scratch"].contains(&name.as_str()) {
            let text =
                format!("Stage name should not use the same name as reserved stage {name:?}");
            self.report(at, "ReservedStageName", text);
        }
        if self.earlier.contains_key(&name) {
            let text = format!("Duplicate stage name {name:?}, stage names should be unique");
            self.report(at, "DuplicateStageName", text);
        }
        self.platform(at, &globals, &name, config.map(|config| (base.as_str(), config)));
    }

    fn platform(
        &mut self,
        at: &Instruction,
        globals: &Scope,
        stage: &str,
        base: Option<(&str, &Value)>,
    ) {
        let written = at.flag("platform");
        if let Some(text @ ("$TARGETPLATFORM" | "${TARGETPLATFORM}")) = written {
            let text = format!(
                "Setting platform to predefined {text} in FROM is redundant as this is the default behavior"
            );
            self.report(at, "RedundantTargetPlatform", text);
        }
        let text = globals.word(written.unwrap_or("$TARGETPLATFORM")).unwrap_or_default();
        let Ok(platform) = text.parse::<Platform>() else { return };
        let os = platform.os.as_str();
        let architecture = platform.parts().0;
        if written == Some(&text) && !stage.contains(os) && !stage.contains(architecture) {
            let text = format!("FROM --platform flag should not use constant value {text:?}");
            self.report(at, "FromPlatformFlagConstDisallowed", text);
        }
        let Some((name, config)) = base else { return };
        let actual =
            ["os", "architecture"].map(|key| config[key].as_str().unwrap_or_default()).join("/");
        if actual != format!("{os}/{architecture}") {
            let text = format!(
                "Base image {name} was pulled with platform {actual:?}, expected {text:?} for current build"
            );
            self.report(at, "InvalidBaseImagePlatform", text);
        }
    }

    fn declare(&mut self, at: &Instruction, word: &str) {
        let (name, default) =
            word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
        if self.globals.is_none() {
            let value = default.and_then(|text| self.defaults.word(text).ok()).unwrap_or_default();
            let known = self.defaults.variables.entry(name.to_owned()).or_default();
            if default.is_some() {
                *known = format!("{value:.VALUE_CHARS_MAX$}");
            }
        }
        let global =
            self.globals.as_ref().unwrap_or(&self.stage.scope).variables.get(name).cloned();
        let value = self
            .around
            .args
            .get(name)
            .cloned()
            .or_else(|| default.map(|text| self.expand(at, text)));
        self.define(at, name, &value.or(global).unwrap_or_default());
    }

    fn define(&mut self, at: &Instruction, name: &str, value: &str) {
        let has = |words: &str| {
            name.split('_').any(|part| words.split(' ').any(|word| word.eq_ignore_ascii_case(part)))
        };
        if self.globals.is_some() && has(SECRET_WORDS) && !has(HARMLESS_WORDS) {
            let text = format!(
                "Do not use ARG or ENV instructions for sensitive data ({} {name:?})",
                at.keyword
            );
            self.report(at, "SecretsUsedInArgOrEnv", text);
        }
        self.stage.scope.variables.insert(name.to_owned(), format!("{value:.VALUE_CHARS_MAX$}"));
    }

    fn expand(&mut self, at: &Instruction, word: &str) -> String {
        if self.stage.knows_all_variables && self.findings.len() < FINDINGS_MAX {
            for (name, hint) in undefined(&self.stage.scope, word) {
                let hint = hint.map(|hint| format!(" (did you mean ${hint}?)")).unwrap_or_default();
                self.report(
                    at,
                    "UndefinedVar",
                    format!("Usage of undefined variable '${name}'{hint}"),
                );
            }
        }
        format!("{:.VALUE_CHARS_MAX$}", self.stage.scope.word(word).unwrap_or_default())
    }

    fn command(&mut self, at: &'a Instruction) {
        let word = first_word(&at.text).0;
        if let Some(before) = self.last_of_kind.iter().position(|one| one.keyword == at.keyword) {
            let overridden = self.last_of_kind.remove(before);
            let text = format!(
                "Multiple {word} instructions should not be used in the same stage because only the last one will be used"
            );
            self.report(overridden, "MultipleInstructionsDisallowed", text);
        }
        self.last_of_kind.push(at);
        if at.keyword != Keyword::Healthcheck && !at.is_json && !self.stage.has_shell {
            let text = format!(
                "JSON arguments recommended for {word} to prevent unintended behavior related to OS signals"
            );
            self.report(at, "JSONArgsRecommended", text);
        }
    }
}

/// Returns the undefined variables in a word, each with a similarly spelled variable if there is
/// one.
fn undefined(scope: &Scope, word: &str) -> Vec<(String, Option<String>)> {
    let names = scope.names_in(word).into_iter().filter(|name| !scope.variables.contains_key(name));
    let is_paid = |name: &String| scope.budget.spend(scope.variables.len() * name.len()).is_ok();
    let hinted = names.take(FINDINGS_MAX).take_while(is_paid).map(|name| {
        let hint = scope.variables.keys().find(|known| is_alike(known.as_bytes(), name.as_bytes()));
        (name, hint.cloned())
    });
    hinted.collect()
}

/// Whether the two names are equal, ignoring case and up to two adjacent letters.
fn is_alike(one: &[u8], other: &[u8]) -> bool {
    let same = |pair: &(&u8, &u8)| pair.0.eq_ignore_ascii_case(pair.1);
    let start = one.iter().zip(other).take_while(same).count();
    let end = one[start..].iter().rev().zip(other[start..].iter().rev()).take_while(same).count();
    let differing = one.len().max(other.len()) - start - end;
    differing <= 2 && differing <= start + end
}
