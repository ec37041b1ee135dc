//! Text from a node that users will see.

/// `text` on one line, cut to `bytes_max`, without anything that a terminal would take for a command.
pub fn printable(text: &str, bytes_max: usize) -> String {
    let mut line = String::new();
    for character in text.chars() {
        let character = match character {
            '\n' | '\r' | '\t' => ' ',
            _ if is_command(character) => char::REPLACEMENT_CHARACTER,
            _ => character,
        };
        if line.len() + character.len_utf8() > bytes_max {
            break;
        }
        line.push(character);
    }
    line
}

/// Whether [`printable`] leaves `text` as it is.
pub(super) fn is_printable(text: &str, bytes_max: usize) -> bool {
    text.len() <= bytes_max && !text.contains(is_command)
}

/// Control characters, and the Unicode characters that break a line or change its direction.
fn is_command(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
