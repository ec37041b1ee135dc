//! Masks the values of a stack's variables in a command's output, which often ends up in the log of
//! a CI job. Each value is replaced with `${NAME}`.
//!
//! This protects against accidents, not against the user, who can request the values. A task's log,
//! a build or an error may contain a value, so the mask applies to all output of the process.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine as _};
use parking_lot::Mutex;
use serde_json::Value;
use shoal_wire::v1::plan::Change;
use shoal_wire::v1::variables::{Filling, StackVariables, TextPiece};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// A value of this length is hidden in any text. A shorter one may be an ordinary word or number.
const DISTINCT_BYTES_MIN: usize = 8;
/// From this length on, a value that mixes letters with other characters is hidden in any text.
const MIXED_BYTES_MIN: usize = 5;
/// The minimum length at which a value is masked as a whole word in a task's log. Masking a shorter
/// value would only reveal what it is.
const WORD_BYTES_MIN: usize = 3;
/// Maximum length of a word in Shoal's own messages. A longer value can't be such a word.
const PROSE_BYTES_MAX: usize = 15;
/// A longer value is assumed not to be a password, so its encoded forms are not masked.
const ENCODED_BYTES_MAX: usize = 1_024;
/// The punctuation that common libraries leave as it is in a URL, beside `-`, `.` and `_`.
const KEPT_IN_URLS: [&str; 7] = ["", "~", "*", "~/", "~!*'()", "~$&+,;=", "~!*'()$&+,"];
const SEPARATORS: [char; 8] = [' ', '\t', '"', '\'', '\\', ',', ':', '='];
/// The placeholder for a value that came from variables, if it is unknown which parts came from
/// which.
pub(crate) const HIDDEN: &str = "(hidden)";

static INSTALLED: Mutex<Option<Mask>> = Mutex::new(None);

/// Maps each value to the name of its variable, ordered with the longest value first.
type Names = BTreeMap<(Reverse<usize>, String), String>;

/// The values of one stack's variables, and where they were interpolated.
#[derive(Debug, Clone, Default)]
pub(crate) struct Mask {
    stack: String,
    values: Names,
    /// The values that were filled into settings other than a service's environment.
    in_settings: Names,
    /// The masked form of each text, keyed by its key in the file and then by the text.
    templates: BTreeMap<String, BTreeMap<String, String>>,
    /// The masked form of each item such as `- ${V}`, keyed by the name that the variable expanded
    /// to.
    items: BTreeMap<String, String>,
    /// Whether it is known which texts of the current version came from variables.
    is_recorded: bool,
}

/// Sets the mask for all further output.
pub(crate) fn install(mask: Option<Mask>) {
    *INSTALLED.lock() = mask;
}

/// Prints without the mask. Deployers choose the values, and must not be able to hide words in a
/// text that an admin reviews.
pub(crate) fn lifted<T>(print: impl FnOnce() -> T) -> T {
    let mask = INSTALLED.lock().take();
    let outcome = print();
    install(mask);
    outcome
}

/// Applies the installed mask to a text.
pub(crate) fn text(text: &str) -> String {
    INSTALLED.lock().as_ref().map_or_else(|| text.to_owned(), |mask| mask.text(text))
}

/// Masks another program's output. Only values that can be told from ordinary words are masked:
/// distinctive values, and values in backticks.
pub(crate) fn foreign(text: &str) -> String {
    INSTALLED.lock().as_ref().map_or_else(|| text.to_owned(), |mask| mask.foreign(text))
}

/// Applies the installed mask to a task's log.
pub(crate) fn log(text: &str) -> String {
    INSTALLED.lock().as_ref().map_or_else(|| text.to_owned(), |mask| mask.log(text))
}

/// Applies the installed mask to a change.
pub(crate) fn change(change: &Change) -> Change {
    INSTALLED.lock().as_ref().map_or_else(|| change.clone(), |mask| mask.change(change))
}

impl Mask {
    /// Creates the mask for a stack's `stored` variables. `new` lists the interpolations of a
    /// version that the cluster does not have yet.
    pub(crate) fn new(stack: &str, stored: &StackVariables, new: &[Filling]) -> Self {
        let is_recorded = stored.current.is_some();
        let mut mask = Self { stack: stack.to_owned(), is_recorded, ..Self::default() };
        let all = stored.earlier.iter().chain(stored.current.iter().flatten()).chain(new);
        // Image names are not masked, because every viewer sees them, and a plan has to say which
        // image it deploys.
        let (images, others): (Vec<_>, Vec<_>) = all.partition(|filling| filling.path == ["image"]);
        others.iter().for_each(|filling| mask.add(filling));
        images.into_iter().for_each(|filling| mask.spare(&filling.text()));
        // Don't mask a route's host, which is also public. The route's options stay masked, because
        // they may contain a token.
        for route in
            others.iter().filter(|it| it.path == ["x-routes"] || it.path == ["x-routes", "host"])
        {
            mask.spare(route.text().split([':', ',', '/']).next().unwrap_or_default());
        }
        mask
    }

    /// Hides one more value in free texts.
    pub(crate) fn hide(&mut self, name: &str, value: &str) {
        add_value(&mut self.values, value, name);
    }

    /// Stops masking the values that occur in the public `name`. Masking them in free text would
    /// reveal what they are.
    pub(crate) fn spare(&mut self, name: &str) {
        self.values.retain(|(_, value), _| !name.contains(value.as_str()));
    }

    fn add(&mut self, filling: &Filling) {
        let shown = |piece: &TextPiece| match &piece.variable {
            Some(key) => format!("${{{}}}", key.name),
            None => piece.text.clone(),
        };
        let key = filling.path.last().cloned().unwrap_or_default();
        let template = filling.pieces.iter().map(shown).collect();
        let text = filling.text();
        let known = self.templates.entry(key.clone()).or_default();
        // A variable may have expanded to a whole `NAME=VALUE` item. Mask its value part too.
        if let Some(value) = text.strip_prefix(&format!("{key}=")) {
            known.insert(value.to_owned(), HIDDEN.to_owned());
            self.items.insert(key.clone(), format!("{key}: {HIDDEN}"));
            for (variable, piece) in filling.variables() {
                let (_, value) = piece.text.split_once('=').unwrap_or_default();
                add_value(&mut self.values, value, &variable.name);
            }
        } else if text == key {
            let pieces = filling.pieces.iter().filter(|piece| !piece.text.is_empty());
            self.items.insert(key, pieces.map(shown).collect());
        }
        known.insert(text, template);
        for (key, piece) in filling.variables() {
            add_value(&mut self.values, &piece.text, &key.name);
            if filling.path.first().is_some_and(|section| section != "environment") {
                add_value(&mut self.in_settings, &piece.text, &key.name);
                // Mask each part of the value too, because command lines and Compose's short syntax
                // are split, and their parts are shown separately.
                for part in piece.text.split(SEPARATORS) {
                    add_value(&mut self.in_settings, part, &key.name);
                    add_value(&mut self.values, part, &key.name);
                }
            }
        }
    }

    /// Hides the values in one of Shoal's own sentences. A value that is an ordinary word, such as
    /// `production`, is hidden only where it is quoted or assigned. Elsewhere the word is Shoal's,
    /// and hiding it would garble the sentence and reveal the value.
    pub(crate) fn text(&self, text: &str) -> String {
        self.replace(text, &self.values, |before, value, after| {
            let is_data = before.ends_with(['"', '\'', '=', ':', '/']) || after.starts_with('@');
            (is_distinct(value) && (is_data || !is_prose(value)))
                || (before.ends_with('`') && after.starts_with('`'))
        })
    }

    /// Masks only the values that are distinctive enough not to be ordinary words.
    pub(crate) fn foreign(&self, text: &str) -> String {
        self.replace(text, &self.values, |before, value, after| {
            is_distinct(value) || (before.ends_with('`') && after.starts_with('`'))
        })
    }

    /// Masks a task's log. A program may print any value that it was given, so short values are
    /// masked too.
    fn log(&self, text: &str) -> String {
        self.replace(text, &self.values, |before, value, after| {
            is_distinct(value) || (value.len() >= WORD_BYTES_MIN && is_word(before, value, after))
        })
    }

    /// Masks a resolved file for which no template is stored. It hides the value of every key that
    /// uses variables in other versions.
    pub(crate) fn file(&self, text: &str) -> String {
        let line = |line: &str| match line.split_once([':', '=']) {
            Some((key, value))
                if !value.is_empty()
                    && self.templates.contains_key(key.trim_matches([' ', '-', '"', '\''])) =>
            {
                format!("{key}: {HIDDEN}\n")
            }
            _ => format!("{line}\n"),
        };
        text.lines().map(line).collect()
    }

    /// Hides the items whose names came from variables. A template has no placeholders for those.
    pub(crate) fn template(&self, text: &str) -> String {
        let line = |line: &str| {
            let item = line.trim_start_matches([' ', '-']);
            let name = item.split([':', '=']).next().unwrap_or_default().trim_matches(['"', '\'']);
            let shown = self.items.get(name).map_or(item, String::as_str);
            format!("{}{shown}\n", &line[..line.len() - item.len()])
        };
        text.lines().map(line).collect()
    }

    pub(crate) fn change(&self, change: &Change) -> Change {
        let Change { field, old, new } = change;
        if field.ends_with(".Image") || field.ends_with(".stack.image") {
            return change.clone();
        }
        let variable = field.split_once(".Env.").map(|(_, name)| name);
        let templates = variable.and_then(|name| self.templates.get(name));
        let [mut shown_old, shown_new] = [old, new].map(|value| match (variable, value.as_str()) {
            (Some(_), Some(text)) => {
                let template = templates.and_then(|all| all.get(text)).cloned();
                Value::from(template.unwrap_or_else(|| self.foreign(text)))
            }
            _ => self.setting(value),
        });
        // Decide whether the old value may have come from a variable. It may predate the recording
        // of interpolations, or may have been set by `svc update`.
        let may_be_filled =
            shown_new != *new || templates.is_some() || (variable.is_some() && !self.is_recorded);
        if may_be_filled && !old.is_null() && (shown_old == *old || !self.is_recorded) {
            shown_old = HIDDEN.into();
        }
        let has_users_key = variable.is_some() || field.contains("Labels.");
        let field = match variable {
            Some(name) if self.items.contains_key(name) => {
                self.replace(field, &self.values, is_word)
            }
            _ if has_users_key => self.foreign(field),
            _ => field.clone(),
        };
        Change { field, old: shown_old, new: shown_new }
    }

    /// Masks the value of a setting. Short variable values are masked too, where they appear as
    /// whole words.
    fn setting(&self, value: &Value) -> Value {
        match value {
            Value::String(text) => {
                self.replace(&self.foreign(text), &self.in_settings, is_word).into()
            }
            Value::Array(items) => Value::Array(items.iter().map(|it| self.setting(it)).collect()),
            Value::Object(fields) => Value::Object(
                fields.iter().map(|(key, it)| (key.clone(), self.setting(it))).collect(),
            ),
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
        }
    }

    /// Replaces the values in `names` with their placeholders, wherever `hides` returns true.
    /// `hides` is called with the text before a value, the value, and the text after it.
    fn replace(&self, text: &str, names: &Names, hides: fn(&str, &str, &str) -> bool) -> String {
        let found: Vec<_> =
            names.iter().filter(|((_, it), _)| text.contains(it.as_str())).collect();
        let own = format!("{}_", self.stack);
        let mut out = String::new();
        let mut rest = text;
        while let Some(letter) = rest.chars().next() {
            // The names of the stack and its objects stay, because users copy them into commands.
            let is_name = out.ends_with(&own) || out.ends_with("${");
            let hit = found.iter().filter(|_| !is_name).find_map(|((_, value), name)| {
                let after = rest.strip_prefix(value.as_str())?;
                (!own.contains(value.as_str()) && hides(&out, value, after))
                    .then_some((name, after))
            });
            if let Some((name, after)) = hit {
                out.extend(["${", name.as_str(), "}"]);
                rest = after;
            } else {
                out.push(letter);
                rest = &rest[letter.len_utf8()..];
            }
        }
        out
    }
}

/// Adds the forms in which a message may have the value: whole, escaped, encoded, or line by line.
fn add_value(names: &mut Names, value: &str, name: &str) {
    let mut forms = BTreeSet::from([value.to_owned(), value.escape_debug().to_string()]);
    forms.extend(value.lines().map(str::trim).filter(|it| is_distinct(it)).map(str::to_owned));
    if (MIXED_BYTES_MIN..=ENCODED_BYTES_MAX).contains(&value.len()) {
        forms.extend(encodings(value));
    }
    for form in forms.into_iter().filter(|form| !form.trim().is_empty()) {
        names.entry((Reverse(form.len()), form)).or_insert_with(|| name.to_owned());
    }
}

/// The value as programs write it in JSON, in a URL, in hexadecimal digits and in Base64.
fn encodings(value: &str) -> Vec<String> {
    let quoted = Value::from(value).to_string();
    let json = &quoted[1..quoted.len() - 1];
    // PHP also escapes slashes, Python escapes all non-ASCII characters, and Go escapes HTML's
    // special characters.
    let mut forms = vec![json.to_owned(), json.replace('/', "\\/")];
    for escaped in ["", "<>&"] {
        let units = json.encode_utf16().map(|unit| match u8::try_from(unit).map(char::from) {
            Ok(letter) if letter.is_ascii() && !escaped.contains(letter) => letter.to_string(),
            _ => format!("\\u{unit:04x}"),
        });
        forms.push(units.collect());
    }
    for kept in KEPT_IN_URLS {
        let stays =
            |it: char| it.is_ascii_alphanumeric() || "-._".contains(it) || kept.contains(it);
        let bytes = value.bytes().map(|byte| match char::from(byte) {
            letter if stays(letter) => letter.to_string(),
            _ => format!("%{byte:02X}"),
        });
        let form: String = bytes.collect();
        forms.extend([form.replace("%20", "+"), form]);
    }
    forms.extend([hex::encode(value), hex::encode_upper(value)]);
    // Base64 encodes groups of three bytes. Inside a longer text, such as `user:password`, the
    // value can start at any offset in a group, and the first and last characters of its encoding
    // also contain bits of the neighbouring bytes.
    for before in 0..3_usize {
        let text = " ".repeat(before) + value;
        let (start, end) = ((before * 8).div_ceil(6), text.len() * 8 / 6);
        for whole in [BASE64_STANDARD.encode(&text), BASE64_URL_SAFE.encode(&text)] {
            forms.extend([whole[start..].to_owned(), whole[start..end].to_owned()]);
        }
    }
    forms
}

fn is_word(before: &str, _value: &str, after: &str) -> bool {
    !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
}

/// Whether the value could be a word in a sentence.
fn is_prose(value: &str) -> bool {
    let rest = value.strip_prefix(|first: char| first.is_ascii_alphabetic());
    value.len() <= PROSE_BYTES_MAX
        && rest.is_some_and(|rest| rest.chars().all(|it| it.is_ascii_lowercase() || it == '-'))
}

fn is_distinct(value: &str) -> bool {
    let is_mixed = value.contains(char::is_alphabetic) && !value.chars().all(char::is_alphabetic);
    value.len() >= if is_mixed { MIXED_BYTES_MIN } else { DISTINCT_BYTES_MIN }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use shoal_wire::v1::variables::VariableKey;

    #[test]
    fn a_log_loses_a_short_value_where_that_is_a_word() {
        for (value, text, expected) in [
            ("4711", "pin=4711, pid 14711", "pin=${A}, pid 14711"),
            ("secret", "pg://u:secret@db has no secrets", "pg://u:${A}@db has no secrets"),
            ("1", "exit 1", "exit 1"),
        ] {
            assert_eq!(mask("environment.X", value).log(text), expected);
        }
    }

    #[test]
    fn a_log_loses_a_value_that_the_program_has_encoded() {
        for (value, text, expected) in [
            ("p@ss w/rd!", "pg://u:p%40ss%20w%2Frd!@db", "pg://u:${A}@db"),
            ("p@ss w/rd!", "pw=p%40ss+w%2Frd%21", "pw=${A}"),
            ("it's a&b", r"it's a\u0026b", "${A}"),
            ("hunter2", "0x68756e74657232", "0x${A}"),
            ("hunter2", "aHVudGVyMg==", "${A}"),
            ("hunter2", "Basic dTpodW50ZXIy", "Basic dTp${A}"),
            ("hunter2", "YW5uOmh1bnRlcjI7", "YW5uOm${A}I7"),
            ("80", "pid 3830", "pid 3830"),
        ] {
            assert_eq!(mask("environment.X", value).log(text), expected);
        }
    }

    #[test]
    fn a_text_loses_its_values_and_keeps_its_names_and_numbers() {
        for (value, text, expected) in [
            ("hunter2", "login with xhunter2 failed", "login with x${A} failed"),
            ("1", "`1`: 1 of 1 tasks", "`${A}`: 1 of 1 tasks"),
            ("postgres", "shoal logs shop_postgres", "shoal logs shop_postgres"),
            ("production", "target production, from a file", "target production, from a file"),
            ("password", "its password, in pg://u:password@db", "its password, in pg://u:${A}@db"),
            ("first line\nsecond line", "| second line", "| ${A}"),
        ] {
            assert_eq!(mask("environment.X", value).text(text), expected);
        }
    }

    #[test]
    fn a_change_shows_neither_a_short_value_nor_an_unknown_old_one() {
        for (path, field, old, new, expected) in [
            ("environment.X", "C.Env.X", json!("live"), json!("pw"), json!("${A}")),
            ("environment.X", "C.Env.Y", json!("live"), json!(""), json!("")),
            ("command", "C.Args", json!(["p=live"]), json!(["p=pw"]), json!(["p=${A}"])),
        ] {
            let shown = mask(path, "pw").change(&Change { field: field.into(), old, new });
            assert_eq!((shown.old, shown.new), (json!(HIDDEN), expected));
        }
    }

    #[test]
    fn a_value_that_was_split_is_hidden_in_its_parts() {
        let change =
            Change { field: "C.Args".into(), old: Value::Null, new: json!(["my", "horse"]) };
        assert_eq!(mask("command", "my 'horse'").change(&change).new, json!(["${A}", "${A}"]));
    }

    #[test]
    fn an_item_that_is_all_one_variable_shows_no_value() {
        let pair = mask("environment.PIN", "PIN=4711");
        assert_eq!(pair.log("wrong pin 4711"), "wrong pin ${A}");
        assert_eq!(pair.template("  PIN: \"4711\"\n  B: 1\n"), "  PIN: (hidden)\n  B: 1\n");
        let bare = mask("environment.horse", "horse");
        assert_eq!(bare.template("  - horse\n"), "  - ${A}\n");
        let change = Change { field: "C.Env.horse".into(), old: Value::Null, new: json!("") };
        assert_eq!(bare.change(&change).field, "C.Env.${A}");
    }

    fn mask(path: &str, value: &str) -> Mask {
        let variable = Some(VariableKey { file: String::new(), name: "A".into() });
        let pieces = vec![TextPiece { text: value.into(), variable, ..TextPiece::default() }];
        let path = path.split('.').map(str::to_owned).collect();
        Mask::new(
            "shop",
            &StackVariables::default(),
            &[Filling { path, pieces, ..Filling::default() }],
        )
    }
}
