//! The few LLB definitions that buildx sends: a result of this builder, a git repository, a
//! download, or a directory of a repository.

use shoal_buildkit::grpc::{Result, Status};
use shoal_buildkit::proto::pb::{self, Op, SourceOp, file_action, op};
use shoal_buildkit::{Message as _, decode};
use shoal_image::sha256;

/// The input of a file action that starts from an empty root.
const NO_INPUT: i64 = -1;
const OWN_SCHEME: &str = "shoal://";

/// The meaning of a definition.
#[derive(Debug, PartialEq)]
pub(crate) enum Definition {
    /// The id of a result.
    Result(String),
    /// A git repository, as an address in the builder's `URL#REF[:DIR]` syntax.
    Remote(String),
    /// A URL, and the name of its file.
    Download(String, String),
}

impl Definition {
    /// Parses a definition. Its last operation is only a pointer to the actual final operation.
    pub(crate) fn parse(definition: pb::Definition) -> Result<Self> {
        // Operations are decoded one at a time, so that the limit on a message's number of fields
        // also limits memory use here.
        let mut operations =
            definition.def.into_iter().map(|bytes| decode::<Op>(bytes.into()).map(|it| it.op));
        operations.next_back();
        let Some(op::Op::Source(source)) = operations.next().transpose()?.flatten() else {
            return Err(refusal());
        };
        let SourceOp { identifier: name, attrs: attributes } = source;
        let known = [
            "git.fullurl",
            "git.authtokensecret",
            "git.authheadersecret",
            "git.mountsshsock",
            "git.knownsshhosts",
            "http.filename",
        ];
        if let Some(key) = attributes.keys().find(|key| !known.contains(&key.as_str())) {
            return Err(Status::unsupported(format!(
                "`{key}` is not supported in the source `{name}`"
            )));
        }
        let start = if let Some(id) = name.strip_prefix(OWN_SCHEME) {
            Self::Result(id.to_owned())
        } else if let Some(url) =
            attributes.get("git.fullurl").filter(|_| name.starts_with("git://"))
        {
            Self::Remote(format!("{url}#{}", name.split_once('#').unwrap_or_default().1))
        } else if crate::address::is_url(&name) {
            let file = attributes.get("http.filename").map_or("context", String::as_str);
            Self::Download(name, file.to_owned())
        } else {
            return Err(refusal());
        };
        operations.try_fold(start, |so_far, operation| so_far.copied(operation?))
    }

    /// Returns the definition that results from applying one more operation, which must be a copy
    /// into an empty root.
    fn copied(self, operation: Option<op::Op>) -> Result<Self> {
        let Some(op::Op::File(file)) = operation else { return Err(refusal()) };
        let directory = match file.actions.as_slice() {
            [
                pb::FileAction {
                    input: NO_INPUT,
                    action: Some(file_action::Action::Copy(copy)),
                    ..
                },
            ] if copy.dest == "/" => &copy.src,
            _ => return Err(refusal()),
        };
        match (self, directory.trim_matches('/')) {
            (whole @ Self::Remote(_), "" | ".") => Ok(whole),
            (Self::Remote(url), directory) if url.contains('#') => {
                let has_directory = url.rsplit('#').next().is_some_and(|end| end.contains(':'));
                Ok(Self::Remote(format!(
                    "{url}{}{directory}",
                    if has_directory { '/' } else { ':' }
                )))
            }
            _ => Err(refusal()),
        }
    }
}

/// Returns the LLB definition that refers to the result `id`. Clients send it back to use that
/// result in another build.
pub(crate) fn of_result(id: &str) -> pb::Definition {
    let source = source(format!("{OWN_SCHEME}{id}")).encode_to_vec();
    let digest = sha256(&source).to_string();
    let last = Op { inputs: vec![pb::Input { digest: digest.clone(), index: 0 }], ..Op::default() };
    pb::Definition {
        def: vec![source, last.encode_to_vec()],
        metadata: [(digest, pb::OpMetadata::default())].into(),
        source: None,
    }
}

fn source(identifier: String) -> Op {
    Op { op: Some(op::Op::Source(SourceOp { identifier, ..SourceOp::default() })), ..Op::default() }
}

pub(crate) fn refusal() -> Status {
    Status::unsupported(
        "this daemon builds Dockerfiles, not LLB: for other frontends and tools, use \
         `docker buildx create --driver docker-container`",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_results_come_back_and_other_operations_are_refused() {
        assert_eq!(
            Definition::parse(of_result("abc")).unwrap(),
            Definition::Result("abc".to_owned())
        );
        let source = |name: &str| source(name.to_owned());
        let exec = Op { op: Some(op::Op::Exec(pb::ExecOp::default())), ..Op::default() };
        for operations in [
            vec![],
            vec![source("local://context"), Op::default()],
            vec![source("docker-image://busybox"), Op::default()],
            vec![source("https://example.org/a"), exec, Op::default()],
        ] {
            let def = operations.iter().map(Op::encode_to_vec).collect();
            let refused =
                Definition::parse(pb::Definition { def, ..pb::Definition::default() }).unwrap_err();
            assert!(refused.message.contains("not LLB"), "{refused}");
        }
    }
}
