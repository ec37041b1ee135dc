//! The few LLB definitions that buildx sends: a result of ours, a repository, a download, or a folder of a repository.

use shoal_image::sha256;
use shoal_transport::grpc::{Result, Status};
use shoal_transport::protobuf::{Encoded, Message, message};

const OWN_SCHEME: &str = "shoal://";

/// The meaning of a definition.
#[derive(Debug, PartialEq)]
pub(crate) enum Definition {
    /// The id of a result.
    Result(String),
    /// A repository, as the builder writes it.
    Remote(String),
    /// A URL, and the name of its file.
    Download(String, String),
}

impl Definition {
    /// Reads a `pb.Definition`. Its last operation only points at the real one.
    pub(crate) fn parse(definition: &Message) -> Result<Self> {
        let operations = definition.messages(1)?;
        let [first, copies @ .., _] = operations.as_slice() else { return Err(refusal()) };
        let source = first.message(3)?;
        let (name, attributes) = (source.text(1), source.map(2)?);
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
        let start = match (name.split_once("://"), attributes.get("git.fullurl")) {
            _ if name.starts_with(OWN_SCHEME) => Self::Result(name[OWN_SCHEME.len()..].to_owned()),
            (Some(("git", rest)), Some(url)) => {
                Self::Remote(format!("{url}#{}", rest.split_once('#').unwrap_or_default().1))
            }
            (Some(("http" | "https", _)), _) => {
                let file = attributes.get("http.filename").map_or("context", String::as_str);
                Self::Download(name.clone(), file.to_owned())
            }
            _ => return Err(refusal()),
        };
        copies.iter().try_fold(start, Self::copied)
    }

    /// After a copy into an empty root.
    fn copied(self, operation: &Message) -> Result<Self> {
        let actions = operation.message(4)?.messages(2)?;
        let [action] = actions.as_slice() else { return Err(refusal()) };
        let copy = action.message(4)?;
        if action.number(1) != u64::MAX || copy.text(2) != "/" {
            return Err(refusal());
        }
        let folder = copy.text(1);
        match (self, folder.trim_matches('/')) {
            (whole @ Self::Remote(_), "" | ".") => Ok(whole),
            (Self::Remote(url), folder) if url.contains('#') => {
                let has_folder = url.rsplit('#').next().is_some_and(|end| end.contains(':'));
                Ok(Self::Remote(format!("{url}{}{folder}", if has_folder { '/' } else { ':' })))
            }
            _ => Err(refusal()),
        }
    }
}

/// The definition that clients send back to build on a result.
pub(crate) fn of_result(id: &str) -> Encoded {
    let source = message().put(3, message().put(1, format!("{OWN_SCHEME}{id}")));
    let digest = sha256(&source).to_string();
    let last = message().put(1, message().put(1, &digest));
    message().put(1, source).put(1, last).map(2, [(digest, message())])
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

    fn parse(definition: Encoded) -> Result<Definition> {
        Definition::parse(&Message::parse(definition.0.into()).unwrap())
    }

    #[test]
    fn own_results_come_back_and_other_operations_are_refused() {
        assert_eq!(parse(of_result("abc")).unwrap(), Definition::Result("abc".to_owned()));
        let source = |name: &str| message().put(3, message().put(1, name));
        let exec = message().put(2, message());
        for operations in [
            vec![],
            vec![source("local://context"), message()],
            vec![source("docker-image://busybox"), message()],
            vec![source("https://example.org/a"), exec, message()],
        ] {
            let refused = parse(message().each(1, operations)).unwrap_err();
            assert!(refused.message.contains("not LLB"), "{refused}");
        }
    }
}
