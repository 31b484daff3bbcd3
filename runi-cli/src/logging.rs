//! Logging for `-v`: library events, and a line for each finished span, such as `source`, `stage`,
//! `sink` or `run`. Without `-v`, only the events that explain why a run is waiting, and the warnings
//! about executors, are printed.
//!
//! Only Runi's own targets are ever enabled, and `RUST_LOG` is ignored. Dependencies log row values,
//! such as the statistics and partition values in a Delta log.

use crate::shell;
use std::fmt::{Debug, Write};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Subscriber, subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, Registry, fmt};

/// The target of the events that explain why a run is waiting.
const WAITING: &str = "runi::waiting";

const DEFAULT_FILTER: &str =
    "runi::waiting=warn,runi::executors=warn,runi::sources=warn,runi_ballista=warn";

/// Starts to print spans and events to stderr. `verbose` is the number of `-v` flags.
pub(crate) fn init(verbose: u8, quiet: bool, colors: bool) {
    let level = match verbose {
        0 if quiet => return,
        0 => {
            return drop(subscriber::set_global_default(
                Registry::default()
                    .with(EnvFilter::new(DEFAULT_FILTER))
                    .with(WarningLayer { colors }),
            ));
        }
        1 => "runi=info",
        _ => "runi=debug",
    };
    let events = fmt::layer().with_writer(std::io::stderr).with_ansi(colors);
    // This fails only if there already is a subscriber, and nothing else in this process sets one.
    let _ = subscriber::set_global_default(
        Registry::default()
            .with(EnvFilter::new(level))
            .with(events)
            .with(SpanStatusLayer { colors }),
    );
}

/// Prints a status line or a warning for each event.
struct WarningLayer {
    colors: bool,
}

impl<S: Subscriber> Layer<S> for WarningLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = if event.metadata().target() == WAITING {
            let mut fields = FieldText::default();
            event.record(&mut fields);
            shell::status_line(shell::StatusTone::Warn, "Waiting", &fields.0)
        } else {
            shell::warning_line(&sentence(event))
        };
        shell::write_stderr(self.colors, &line);
    }
}

/// The message of an event, followed by its other fields in parentheses.
fn sentence(event: &Event<'_>) -> String {
    let (mut message, mut details) = (String::new(), Vec::new());
    event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
        "message" => message = format!("{value:?}"),
        name => details.push(format!("{name}={value:?}")),
    });

    if details.is_empty() {
        message
    } else {
        format!("{message} ({})", details.join(", "))
    }
}

/// Prints a status line for each span that ends.
struct SpanStatusLayer {
    colors: bool,
}

/// A span's fields as text: `orders rows_in=5 passed=4`.
#[derive(Default)]
struct FieldText(String);

impl Visit for FieldText {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let space = if self.0.is_empty() { "" } else { " " };
        let _ = match field.name() {
            "name" | "message" => write!(self.0, "{space}{value:?}"),
            name => write!(self.0, "{space}{name}={value:?}"),
        };
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for SpanStatusLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = FieldText::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        if let Some(span) = context.span(id)
            && let Some(fields) = span.extensions_mut().get_mut::<FieldText>()
        {
            values.record(fields);
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        if let Some(span) = context.span(&id)
            && let Some(FieldText(text)) = span.extensions().get::<FieldText>()
        {
            shell::write_stderr(
                self.colors,
                &shell::status_line(shell::StatusTone::Note, span.name(), text),
            );
        }
    }
}
