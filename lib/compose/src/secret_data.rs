//! Recognises the data of a project's secrets in other texts, such as comments.

use crate::filled::Origin;
use crate::node::{Files, Node};

/// How many lines of each secret are looked for.
const LINES_MAX: usize = 4;
/// Searching for more lines than this would take too long. Above this limit, every text is treated
/// as secret.
const ALL_LINES_MAX: usize = 256;
/// A shorter line would occur in almost any text, so it matches only a text that equals it.
const PART_BYTES_MIN: usize = 4;

/// The longest lines of each secret.
pub(crate) struct SecretData(Vec<String>);

impl SecretData {
    /// Collects the data of all secrets that can be read. Missing data is skipped here, because the
    /// conversion reports it.
    pub(crate) fn of(root: &Node, files: &Files<'_>) -> Self {
        let mut all = Vec::new();
        for secret in root.get("secrets").map(Node::children).unwrap_or_default() {
            let content = secret.text_at("content").map(str::to_owned);
            let variable = || secret.secret_text().map(|filled| filled.text.clone());
            let file = || files.text(&secret.get("file")?.path().ok()?).ok();
            let data = content.or_else(variable).or_else(file).unwrap_or_default();
            let mut lines: Vec<_> = data.lines().map(str::trim).collect();
            lines.retain(|line| !line.is_empty());
            lines.sort_by_key(|line| std::cmp::Reverse(line.len()));
            all.extend(lines.into_iter().take(LINES_MAX).map(str::to_owned));
        }
        Self(all)
    }

    pub(crate) fn is_in(&self, text: &str) -> bool {
        let matches = |line: &String| {
            text.trim() == line.as_str()
                || (line.len() >= PART_BYTES_MIN && text.contains(line.as_str()))
        };
        self.0.len() > ALL_LINES_MAX || self.0.iter().any(matches)
    }

    /// Whether any value in or below `node` contains the data of a secret.
    pub(crate) fn is_below(&self, node: &Node) -> bool {
        node.as_text().is_some_and(|text| self.is_in(text))
            || node.filled.as_ref().is_some_and(|filled| filled.has(Origin::Hidden))
            || node.children().into_iter().any(|child| self.is_below(child))
    }
}
