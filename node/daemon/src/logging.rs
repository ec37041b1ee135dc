//! The daemon's log, as text or as one JSON object per line.

use crate::systemd;
use serde::Serialize;
use serde_json::{Map, Value};
use shoal_model::Timestamp;
use std::fmt;
use std::time::SystemTime;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Registry, reload};

/// A handle that changes the log levels at run time.
pub(crate) type Levels = reload::Handle<Targets, Registry>;

/// The error for a string that is not a valid list of log levels.
#[derive(Debug, thiserror::Error)]
#[error("invalid log levels: {0}")]
pub(crate) struct InvalidLevels(tracing_subscriber::filter::ParseError);

pub(crate) fn filter(log: &str) -> Result<Targets, InvalidLevels> {
    let filter = log.parse::<Targets>().map_err(InvalidLevels)?;
    // Openraft logs every retry, many times a second. The manager reports lost members and fatal
    // errors itself.
    if !log.contains("openraft") && !filter.would_enable("openraft", &Level::DEBUG) {
        return Ok(filter.with_target("openraft", tracing::level_filters::LevelFilter::OFF));
    }
    Ok(filter)
}

pub(crate) fn start(log: &str, json: bool) -> Result<Levels, InvalidLevels> {
    use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};
    let (filter, levels) = reload::Layer::new(filter(log)?);
    let registry = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    registry.with(lines.event_format(Lines { json, journal: systemd::logs_to_journal() })).init();
    Ok(levels)
}

/// Returns the line prefix that gives a journal entry the priority of `level` (sd-daemon(3)).
pub(crate) fn journal_prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

struct Lines {
    json: bool,
    /// Whether the log goes to the systemd journal, which records the time and the priority of each
    /// line itself.
    journal: bool,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, DefaultFields> for Lines {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, DefaultFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if self.journal {
            writer.write_str(journal_prefix(*event.metadata().level()))?;
        }
        let text = tracing_subscriber::fmt::format();
        match (self.json, self.journal) {
            (true, _) => write_json(writer, event),
            (false, true) => {
                text.without_time().with_level(false).format_event(context, writer, event)
            }
            (false, false) => text.format_event(context, writer, event),
        }
    }
}

#[derive(Serialize)]
struct Line<'a> {
    fields: Map<String, Value>,
    level: &'a str,
    target: &'a str,
    timestamp: String,
}

fn write_json(mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
    let mut fields = Fields::default();
    event.record(&mut fields);
    let line = Line {
        fields: fields.0,
        level: event.metadata().level().as_str(),
        target: event.metadata().target(),
        timestamp: Timestamp::from(SystemTime::now()).rfc3339(),
    };
    writeln!(writer, "{}", serde_json::to_string(&line).map_err(|_| fmt::Error)?)
}

#[derive(Default)]
struct Fields(Map<String, Value>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.insert(field.name().to_owned(), format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().to_owned(), value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().to_owned(), value.into());
    }
}
