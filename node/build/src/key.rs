//! Cache keys: digests of everything that decides the result of a step. Nothing here does I/O.

use serde::Serialize;
use serde_json::{Map, Value};
use shoal_dockerfile::Variables;
use shoal_image::{Digest, sha256};
use std::path::Path;

/// A part of every step's key. It changes when the same inputs give another result.
const KEY_VERSION: u32 = 5;

/// Names the result of a step, on this node, on others, and in exported caches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CacheKey(pub(crate) Digest);

/// What a step's result depends on, apart from the platform and `SOURCE_DATE_EPOCH`.
#[derive(Serialize)]
pub(crate) enum StepInputs<'a> {
    /// An instruction that changes no file.
    Settings {
        below: Layers,
        text: &'a str,
        settings: &'a Map<String, Value>,
    },
    Workdir {
        below: Layers,
        path: &'a str,
        user: &'a str,
    },
    Run(RunInputs<'a>),
    Copy(CopyInputs<'a>),
}

/// The chain id of a stage's files; `None`: it has no layer yet.
pub(crate) type Layers = Option<Digest>;

#[derive(Clone, Serialize)]
pub(crate) struct RunInputs<'a> {
    pub(crate) below: Layers,
    pub(crate) command: &'a [String],
    /// The instruction as written, with its here-documents.
    pub(crate) script: &'a str,
    pub(crate) flags: &'a [String],
    pub(crate) variables: &'a Variables,
    pub(crate) user: &'a str,
    pub(crate) hostname: &'a str,
    pub(crate) working_dir: &'a str,
    /// The target of each mount, with the digest of the files that it brings. Secrets bring none.
    pub(crate) mounts: &'a [(String, Option<Digest>)],
    pub(crate) has_no_network: bool,
    pub(crate) has_host_network: bool,
    /// The names of `--add-host`. As in BuildKit, their addresses may change without a new run.
    pub(crate) added_hosts: Vec<&'a str>,
}

#[derive(Serialize)]
pub(crate) struct CopyInputs<'a> {
    pub(crate) below: CopyBase,
    /// The digest of the sources' names, metadata and bytes.
    pub(crate) content: Digest,
    /// Whether each source is unpacked if it is an archive.
    pub(crate) unpacked: Vec<bool>,
    pub(crate) flags: &'a [String],
    pub(crate) owner: Option<(u32, u32)>,
    pub(crate) destination: &'a Path,
    pub(crate) is_dir: bool,
    pub(crate) time: Option<i64>,
}

/// The part of a stage's files that the result of a copy depends on.
#[derive(Serialize)]
pub(crate) enum CopyBase {
    /// `--link` copies into an empty root.
    Nothing,
    /// The copy replaces nothing, so only its resolved destination and the directories above it
    /// count.
    Directories {
        path: Vec<u8>,
        ancestors: Vec<Option<Ancestor>>,
    },
    Everything(Layers),
}

/// The metadata that a layer repeats for a directory above the copied files.
#[derive(Serialize)]
pub(crate) struct Ancestor {
    pub(crate) is_dir: bool,
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
    pub(crate) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Seconds; only in a reproducible build.
    pub(crate) time: Option<i64>,
}

impl CacheKey {
    /// `machine` has the platform's fields of the base image.
    pub(crate) fn of(machine: &Value, epoch: Option<i64>, inputs: &StepInputs<'_>) -> Self {
        Self(digest_of(&(KEY_VERSION, machine, epoch, inputs)))
    }

    /// The key under which an imported step is recorded. No step has it, so other builds never use
    /// the import.
    pub(crate) fn imported(&self) -> Self {
        Self(sha256(format!("imported {}", self.0)))
    }
}

/// Names the directory of a cache mount. `access` is its owner and mode, and `seed` the digest of
/// its first files.
pub(crate) fn mount_key(
    namespace: &str,
    id: &Path,
    access: ((u32, u32), u32),
    seed: Option<&Digest>,
) -> Digest {
    digest_of(&("mount", namespace, id, access, seed))
}

/// Turns the key of a step, a cache mount or a kept context into one that only the builds of
/// `stack` have.
pub(crate) fn in_stack(stack: Option<&str>, key: Digest) -> Digest {
    match stack {
        Some(stack) => digest_of(&("stack", stack, key)),
        None => key,
    }
}

fn digest_of(value: &impl Serialize) -> Digest {
    sha256(
        serde_json::to_vec(value)
            .expect("keys have only maps with text keys, and paths made from text"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn each_input_of_a_run_changes_its_key() {
        let joined = ["a b".to_owned()];
        let split = ["a".to_owned(), "b".to_owned()];
        let none = Variables::new();
        let some = Variables::from([("A".to_owned(), String::new())]);
        let mounts =
            [None, Some(sha256("one")), Some(sha256("two"))].map(|it| [("/m".to_owned(), it)]);
        let plain = RunInputs {
            below: None,
            command: &joined,
            script: "",
            flags: &[],
            variables: &none,
            user: "",
            hostname: "",
            working_dir: "",
            mounts: &[],
            has_no_network: false,
            has_host_network: false,
            added_hosts: Vec::new(),
        };
        let base = || plain.clone();
        let all = [
            base(),
            RunInputs { below: Some(sha256("layer")), ..base() },
            RunInputs { command: &split, ..base() },
            RunInputs { script: "x", ..base() },
            RunInputs { flags: &joined, ..base() },
            RunInputs { variables: &some, ..base() },
            RunInputs { user: "x", ..base() },
            RunInputs { hostname: "x", ..base() },
            RunInputs { working_dir: "x", ..base() },
            RunInputs { mounts: &mounts[0], ..base() },
            RunInputs { mounts: &mounts[1], ..base() },
            RunInputs { mounts: &mounts[2], ..base() },
            RunInputs { has_no_network: true, ..base() },
            RunInputs { has_host_network: true, ..base() },
            RunInputs { added_hosts: vec!["x"], ..base() },
        ];
        let keys = all.map(|inputs| CacheKey::of(&Value::Null, None, &StepInputs::Run(inputs)));
        assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
    }

    #[test]
    fn no_stack_has_the_keys_of_another_or_of_an_admin() {
        let key = mount_key("", Path::new("/cache"), ((0, 0), 0o755), None);
        let keys = [None, Some("shop"), Some("bank")].map(|stack| in_stack(stack, key.clone()));
        assert_eq!(keys.iter().collect::<BTreeSet<_>>().len(), keys.len());
        assert_eq!(keys[0], key);
    }

    /// Nodes and exported caches share keys. If this fails, the encoding has changed: raise
    /// `KEY_VERSION`.
    #[test]
    fn keys_are_the_same_in_every_build_of_the_daemon() {
        let inputs = StepInputs::Workdir { below: None, path: "/app", user: "me" };
        let expected = r#"[5,"arm",7,{"Workdir":{"below":null,"path":"/app","user":"me"}}]"#;
        assert_eq!(CacheKey::of(&"arm".into(), Some(7), &inputs).0, sha256(expected));
        let mount = mount_key("shop", Path::new("/cache"), ((1, 2), 0o755), None);
        assert_eq!(mount, sha256(r#"["mount","shop","/cache",[[1,2],493],null]"#));
    }
}
