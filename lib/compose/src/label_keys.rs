//! The keys that mean the same as a label: `x-readiness` is `shoal.readiness`, and the `interval`
//! in it is `shoal.readiness.interval`.

use crate::error::Result;
use crate::fields::{Fields, each};
use crate::keys::{Key, Shape};
use crate::node::Node;
use crate::read;
use shoal_wire::docker::labels::HasSettings;
use shoal_wire::docker::value::Labels;

/// Adds a label for each of `keys` that is present in `fields`. `spec_with` builds a spec with only
/// the given labels, so that an invalid value is reported at its own line.
pub(crate) fn add<T: HasSettings>(
    labels: &mut Labels,
    fields: &mut Fields<'_>,
    keys: &[Key],
    spec_with: impl Fn(Labels) -> T,
) {
    for key in keys {
        for (label, node) in fields.read(key.name, |node| labels_of(key, node)) {
            each([node], |node| {
                let text = match key.shape {
                    Shape::Flag => read::flag(node)?.to_string(),
                    _ => read::text(node)?,
                };
                let mut alone = spec_with(Labels::from([(label.clone(), text.clone())]));
                alone.labels_to_settings().map_err(|err| node.error(err.reason))?;
                if labels.insert(label.clone(), text.clone()).is_some_and(|other| other != text) {
                    return Err(node
                        .error(format!("it contradicts the label `{label}`: remove that label")));
                }
                Ok(())
            });
        }
    }
}

/// The names of the labels that a key stands for, each with its value.
fn labels_of<'a>(key: &Key, node: &'a Node) -> Result<Vec<(String, &'a Node)>> {
    let label = key.name.replacen("x-", "shoal.", 1);
    let (Shape::Settings(main, _), None) = (key.shape, node.as_text()) else {
        return Ok(vec![(label, node)]);
    };
    let mut all = vec![(label.clone(), Fields::of(node)?.required(main, node)?)];
    for (name, value) in node.entries()?.into_iter().filter(|(name, _)| *name != main) {
        all.push((format!("{label}.{}", name.replace('_', "-")), value));
    }
    Ok(all)
}
