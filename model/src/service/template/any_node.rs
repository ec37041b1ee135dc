//! Compares a task's container with a template without knowing the values of the task's node.

use super::{pieces, texts_mut, volume_texts_mut};
use crate::ContainerSpec;

/// Whether `actual` is `made` with some value in place of each `.Node` placeholder. `made` is the
/// result of [`remade`](super::remade) without a node.
pub fn matches_on_any_node(made: &ContainerSpec, actual: &ContainerSpec) -> bool {
    let (mut made, mut actual) = (made.clone(), actual.clone());
    copy_expansions(texts_mut(&mut made), texts_mut(&mut actual));
    copy_expansions(volume_texts_mut(&mut made, false), volume_texts_mut(&mut actual, false));
    made == actual
}

/// Replaces each template with its counterpart in `actual`, if it can expand to that text.
fn copy_expansions<'a>(
    templates: impl Iterator<Item = &'a mut String>,
    actual: impl Iterator<Item = &'a mut String>,
) {
    for (template, text) in templates.zip(actual) {
        if can_expand_to(template, text) {
            template.clone_from(text);
        }
    }
}

/// Whether `template` has placeholders, and some values for them give `text`.
fn can_expand_to(template: &str, text: &str) -> bool {
    let pieces = pieces(template).unwrap_or_default();
    let [(first, _), between @ .., (last, _)] = pieces.as_slice() else { return false };
    let Some(rest) = text.strip_prefix(*first).and_then(|rest| rest.strip_suffix(*last)) else {
        return false;
    };
    between.iter().try_fold(rest, |rest, (plain, _)| Some(rest.split_once(*plain)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_values_of_placeholders_may_differ() {
        let with =
            |env: &str| ContainerSpec { env: vec![env.to_owned()], ..ContainerSpec::default() };
        for (template, actual, expected) in [
            ("A=1", "A=1", true),
            ("A=1", "A=2", false),
            ("A=1-{{.Node.ID}}", "A=1-x", true),
            ("A=1-{{.Node.ID}}", "A=2-x", false),
            ("A={{.Node.ID}}=", "A=", false),
            ("A={{.Node.ID}}{{.Node.Hostname}}:80", "A=xy:80", true),
            ("A={{.Node.ID}}/a/{{.Node.Hostname}}", "A=x/a/y", true),
            ("A={{.Node.ID}}/a/{{.Node.Hostname}}", "A=x/b/y", false),
            ("A={{other}}", "A=x", false),
        ] {
            let found = matches_on_any_node(&with(template), &with(actual));
            assert_eq!(found, expected, "{template} and {actual}");
        }
    }
}
