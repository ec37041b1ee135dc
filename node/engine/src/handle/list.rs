//! Applies Docker's filters to a list of containers.

use crate::error::{EngineError, Result};
use crate::info::ContainerInfo;
use crate::requests::ListFilter;
use regex::{RegexSet, RegexSetBuilder};
use shoal_image::ImageStore;
use shoal_model::{Labels, Timestamp};
use std::sync::Arc;

/// The filter keys that a container list accepts.
pub const LIST_FILTER_KEYS: &[&str] = &[
    "id",
    "name",
    "label",
    "status",
    "exited",
    "ancestor",
    "annotation",
    "before",
    "since",
    "volume",
    "network",
    "publish",
    "expose",
    "health",
    "is-task",
    "isolation",
    "label!",
];

/// Returns the containers that match `filter`, newest first.
pub(crate) fn select(
    mut all: Vec<Arc<ContainerInfo>>,
    filter: &ListFilter,
    images: &ImageStore,
) -> Result<Vec<Arc<ContainerInfo>>> {
    crate::handle::filters::check_keys(&filter.filters, LIST_FILTER_KEYS)?;
    for (key, values) in &filter.filters {
        values.iter().try_for_each(|value| check_value(key, value))?;
    }
    all.sort_by_key(|info| std::cmp::Reverse((info.created, info.id)));
    let bounds = Bounds::find(&all, filter)?;
    let names = filter.filters.get("name").map_or(&[][..], Vec::as_slice);
    let known = Known { ancestors: ancestors(filter, images), names: NamePatterns::parse(names)? };
    let every = filter.all
        || filter.limit > 0
        || ["status", "exited"].iter().any(|key| filter.filters.contains_key(*key));
    let limit = if filter.limit == 0 { usize::MAX } else { filter.limit };
    let matches = |info: &Arc<ContainerInfo>| {
        let mut filters = filter.filters.iter().filter(|(_, values)| !values.is_empty());
        (every || info.state.status.is_active())
            && bounds.contain(info)
            && filters.all(|(key, values)| matches_key(info, key, values, &known))
    };
    Ok(all.into_iter().filter(matches).take(limit).collect())
}

/// Values computed once for a whole list.
struct Known {
    /// The image ids that the `ancestor` filter selects.
    ancestors: Vec<String>,
    names: NamePatterns,
}

/// The range in which a container's creation time must lie.
struct Bounds {
    after: Option<Timestamp>,
    before: Option<Timestamp>,
}

impl Bounds {
    fn find(all: &[Arc<ContainerInfo>], filter: &ListFilter) -> Result<Self> {
        let created = |key: &str| -> Result<Option<Timestamp>> {
            let Some(name) = filter.filters.get(key).and_then(|names| names.first()) else {
                return Ok(None);
            };
            all.iter()
                .find(|info| info.name == name.trim_start_matches('/'))
                .or_else(|| all.iter().find(|info| info.id.to_string().starts_with(name.as_str())))
                .map(|info| Some(info.created))
                .ok_or_else(|| EngineError::no_container(name))
        };
        Ok(Self { after: created("since")?, before: created("before")? })
    }

    fn contain(&self, info: &ContainerInfo) -> bool {
        self.after.is_none_or(|after| info.created > after)
            && self.before.is_none_or(|before| info.created < before)
    }
}

/// Returns the ids of the images in the `ancestor` filter, and of all images that were built from
/// them on this node.
fn ancestors(filter: &ListFilter, images: &ImageStore) -> Vec<String> {
    let names = filter.filters.get("ancestor").into_iter().flatten();
    let mut ids: Vec<_> =
        names.filter_map(|name| images.resolve(name).ok()).map(|image| image.id).collect();
    let mut others = if ids.is_empty() { Vec::new() } else { images.list() };
    while let Some(child) = others
        .iter()
        .position(|image| image.parent.as_ref().is_some_and(|parent| ids.contains(parent)))
    {
        ids.push(others.swap_remove(child).id);
    }
    ids.iter().map(ToString::to_string).collect()
}

fn matches_key(info: &ContainerInfo, key: &str, values: &[String], known: &Known) -> bool {
    let any = |test: &dyn Fn(&String) -> bool| values.iter().any(test);
    match key {
        "id" => any(&|value| info.id.to_string().starts_with(value.as_str())),
        "name" => known.names.match_container(&info.name),
        "label" => labels_match(&info.config.labels, values),
        "annotation" => labels_match(&info.config.host.annotations, values),
        "label!" => !labels_match(&info.config.labels, values),
        "status" => any(&|value| value == info.state.status.as_str()),
        "exited" => {
            info.state.finished_at.is_some()
                && !info.state.status.is_running()
                && any(&|value| value.parse() == Ok(info.state.exit_code))
        }
        "ancestor" => {
            known.ancestors.contains(&info.image_id) || values.contains(&info.config.image)
        }
        "volume" => any(&|value| {
            info.mounts
                .iter()
                .any(|point| [&point.name, &point.source, &point.target].contains(&value))
        }),
        "network" => any(&|value| {
            info.network_mode.to_string() == *value
                || info.config.networks.iter().any(|request| {
                    request.network == *value
                        || request
                            .local_id
                            .as_ref()
                            .is_some_and(|id| id.starts_with(value.as_str()))
                })
                || info.network.endpoints.iter().any(|endpoint| {
                    endpoint.network == *value || endpoint.network_id.starts_with(value.as_str())
                })
        }),
        "publish" => any(&|value| {
            info.network.ports.iter().any(|port| {
                same_port(
                    &format!("{}/{}", port.host_port, port.container.protocol.as_str()),
                    value,
                )
            })
        }),
        "expose" => any(&|value| {
            info.config.exposed_ports.iter().any(|port| same_port(&port.to_string(), value))
        }),
        "health" => {
            let health = info.state.health.as_ref().map_or("none", |health| health.status.as_str());
            any(&|value| value == health)
        }
        "is-task" => {
            let is_task = info.config.owner.task().is_some();
            any(&|value| matches!(value.as_str(), "true" | "1") == is_task)
        }
        // `before` and `since` are checked separately, as the time bounds. `isolation` excludes
        // nothing on Linux, as in Docker.
        _ => true,
    }
}

fn check_value(key: &str, value: &str) -> Result<()> {
    let valid = match key {
        "status" => "created, running, paused, restarting, removing, exited, dead",
        "health" => "starting, healthy, unhealthy, none",
        "is-task" => "true, 1, false, 0",
        "expose" | "publish" if port_range(value).is_none() => "PORT[-PORT][/PROTOCOL]",
        "exited" if value.parse::<i32>().is_err() => "whole numbers",
        _ => return Ok(()),
    };
    if valid.split(", ").any(|word| word == value) {
        return Ok(());
    }
    Err(EngineError::invalid(
        format!("filter '{key}={value}'"),
        format!("valid values are {valid}"),
    ))
}

/// The maximum combined size of the compiled patterns of one filter: 4 MiB.
const PATTERN_BYTES_MAX: usize = 4 << 20;

/// The maximum number of escapes and character classes in the patterns of one filter. Each can
/// expand to thousands of characters before [`PATTERN_BYTES_MAX`] is checked.
const CLASSES_MAX: usize = 1_024;

/// The regular expressions of a `name` filter. An empty set matches every name. A pattern matches
/// anywhere in the name unless it is anchored.
#[derive(Debug)]
pub struct NamePatterns(RegexSet);

impl NamePatterns {
    /// Compiles the patterns.
    ///
    /// # Errors
    /// A pattern is invalid, or all of them together are too large.
    pub fn parse(patterns: &[String]) -> Result<Self> {
        let invalid = |why: &dyn std::fmt::Display| {
            EngineError::invalid("filter", format!("name={:.200}: {why}", patterns.join(",")))
        };
        let classes =
            |text: &String| text.matches(['\\', '[']).count() - text.matches("\\.").count();
        if patterns.iter().map(classes).sum::<usize>() > CLASSES_MAX {
            return Err(invalid(&format!(
                "the patterns contain more than {CLASSES_MAX} escapes and character classes"
            )));
        }
        let compiled = RegexSetBuilder::new(patterns).size_limit(PATTERN_BYTES_MAX).build();
        compiled.map(Self).map_err(|err| invalid(&err))
    }

    /// Returns whether any pattern matches `name`, or the set of patterns is empty.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_empty() || self.0.is_match(name)
    }

    /// Matches a container name. Docker's container names start with a slash, which patterns may or
    /// may not include.
    fn match_container(&self, name: &str) -> bool {
        self.matches(name) || self.matches(&format!("/{name}"))
    }
}

/// Whether `port`, such as `80/tcp`, is within `PORT[-PORT][/PROTOCOL]`.
fn same_port(port: &str, wanted: &str) -> bool {
    let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
    port_range(wanted).is_some_and(|(range, wanted)| {
        protocol.eq_ignore_ascii_case(wanted) && number.parse().is_ok_and(|it| range.contains(&it))
    })
}

fn port_range(text: &str) -> Option<(std::ops::RangeInclusive<u16>, &str)> {
    let (range, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    Some((first.parse().ok()?..=last.parse().ok()?, protocol))
}

/// Returns whether the labels match every `key` or `key=value` in `wanted`.
pub(crate) fn labels_match(labels: &Labels, wanted: &[String]) -> bool {
    wanted.iter().all(|request| match request.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|known| known == value),
        None => labels.contains_key(request),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_in_part_unless_anchored() {
        for (name, pattern, expected) in [
            ("web1", "web", true),
            ("web1", "^web$", false),
            ("web", "^/web$", true),
            ("web", "^web$", true),
            ("my-web", "^web", false),
            ("my-web", "web$", true),
            ("web12", "^web[0-9]+$", true),
            ("db", "^(web|db)$", true),
        ] {
            let patterns = NamePatterns::parse(&[pattern.to_owned()]).unwrap();
            assert_eq!(patterns.match_container(name), expected, "{name} {pattern}");
        }
    }

    #[test]
    fn a_bad_pattern_is_refused() {
        for bad in ["(", "a{1000}{1000}{1000}"] {
            let err = NamePatterns::parse(&[bad.to_owned()]).err().unwrap();
            assert!(err.to_string().contains(&format!("name={bad}")), "{err}");
        }
    }

    #[test]
    fn the_patterns_of_a_filter_share_one_bound() {
        let many = |pattern: &str, count| NamePatterns::parse(&vec![pattern.to_owned(); count]);
        assert!(many(r"\w{10}", 1).is_ok() && many(r"\w{10}", 500).is_err());
        assert!(many(r"^shop_web\.1\.abcdefghijklmnopqrstuvwxy$", 1_000).is_ok());
    }

    #[test]
    fn all_wanted_labels_must_hold() {
        let labels: Labels = [("a".to_owned(), "1".to_owned())].into();
        let wanted = |words: &[&str]| words.iter().map(|w| (*w).to_owned()).collect::<Vec<_>>();
        assert!(labels_match(&labels, &wanted(&["a", "a=1"])));
        assert!(!labels_match(&labels, &wanted(&["a", "b"])));
        assert!(!labels_match(&labels, &wanted(&["a=2"])));
    }
}
