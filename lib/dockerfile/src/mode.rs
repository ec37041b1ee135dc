//! The value of `--chmod`: an octal mode, or clauses such as `u=rwX,go-w`.

use super::error::{Result, refuse};

/// A valid change of a file's mode.
#[derive(Debug, Clone)]
pub struct ModeChange(String);

impl ModeChange {
    /// Reads the notation of chmod(1).
    pub fn parse(text: &str) -> Result<Self> {
        match changed(text, 0, false) {
            Some(_) => Ok(Self(text.to_owned())),
            None => refuse(format!(
                "invalid chmod parameter: '{text}'; use an octal mode up to 7777, or one like u+x"
            )),
        }
    }

    /// The new mode of a file.
    pub fn apply(&self, mode: u32, is_dir: bool) -> u32 {
        changed(&self.0, mode, is_dir).unwrap_or(mode)
    }
}

fn changed(text: &str, mut mode: u32, is_dir: bool) -> Option<u32> {
    if let Ok(octal) = u32::from_str_radix(text, 8) {
        return (octal <= 0o7777).then_some(octal);
    }
    for clause in text.split(',') {
        let (who, actions) = clause.split_at(clause.find(['+', '-', '='])?);
        let mut mask = if who.is_empty() { 0o7777 } else { 0 };
        let mut adds = true;
        let before = mode;
        for class in who.chars() {
            mask |= [0o4700, 0o2070, 0o1007, 0o7777]["ugoa".find(class)?];
        }
        for letter in actions.chars() {
            let bits = match letter {
                '+' | '-' | '=' => {
                    adds = letter != '-';
                    mode &= if letter == '=' { !mask } else { !0 };
                    0
                }
                'X' if !is_dir && before & 0o111 == 0 => 0,
                'u' | 'g' | 'o' => (before >> (3 * "ogu".find(letter)?) & 7) * 0o111,
                _ => [0o444, 0o222, 0o111, 0o111, 0o6000, 0o1000]["rwxXst".find(letter)?],
            };
            mode = if adds { mode | (bits & mask) } else { mode & !(bits & mask) };
        }
    }
    Some(mode)
}
