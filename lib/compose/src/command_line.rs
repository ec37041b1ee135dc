//! Reads a `command` or an `entrypoint`.

use crate::error::Result;
use crate::node::Node;
use crate::read;
use shoal_model::stack::Dialect;

/// Returns the words of a command that is given as a list or as a single string.
pub(crate) fn words(node: &Node, dialect: Dialect) -> Result<Vec<String>> {
    let Some(line) = node.as_text() else { return read::texts(node) };
    let split = shoal_model::stack::command_line::split(line, dialect);
    let (words, operator) = split.ok_or_else(|| node.error("a quote is never closed"))?;
    if let Some(operator) = operator {
        node.warn(format!(
            "as in Compose, the command ends at `{operator}`: put that operator in quotes, or use \
             `sh -c '…'`"
        ));
    }
    Ok(words)
}
