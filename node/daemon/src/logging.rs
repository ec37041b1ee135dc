//! The daemon's log, as text or as one JSON object per line.

use serde::Serialize;
use serde_json::{Map, Value};
use shoal_model::Timestamp;
use std::fmt;
use std::time::SystemTime;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{Registry, reload};

/// A handle that changes the log levels at run time.
pub(crate) type Levels = reload::Handle<Targets, Registry>;

pub(crate) fn filter(log: &str) -> Result<Targets, String> {
    let filter = log.parse::<Targets>().map_err(|err| format!("invalid log levels: {err}"))?;
    // Openraft logs every retry, many times a second. The manager reports lost members and fatal errors itself.
    if !log.contains("openraft") && !filter.would_enable("openraft", &tracing::Level::DEBUG) {
        return Ok(filter.with_target("openraft", tracing::level_filters::LevelFilter::OFF));
    }
    Ok(filter)
}

pub(crate) fn start(log: &str, json: bool) -> Result<Levels, String> {
    use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};
    let (filter, levels) = reload::Layer::new(filter(log)?);
    let registry = tracing_subscriber::registry().with(filter);
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    if json {
        registry.with(lines.event_format(JsonLines)).init();
    } else {
        registry.with(lines).init();
    }
    Ok(levels)
}

#[derive(Serialize)]
struct Line<'a> {
    fields: Map<String, Value>,
    level: &'a str,
    target: &'a str,
    timestamp: String,
}

struct JsonLines;

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, DefaultFields> for JsonLines {
    fn format_event(
        &self,
        _: &FmtContext<'_, S, DefaultFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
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
