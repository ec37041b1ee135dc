//! Sets and removes stored variables. It changes no service and no secret.

use super::authors::Setter;
use super::record;
use crate::{Failure, IdSource};
use shoal_model::cluster::Redacted;
use shoal_model::rpc::ErrorCode;
use shoal_model::secret::VARIABLE_BYTES_MAX;
use shoal_model::stack::variables::{StackVariables, VariableEdit, VariableKey};
use shoal_model::store::command::StoreAction;
use shoal_store::State;
use std::collections::BTreeSet;

const NAMES_PER_EDIT_MAX: usize = 500;
/// The shortest old value whose copy in another variable is reported. A shorter value may be part
/// of another one by chance.
const COPIED_BYTES_MIN: usize = 8;

/// Returns the write for an edit, and notes for the user.
pub fn decide(
    state: &State,
    edit: &VariableEdit,
    setter: Setter,
    repeated: bool,
    ids: &dyn IdSource,
) -> Result<(Vec<StoreAction>, Vec<String>), Failure> {
    let stack = &edit.stack;
    if edit.values.len() > NAMES_PER_EDIT_MAX {
        let text = format!("change at most {NAMES_PER_EDIT_MAX} variables at once");
        return Err(Failure::invalid(text));
    }
    let fillings = record::current_fillings(state, stack).unwrap_or_default();
    let in_services = fillings.iter().flat_map(|it| it.variables()).map(|(key, _)| key).collect();
    let draft = record::draft(state, stack, ids);
    let mut editor = Editor { draft, setter, in_services, notes: Vec::new(), written_bytes: 0 };
    editor.apply(edit, repeated)?;
    if state.stack_by_name(stack).is_none() {
        editor.notes = vec![format!("stack `{stack}` has not been deployed yet")];
    }
    Ok((Vec::from_iter(record::write(state, editor.draft, setter)?), editor.notes))
}

struct Editor<'a> {
    draft: StackVariables,
    setter: Setter,
    /// The variables that the current version has interpolated outside its secrets.
    in_services: BTreeSet<&'a VariableKey>,
    notes: Vec<String>,
    /// The bytes that the edit has written so far. They are checked against the size limit, because
    /// one value may go to many places.
    written_bytes: usize,
}

impl Editor<'_> {
    fn apply(&mut self, edit: &VariableEdit, repeated: bool) -> Result<(), Failure> {
        for (name, value) in &edit.values {
            let keys = self.places(name, edit.file.as_deref())?;
            let Some(value) = value else {
                let removed = keys.iter().filter(|key| self.remove(key)).count();
                if removed == 0 && !repeated {
                    let (stack, name) = (&edit.stack, name.escape_debug());
                    let text =
                        format!("stack `{stack}` has no variable `{name}`: see `shoal env ls`");
                    return Err(Failure::new(ErrorCode::NotFound, text));
                }
                continue;
            };
            check(name, &value.0)?;
            let old = keys.first().and_then(|key| self.draft.values.get(key)).cloned().flatten();
            self.note_use(name, &keys);
            keys.into_iter().try_for_each(|key| self.set(key, value))?;
            if let Some(old) = old.filter(|old| old != value) {
                self.note_copy(name, &old.0, edit);
            }
        }
        Ok(())
    }

    /// Returns the variables that a name refers to. There can be several: `.env` may also be an
    /// `env_file`, and users see it as one file.
    fn places(&self, name: &str, file: Option<&str>) -> Result<Vec<VariableKey>, Failure> {
        let StackVariables { stack, values, files, .. } = &self.draft;
        let key = |file: &str| VariableKey { file: file.to_owned(), name: name.to_owned() };
        let mut usual = vec![key("")];
        usual.extend(files.contains(".env").then(|| key(".env")));
        let mut known: Vec<_> = values.keys().filter(|key| key.name == name).cloned().collect();
        match file.map(|file| file.trim_start_matches("./")) {
            Some("" | ".env") => Ok(usual),
            Some(file) if files.contains(file) || known.contains(&key(file)) => Ok(vec![key(file)]),
            Some(file) => Err(Failure::invalid(format!(
                "stack `{stack}` has no stored env file `{}`: see `shoal env ls`",
                file.escape_debug()
            ))),
            None if known.iter().all(|key| usual.contains(key)) => Ok(usual),
            None => {
                let distinct = known.iter().filter_map(|key| Some(&values.get(key)?.as_ref()?.0));
                if distinct.collect::<BTreeSet<_>>().len() > 1 {
                    return Err(Failure::invalid(format!(
                        "{} has different values in several files: choose one with `--file`",
                        key("")
                    )));
                }
                let is_filled_in = self.in_services.contains(&key("")) && !known.contains(&key(""));
                known.extend(is_filled_in.then(|| key("")));
                Ok(known)
            }
        }
    }

    fn set(&mut self, key: VariableKey, value: &Redacted<String>) -> Result<(), Failure> {
        let is_new = self.draft.values.get(&key).and_then(Option::as_ref) != Some(value);
        if is_new || self.setter == Setter::Admin {
            self.setter.sign(&mut self.draft, &key);
        }
        let StackVariables { stack, values, secrets, due_secrets, .. } = &mut self.draft;
        let mut copy = || {
            self.written_bytes += value.0.len();
            record::check_size(stack, self.written_bytes).map(|()| value.clone())
        };
        let mut is_in_secret = false;
        let mut is_shared = self.in_services.contains(&key);
        for (name, pieces) in secrets {
            if value.0.is_empty() && pieces.iter().all(|it| it.variable.as_ref() == Some(&key)) {
                let text = format!("{key} is the data of secret `{name}`, which can't be empty");
                return Err(Failure::invalid(text));
            }
            let mut replaced = 0;
            for piece in pieces {
                if replaced > 0 {
                    (piece.text.0, piece.variable) = (String::new(), None);
                    replaced -= 1;
                } else if piece.variable.as_ref() == Some(&key) {
                    piece.text = copy()?;
                    replaced = if value.0.is_empty() { 0 } else { piece.default_pieces };
                    // Mark the secret as pending even if the value is unchanged, so that the
                    // response can't confirm a guessed value.
                    due_secrets.insert(name.clone());
                    is_in_secret = true;
                    is_shared |= piece.is_shared;
                }
            }
        }
        let is_hidden = is_in_secret && !is_shared && !value.0.is_empty();
        values.insert(key, if is_hidden { None } else { Some(copy()?) });
        Ok(())
    }

    /// Removes a variable, and returns whether it existed.
    fn remove(&mut self, key: &VariableKey) -> bool {
        if self.draft.values.remove(key).is_none() {
            // An admin confirms a deployer's removal by repeating it.
            return self.setter == Setter::Admin && self.draft.displaced.remove(key).is_some();
        }
        for name in self.secrets_with(key) {
            self.draft.secrets.remove(&name);
            self.draft.due_secrets.remove(&name);
            self.notes.push(format!("secret `{name}` keeps its data"));
        }
        if key.file.is_empty() && self.in_services.contains(key) {
            self.notes.push(format!(
                "the stack uses {key}, so its next deployment needs a value or a default for it"
            ));
        }
        true
    }

    fn secrets_with(&self, key: &VariableKey) -> Vec<String> {
        let all = self.draft.secrets.iter();
        let own = all.filter(|(_, all)| all.iter().any(|it| it.variable.as_ref() == Some(key)));
        own.map(|(name, _)| name.clone()).collect()
    }

    fn note_use(&mut self, name: &str, keys: &[VariableKey]) {
        let is_used = |key: &VariableKey| {
            !key.file.is_empty()
                || self.in_services.contains(key)
                || !self.secrets_with(key).is_empty()
        };
        if !keys.iter().any(is_used) {
            let file = self.draft.files.first().map(|it| format!(", or if you add `--file {it}`"));
            self.notes.push(format!(
                "no service uses the stored variable `{name}` yet: a service receives it if the \
                 Compose file contains `${{{name}}}`{}",
                file.unwrap_or_default()
            ));
        }
    }

    /// Tells the user if another variable still contains the old value of `name`. A line of an env
    /// file that uses a variable is stored with that variable's value.
    fn note_copy(&mut self, name: &str, old: &str, edit: &VariableEdit) {
        let mut others =
            self.draft.values.iter().filter(|it| !edit.values.contains_key(&it.0.name));
        let copy = others.find(|(_, value)| value.as_ref().is_some_and(|it| it.0.contains(old)));
        if let Some((key, _)) = copy.filter(|_| old.len() >= COPIED_BYTES_MIN) {
            self.notes.push(format!("{key} still contains the old value of `{name}`"));
        }
    }
}

/// Checks a variable's name and value. No message quotes an invalid name, because it may be a value
/// that was passed in the wrong position.
fn check(name: &str, value: &str) -> Result<(), Failure> {
    let fits = |letter: char| letter.is_ascii_alphanumeric() || "_.-".contains(letter);
    if name.is_empty() || !name.chars().all(fits) {
        return Err(Failure::invalid(
            "a variable name may contain only letters, digits, `_`, `.` and `-`",
        ));
    }
    if value.len() > VARIABLE_BYTES_MAX || value.contains('\0') {
        return Err(Failure::invalid(format!(
            "the value of `{name}` has a NUL byte, or more than {VARIABLE_BYTES_MAX} bytes: use a secret"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::stack::variables::{SecretPiece, joined};

    #[test]
    fn a_value_that_only_a_secret_uses_goes_only_into_that_secret() {
        let mut draft = record::empty("shop", 1);
        let unset = SecretPiece { default_pieces: 1, ..piece("", Some(key(""))) };
        let pieces = vec![piece("key=", None), unset, piece("none", None), piece(";", None)];
        draft.secrets.insert("s".into(), pieces);
        let draft = set(draft, None, "new").unwrap();
        assert_eq!(draft.values, [(key(""), None)].into());
        assert_eq!(joined(&draft.secrets["s"]), "key=new;");
        assert!(draft.due_secrets.contains("s"));
    }

    #[test]
    fn a_name_with_different_values_needs_its_file() {
        let mut draft = record::empty("shop", 1);
        draft.values = ["a.env", "b.env"].map(|it| (key(it), Some(Redacted(it.to_owned())))).into();
        assert!(set(draft.clone(), None, "new").is_err());
        let draft = set(draft, Some("./b.env"), "new").unwrap();
        let values = draft.values.into_values().flatten().map(|value| value.0);
        assert_eq!(Vec::from_iter(values), ["a.env", "new"]);
    }

    #[test]
    fn a_value_is_not_copied_without_a_bound() {
        let mut draft = record::empty("shop", 1);
        draft.secrets.insert("s".into(), vec![piece("", Some(key(""))); 100]);
        assert!(set(draft, None, &"x".repeat(VARIABLE_BYTES_MAX)).is_err());
    }

    fn set(draft: StackVariables, file: Option<&str>, to: &str) -> Result<StackVariables, Failure> {
        let (in_services, notes, written_bytes) = Default::default();
        let mut editor = Editor { draft, setter: Setter::Admin, in_services, notes, written_bytes };
        let values = [("A".to_owned(), Some(Redacted(to.to_owned())))].into();
        let edit = VariableEdit { stack: "shop".into(), file: file.map(str::to_owned), values };
        editor.apply(&edit, false)?;
        Ok(editor.draft)
    }

    fn key(file: &str) -> VariableKey {
        VariableKey { file: file.into(), name: "A".into() }
    }

    fn piece(text: &str, variable: Option<VariableKey>) -> SecretPiece {
        let text = Redacted(text.to_owned());
        SecretPiece { text, variable, default_pieces: 0, is_shared: false }
    }
}
