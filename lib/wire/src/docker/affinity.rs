//! The values of `--near` and `--apart`.

use super::labels::Form;
use crate::define::objects;

objects! {
    /// An affinity or anti-affinity to another service. Its text form is
    /// `SERVICE[,by=LABEL][,prefer]`.
    pub struct Affinity {
        /// The other service's name.
        service: String,
    } omitempty {
        /// The node label that defines the topology domains, such as `zone`. Without it, each node
        /// is its own domain.
        by: Option<String>,
        /// Whether this is only a preference. Otherwise it is a hard rule, and a task stays pending
        /// rather than violate it.
        prefer: bool,
    }
}

/// One affinity.
pub const AFFINITY: Form<Affinity> =
    Form { expected: "SERVICE[,by=LABEL][,prefer]", parse, show: Affinity::to_string };

/// Affinities with semicolons between them.
pub const AFFINITIES: Form<Vec<Affinity>> = Form {
    expected: "SERVICE[,by=LABEL][,prefer], with `;` between several",
    parse: |text| text.split_terminator(';').map(parse).collect(),
    show: |all| Vec::from_iter(all.iter().map(Affinity::to_string)).join("; "),
};

fn parse(text: &str) -> Option<Affinity> {
    let mut parts = text.split(',').map(str::trim);
    let service = parts.next().filter(|name| !name.is_empty())?.to_owned();
    let mut affinity = Affinity { service, by: None, prefer: false };
    for part in parts {
        match part.split_once('=') {
            // Also accept the prefix `node.labels.`, with which constraints and spread preferences
            // name a node label.
            Some(("by", label)) if affinity.by.is_none() && !label.is_empty() => {
                affinity.by = Some(label.strip_prefix("node.labels.").unwrap_or(label).to_owned());
            }
            None if part == "prefer" => affinity.prefer = true,
            _ => return None,
        }
    }
    Some(affinity)
}

impl std::fmt::Display for Affinity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.service)?;
        self.by.iter().try_for_each(|label| write!(f, ",by={label}"))?;
        f.write_str(if self.prefer { ",prefer" } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::AFFINITIES;

    #[test]
    fn a_list_is_read_and_written_in_one_form() {
        for (text, written) in [
            ("db", Some("db")),
            ("db, prefer, by=node.labels.zone;cache;", Some("db,by=zone,prefer; cache")),
            ("db,cache", None),
            ("db,by=", None),
            ("db,by=a,by=b", None),
            ("db;;cache", None),
        ] {
            let read = (AFFINITIES.parse)(text);
            assert_eq!(read.map(|all| (AFFINITIES.show)(&all)).as_deref(), written, "{text}");
        }
    }
}
