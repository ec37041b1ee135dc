//! The file that is kept with each version of a stack: the resolved project, which looks like the
//! user's first file and lacks the data of secrets.
//!
//! The secret data is removed from the tree. `layout` then writes that tree using the user's lines,
//! and its result is used only if it parses back to the same tree. So a bug in the layout can lose
//! comments, but never changes a value.

use crate::error::Result;
use crate::extensions::{DIALECT, PATHS, is_users_own};
use crate::load::{Project, imply_jobs};
use crate::node::{Body, Files, Node, SourceFile};
use crate::outline::is_remark;
use crate::secret_data::SecretData;
use crate::{layout, short, yaml};
use shoal_wire::v1::stack::StackBasis;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// A file larger than this is stored without its comments and layout, which bounds the work.
const LAYOUT_BYTES_MAX: usize = 256 << 10;
/// The keys of a secret that are kept.
const SECRET_KEYS: [&str; 7] =
    ["environment", "external", "file", "labels", "name", "template_driver", "x-on-change"];
/// The nested mappings that have a fixed set of keys, so that an `x-` key in them has no effect.
const FIXED_MAPPINGS: [&str; 4] = ["build", "deploy", "healthcheck", "logging"];

impl Project<'_> {
    /// Writes the project as one equivalent file, unless its files have errors. Relative binds stay
    /// relative, because with Compose's defaults an absolute source is a path on the servers.
    pub fn to_yaml(&self) -> Result<String> {
        let mut root = self.root.clone();
        if self.travels(&StackBasis::of_new_stack()) {
            self.name_paths(&mut root, |_| true);
        }
        self.report.outcome(Ok(yaml::write(&root, root.source.interpolated)))
    }

    /// One file that means the same as the project, except that it lacks the data of secrets. It
    /// has the order and the comments of the first file.
    pub fn to_yaml_without_secrets(&self) -> String {
        let (resolved, secrets) = self.resolved();
        self.written(&resolved, &secrets)
    }

    /// Returns the resolved tree for the stored file, and the secret data that the file must not
    /// contain.
    pub(crate) fn resolved(&self) -> (Node, SecretData) {
        let secrets = SecretData::of(&self.root, &self.files);
        let mut resolved = self.root.clone();
        self.name_paths(&mut resolved, |name| self.settled.contains_key(name));
        short::make_portable(&mut resolved, &self.root.source.dir);
        drop_own_keys(&mut resolved);
        drop_secrets(&mut resolved, &secrets);
        (resolved, secrets)
    }

    pub(crate) fn written(&self, resolved: &Node, secrets: &SecretData) -> String {
        let is_faithful = |text: &String| {
            read(text, &resolved.source.name).is_some_and(|mut again| {
                drop_own_keys(&mut again);
                again.has_value_of(resolved)
            })
        };
        self.laid_out(resolved, secrets)
            .filter(is_faithful)
            .or_else(|| Some(yaml::write_in_order(resolved, 0)).filter(is_faithful))
            .unwrap_or_else(|| yaml::write(resolved, true))
    }

    fn laid_out(&self, resolved: &Node, secrets: &SecretData) -> Option<String> {
        let mut text = self.files.text(&self.first_file).ok()?.replace("\r\n", "\n");
        // Give up on a lone carriage return: YAML treats it as a line break, so the parser's line
        // numbers would differ from ours.
        if text.len() > LAYOUT_BYTES_MAX || text.contains('\r') {
            return None;
        }
        if !text.ends_with('\n') {
            text.push('\n');
        }
        let text = yaml::repaired(&text);
        let written = read(&text, &resolved.source.name)?;
        let mut lines: Vec<_> = text.split_inclusive('\n').collect();
        let opening = lines.iter_mut().find(|line| !is_remark(line))?;
        if opening.trim_end() == "---" {
            *opening = "";
        }
        layout::write(&lines, &written, resolved, secrets)
    }
}

/// Parses a single-document text on its own. Variables are not interpolated, and a relative path is
/// replaced by its portable name.
fn read(text: &str, name: &str) -> Option<Node> {
    let source = SourceFile {
        name: name.to_owned(),
        dir: PathBuf::new(),
        variables: Rc::default(),
        interpolated: true,
        report: Rc::default(),
    };
    let no_files = |_: &Path| -> io::Result<Vec<u8>> { Err(io::ErrorKind::NotFound.into()) };
    let mut documents = yaml::parse(text, source, &Files::new(&no_files)).ok()?;
    documents.retain(|document| !document.is_null());
    let mut root = documents.pop().filter(|_| documents.is_empty())?;
    unescape(&mut root);
    short::expand(&mut root);
    imply_jobs(root.section("services").ok()?);
    Some(root)
}

fn unescape(node: &mut Node) {
    if let Body::Plain(text) | Body::Text(text) = &mut node.body {
        *text = text.replace("$$", "$");
    }
    node.children_mut().into_iter().for_each(unescape);
}

/// Removes the top-level keys that begin with `x-`, except `x-dialect` and `x-paths`. The user's
/// own keys only define anchors, whose values are already expanded wherever they are used.
fn drop_own_keys(root: &mut Node) {
    if let Body::Map(top) = &mut root.body {
        top.retain(|key, _| key == DIALECT || key == PATHS || !key.starts_with("x-"));
    }
}

fn drop_secrets(root: &mut Node, secrets: &SecretData) {
    for object in root.children_mut().into_iter().flat_map(Node::children_mut) {
        drop_copies(object, secrets);
    }
    let Some(Body::Map(all)) = root.get_mut("secrets").map(|node| &mut node.body) else { return };
    all.retain(|_, secret| matches!(secret.body, Body::Map(_) | Body::Null));
    for secret in all.values_mut() {
        if let Body::Map(keys) = &mut secret.body {
            keys.retain(|key, _| SECRET_KEYS.contains(&key.as_str()));
        }
    }
}

/// Removes the user's own `x-` keys that contain a secret's data, such as an anchor for the
/// secret's `content`.
fn drop_copies(object: &mut Node, secrets: &SecretData) {
    let Body::Map(entries) = &mut object.body else { return };
    entries.retain(|key, value| !(is_users_own(key) && secrets.is_below(value)));
    for (key, value) in entries {
        if FIXED_MAPPINGS.contains(&key.as_str()) {
            drop_copies(value, secrets);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::standalone::standalone;

    fn stored(text: &str) -> String {
        let (_, file) = standalone(text, "s", &Default::default()).unwrap();
        assert_eq!(
            standalone(&file, "s", &Default::default()).unwrap().1,
            file,
            "storing it again changes it"
        );
        file
    }

    #[test]
    fn a_file_without_variables_and_secrets_is_stored_as_it_is() {
        let text = "\
# The shop.
x-app: &app
    image: shop   # built by CI
    environment: [B=1, A=2]

services:
    web:
        <<: *app
        command: >-
            serve --price $$5
        depends_on:
            migrate: {condition: service_completed_successfully}
        # ports: ['80:80']

    # Runs first.
    migrate: *app
configs:
    page:
        content: |
            # No comment.
# The end.
";
        assert_eq!(stored(text), text);
    }

    #[test]
    fn no_way_to_write_a_secret_leaves_its_data_in_the_file() {
        for (before, service, after) in [
            ("", "", "secrets:\n  s:\n    content: hush1 # was hush2\n    # or hush3\n# hush4\n"),
            ("", "", "secrets: {s: {content: hush1}} # hush2\n# hush3\n\nvolumes: {}\n"),
            ("", "", "secrets:\n  s:\n    content: |\n      hush1\n\n      # hush2\nvolumes: {}\n"),
            ("", "", "\"secr\\x65ts\":\n  s:\n    content: \"hu\\x73h1\" # hush2\n"),
            ("", "", "secrets:\n  s:\n    content: ${UNSET:-hush1}\n    x-old: hush2\n"),
            ("", "", "# secrets:\n#   s:\n#     content: |\n#       hush1\n"),
            (
                "# Log in with hush1.\n",
                "    init: true # hush1\n",
                "secrets: {s: {content: hush1}}",
            ),
            ("x-a: &a hush1\n", "", "secrets: {s: {content: *a}}\n"),
            ("x-a: hush1\n", "", "secrets: {s: {content: hush1}}\n"),
            ("x-a: &a {content: hush1}\n", "", "secrets:\n  s: {<<: *a, content: other}\n"),
            ("x-a: &a {s: {content: hush1}}\n", "", "secrets: *a\n"),
            ("x-a: &a {secrets: {s: {content: hush1}}}\n", "", "<<: *a\n"),
            ("", "    x-a: &a hush1\n", "secrets: {s: {content: *a}}\n"),
            ("", "    deploy: {x-a: &a hush1}\n", "secrets: {s: {content: *a}}\n"),
            ("", "", "---\nsecrets: {s: {content: hush1}}\n"),
            ("", "", "# A line ends here.\rsecrets: {s: {content: hush1}}\n"),
        ] {
            let text = format!("{before}services:\n  a:\n    image: x\n{service}{after}");
            let file = stored(&text);
            assert!(file.contains("image: x") && !file.contains("hush"), "{text}\n{file}");
        }
    }
}
