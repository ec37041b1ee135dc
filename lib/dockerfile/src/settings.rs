//! The instructions that change an image's settings and none of its files.

use super::error::{InstructionError, Result, refuse};
use super::expand::{Scope, Variables};
use super::parse::{Dockerfile, Instruction, Keyword};
use crate::size::object_bytes;
use serde_json::{Map, Value, json};
use shoal_model::image::digest::DOCUMENT_BYTES_MAX;
use shoal_model::primitives::time::parse_go_duration;
use shoal_model::spec::container::Signal;
use shoal_tree::budget::{Budget, ENTRY_BYTES};
use shoal_tree::normal;
use std::path::Path;

/// Maximum number of ports in one EXPOSE: every port of all three protocols.
const PORTS_MAX: usize = 3 << 16;

/// The `config` object of an image. It is kept as JSON, so that derived images inherit unknown
/// fields.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    pub fields: Map<String, Value>,
    /// Whether a CMD instruction has set the command. ENTRYPOINT drops a command only if it was
    /// inherited from the base image.
    has_own_command: bool,
}

impl Settings {
    /// Settings that are inherited from `config`.
    pub fn new(config: &Value) -> Self {
        Self { fields: config.as_object().cloned().unwrap_or_default(), has_own_command: false }
    }

    /// Applies the values of `--change`. They share one [`Budget`], so this can take about a
    /// second.
    pub fn change(&mut self, changes: &[String]) -> Result<()> {
        let budget = Budget::default();
        for change in changes.iter().filter(|change| !change.trim().is_empty()) {
            for instruction in Dockerfile::parse(change).map_err(|err| err.reason)?.instructions {
                let variables = self.environment();
                let budget = budget.clone();
                self.apply(&instruction, &Scope { variables, escape: '\\', budget })?;
            }
        }
        Ok(())
    }

    /// Returns the approximate memory size of a copy.
    pub fn bytes(&self) -> usize {
        object_bytes(&self.fields)
    }

    /// Applies one instruction.
    pub fn apply(&mut self, instruction: &Instruction, scope: &Scope) -> Result<()> {
        scope.budget.copy(self.bytes())?;
        let keyword = instruction.keyword;
        let args = &instruction.args;
        let word = || scope.word(&args.join(" "));
        match keyword {
            Keyword::Cmd => {
                self.set("Cmd", self.command(instruction).into());
                self.has_own_command = true;
            }
            Keyword::Entrypoint => {
                self.set("Entrypoint", self.command(instruction).into());
                if !self.has_own_command {
                    self.fields.remove("Cmd");
                }
            }
            Keyword::Env | Keyword::Label => self.set_pairs(instruction, scope)?,
            Keyword::Expose => {
                let mut left = PORTS_MAX;
                word()?.split_whitespace().try_for_each(|ports| self.expose(ports, &mut left))?;
                scope.budget.keep((PORTS_MAX - left) * ENTRY_BYTES)?;
            }
            Keyword::Healthcheck => self.set("Healthcheck", healthcheck(instruction)?),
            Keyword::Onbuild => self
                .set("OnBuild", [self.list("OnBuild"), vec![instruction.script()]].concat().into()),
            Keyword::Shell => self.set("Shell", args.clone().into()),
            Keyword::Stopsignal => {
                word()?.parse::<Signal>().map_err(|err| InstructionError(err.to_string()))?;
                self.set("StopSignal", word()?.into());
            }
            Keyword::User => self.set("User", word()?.into()),
            Keyword::Volume => {
                for path in args {
                    match scope.word(path)?.trim() {
                        "" => return refuse("VOLUME specified can not be an empty string"),
                        path => self.insert("Volumes", path, json!({})),
                    }
                }
            }
            Keyword::Workdir => self.set("WorkingDir", self.absolute(&word()?).into()),
            Keyword::Add
            | Keyword::Arg
            | Keyword::Copy
            | Keyword::From
            | Keyword::Maintainer
            | Keyword::Run => {
                return refuse(format!("{keyword} is not a valid change command"));
            }
        }
        Ok(())
    }

    fn set_pairs(&mut self, instruction: &Instruction, scope: &Scope) -> Result<()> {
        let mut bytes = Value::from(self.fields.clone()).to_string().len();
        for [name, value] in instruction.args.as_chunks().0 {
            let name = scope.word(name)?;
            let value = scope.word(value)?;
            bytes += name.len() + value.len();
            if bytes as u64 > DOCUMENT_BYTES_MAX {
                return refuse(format!("the image's settings exceed {DOCUMENT_BYTES_MAX} bytes"));
            }
            match instruction.keyword {
                keyword if name.is_empty() => {
                    return refuse(format!("{keyword} names can not be blank"));
                }
                Keyword::Env => {
                    let searched = self.fields.get("Env").and_then(Value::as_array);
                    scope.budget.spend(searched.map_or(0, Vec::len))?;
                    self.set_variable(&name, &value);
                }
                _ => self.insert("Labels", &name, value.into()),
            }
        }
        Ok(())
    }

    /// Returns a string field, or the empty string if it is missing.
    pub fn text(&self, key: &str) -> &str {
        self.fields.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns a field that is a list of strings.
    pub fn list(&self, key: &str) -> Vec<String> {
        let items = self.fields.get(key).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// The variables of `Env`.
    pub fn environment(&self) -> Variables {
        let list = self.list("Env");
        let pairs = list.iter().filter_map(|entry| entry.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Resolves `path` against the image's working directory.
    pub fn absolute(&self, path: &str) -> String {
        normal(&Path::new(self.text("WorkingDir")).join(path)).to_string_lossy().into_owned()
    }

    /// The program and arguments of a RUN, CMD or ENTRYPOINT.
    pub fn command(&self, instruction: &Instruction) -> Vec<String> {
        if instruction.is_json || instruction.args.is_empty() {
            instruction.args.clone()
        } else {
            self.in_shell(instruction.script())
        }
    }

    /// The command that makes the image's shell run `script`.
    pub fn in_shell(&self, script: String) -> Vec<String> {
        let mut words = self.list("Shell");
        if words.is_empty() {
            words = vec!["/bin/sh".to_owned(), "-c".to_owned()];
        }
        words.push(script);
        words
    }

    /// Replaces a field.
    pub fn set(&mut self, key: &str, value: Value) {
        self.fields.insert(key.to_owned(), value);
    }

    /// Inserts an entry into the object in the field `key`.
    pub fn insert(&mut self, key: &str, name: &str, value: Value) {
        match self.fields.get_mut(key) {
            Some(Value::Object(object)) => drop(object.insert(name.to_owned(), value)),
            _ => self.set(key, json!({ name: value })),
        }
    }

    /// Sets an environment variable. An existing variable keeps its position in the list.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        let entry = Value::from(format!("{name}={value}"));
        let Some(Value::Array(list)) = self.fields.get_mut("Env") else {
            return self.set("Env", json!([entry]));
        };
        let is_named = |old: &&mut Value| {
            let rest = old.as_str().and_then(|old| old.strip_prefix(name));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
        };
        match list.iter_mut().find(is_named) {
            Some(old) => *old = entry,
            None => list.push(entry),
        }
    }

    fn expose(&mut self, text: &str, left: &mut usize) -> Result<()> {
        // Ignore a host port before the colon. Old Dockerfiles specify one, but it has no effect.
        let own = text.rsplit(':').next().unwrap_or(text).to_ascii_lowercase();
        let (ports, protocol) = own.split_once('/').unwrap_or((&own, ""));
        let protocol = if protocol.is_empty() { "tcp" } else { protocol };
        let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
        match (first.parse::<u16>(), last.parse::<u16>(), protocol) {
            (Ok(first), Ok(last), "tcp" | "udp" | "sctp") if first <= last => {
                let Some(rest) = left.checked_sub((first..=last).len()) else {
                    return refuse(format!("more than {PORTS_MAX} ports are exposed"));
                };
                *left = rest;
                (first..=last).for_each(|port| {
                    self.insert("ExposedPorts", &format!("{port}/{protocol}"), json!({}))
                });
                Ok(())
            }
            _ => refuse(format!("invalid containerPort: {text}; expected PORT[-PORT][/PROTOCOL]")),
        }
    }
}

fn healthcheck(instruction: &Instruction) -> Result<Value> {
    let mut test = instruction.args.clone();
    let Some((kind, command)) = test.split_first_mut() else {
        return refuse("HEALTHCHECK requires an argument");
    };
    *kind = match (kind.to_ascii_uppercase().as_str(), command.is_empty()) {
        ("NONE", true) => "NONE",
        ("NONE", false) => return refuse("HEALTHCHECK NONE takes no arguments"),
        ("CMD", true) => return refuse("missing command after HEALTHCHECK CMD"),
        ("CMD", false) if instruction.is_json => "CMD",
        ("CMD", false) => "CMD-SHELL",
        _ => return refuse(format!("unknown type \"{kind}\" in HEALTHCHECK (try CMD)")),
    }
    .to_owned();
    let mut check = json!({ "Test": test });
    for (flag, field) in [
        ("interval", "Interval"),
        ("timeout", "Timeout"),
        ("start-period", "StartPeriod"),
        ("start-interval", "StartInterval"),
    ] {
        let Some(text) = instruction.flag(flag) else { continue };
        match parse_go_duration(text).and_then(|time| i64::try_from(time.as_nanos()).ok()) {
            Some(0) => {}
            Some(nanos @ 1_000_000..) => check[field] = nanos.into(),
            _ => {
                return refuse(format!(
                    "--{flag}={text} must be a duration, and cannot be less than 1ms"
                ));
            }
        }
    }
    if let Some(text) = instruction.flag("retries") {
        check["Retries"] = text
            .parse::<u32>()
            .or_else(|_| refuse(format!("--retries={text} must be a count")))?
            .into();
    }
    Ok(check)
}
