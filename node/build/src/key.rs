//! Cache keys: digests of everything that decides the result of a step. Nothing here does I/O.

use serde::Serialize;
use serde_json::{Map, Value};
use shoal_dockerfile::Variables;
use shoal_image::{Digest, sha256};
use std::path::Path;

/// A version number that is part of every step's key. It must change whenever the same inputs
/// produce a different result.
const KEY_VERSION: u32 = 5;

/// Identifies the result of a step on this node, on other nodes, and in exported caches.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CacheKey(pub(crate) Digest);

/// The inputs that a step's result depends on, apart from the platform and `SOURCE_DATE_EPOCH`.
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

/// The chain id of a stage's files, or `None` if the stage has no layer yet.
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
    /// The target of each mount, with the digest of the mounted files. Secret mounts have no
    /// digest.
    pub(crate) mounts: &'a [(String, Option<Digest>)],
    pub(crate) has_no_network: bool,
    pub(crate) has_host_network: bool,
    /// The host names from `--add-host`. As in BuildKit, changing their addresses does not
    /// invalidate the cache.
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
    /// The copy depends on none of the stage's files, because `--link` copies into an empty root.
    Nothing,
    /// The copy overwrites nothing, so it depends only on its resolved destination and that path's
    /// ancestor directories.
    Directories {
        path: Vec<u8>,
        ancestors: Vec<Option<Ancestor>>,
    },
    Everything(Layers),
}

/// The metadata of an ancestor directory of the copied files. The new layer contains a copy of this
/// metadata.
#[derive(Serialize)]
pub(crate) struct Ancestor {
    pub(crate) is_dir: bool,
    pub(crate) mode: u32,
    pub(crate) owner: (u32, u32),
    pub(crate) xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// The modification time in seconds. It is set only in a reproducible build.
    pub(crate) time: Option<i64>,
}

impl CacheKey {
    /// Computes the key of a step. `machine` contains the base image's platform fields.
    pub(crate) fn of(machine: &Value, epoch: Option<i64>, inputs: &StepInputs<'_>) -> Self {
        Self(digest_of(&(KEY_VERSION, machine, epoch, inputs)))
    }

    /// Returns the key under which an imported step is recorded. No step computes this key, so
    /// other builds never use the import.
    pub(crate) fn imported(&self) -> Self {
        Self(sha256(format!("imported {}", self.0)))
    }
}

/// Returns the key that identifies a cache mount's directory. `access` is the directory's owner and
/// mode, and `seed` is the digest of its initial files.
pub(crate) fn mount_key(
    namespace: &str,
    id: &Path,
    access: ((u32, u32), u32),
    seed: Option<&Digest>,
) -> Digest {
    digest_of(&("mount", namespace, id, access, seed))
}

/// Scopes the key of a step, a cache mount or a kept context to `stack`, so that only that stack's
/// builds use it.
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
