//! Configuration from environment variables. `OTEL_*` follows the
//! [OpenTelemetry specification](https://opentelemetry.io/docs/specs/otel/protocol/exporter/), and
//! `OPENLINEAGE_*` follows the OpenLineage clients.

use crate::grpc::{GrpcEndpoint, OtlpService};
use crate::trace::TraceParent;
use crate::transport::{ExportTransport, HttpEndpoint, TIMEOUT};
use crate::{lineage, metrics};
use percent_encoding::percent_decode_str;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::OnceLock;
use std::time::Duration;
use ureq::http::header::{AUTHORIZATION, CONTENT_TYPE};
use ureq::http::{HeaderMap, HeaderName, HeaderValue, Method};
use url::Url;

/// The default flush timeout at exit, in seconds.
const DEFAULT_WAIT_SECONDS: u16 = 2;

/// A kind of telemetry. Each has at most one receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TelemetrySignal {
    Traces,
    Logs,
    Fluent,
    Lineage,
    Metrics,
}

impl TelemetrySignal {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Logs => "logs",
            Self::Fluent => "fluent",
            Self::Lineage => "lineage",
            Self::Metrics => "metrics",
        }
    }
}

/// Where telemetry is sent. The default has no receivers.
#[derive(Debug, Default)]
pub struct TelemetrySettings {
    /// Warnings about invalid variables, which are treated as unset. Their values may be secret and
    /// are omitted.
    pub problems: Vec<String>,
    /// The parent span, from `TRACEPARENT`.
    pub parent: Option<TraceParent>,
    /// The output file for the Prometheus textfile collector.
    pub metrics_file: Option<PathBuf>,
    pub(crate) receivers: BTreeMap<TelemetrySignal, ExportTransport>,
    /// The OpenTelemetry resource attributes.
    pub(crate) resource: BTreeMap<String, String>,
    pub(crate) lineage: lineage::LineageSettings,
    pub(crate) wait: Duration,
    /// Whether the receivers of logs get what runs print.
    pub(crate) forwards_run_logs: bool,
}

impl TelemetrySettings {
    /// Reads the settings from environment variables. See [`Self::problems`] for invalid ones.
    #[must_use]
    pub fn from_environment() -> Self {
        Self::read(&|name| std::env::var(name).ok())
    }

    fn read(variables: &dyn Fn(&str) -> Option<String>) -> Self {
        let mut reader = EnvReader {
            variables,
            problems: Vec::new(),
        };
        let receivers = [
            (
                TelemetrySignal::Traces,
                reader.otlp("TRACES", OtlpService::Traces),
            ),
            (
                TelemetrySignal::Logs,
                reader.otlp("LOGS", OtlpService::Logs),
            ),
            (TelemetrySignal::Fluent, reader.fluent()),
            (TelemetrySignal::Lineage, reader.lineage()),
            (TelemetrySignal::Metrics, reader.pushgateway()),
        ];
        let parent = reader.parsed(
            &["OPENLINEAGE_PARENT_ID"],
            "`NAMESPACE/JOB/RUN`, where the run is a UUID",
            |text| {
                let mut parts = text.rsplitn(3, '/');
                let run = parts.next()?.parse().ok()?;
                let job = parts.next()?.to_owned();
                Some((parts.next()?.to_owned(), job, run))
            },
        );

        let mut settings = Self {
            parent: reader.parsed(&["TRACEPARENT"], "a W3C Trace Context header", parse_value),
            metrics_file: reader.text("RUNI_METRICS_FILE").map(PathBuf::from),
            receivers: receivers
                .into_iter()
                .filter_map(|(signal, transport)| Some((signal, transport?)))
                .collect(),
            resource: reader.resource(),
            lineage: lineage::LineageSettings {
                namespace: reader
                    .text("OPENLINEAGE_NAMESPACE")
                    .unwrap_or_else(|| "runi".to_owned()),
                parent,
            },
            wait: Duration::from_secs(
                reader
                    .parsed(&["RUNI_TELEMETRY_WAIT"], "a number of seconds", parse_value)
                    .unwrap_or(DEFAULT_WAIT_SECONDS)
                    .into(),
            ),
            forwards_run_logs: reader
                .parsed(&["RUNI_FORWARD_RUN_LOGS"], "`true` or `false`", parse_value)
                .unwrap_or_default(),
            problems: reader.problems,
        };

        settings.problems.sort();
        settings.problems.dedup();
        settings
    }

    /// Whether metrics should be pushed or written to a file.
    #[must_use]
    pub fn wants_metrics(&self) -> bool {
        self.metrics_file.is_some() || self.receivers.contains_key(&TelemetrySignal::Metrics)
    }
}

fn parse_value<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Parses percent-encoded pairs such as `a=1,b=2%203`.
fn pairs(text: &str) -> Option<Vec<(String, String)>> {
    let decoded = |text: &str| {
        Some(
            percent_decode_str(text.trim())
                .decode_utf8()
                .ok()?
                .into_owned(),
        )
    };
    let pairs = text
        .split(',')
        .filter(|pair| !pair.trim().is_empty())
        .map(|pair| pair.split_once('='));
    pairs
        .map(|pair| Some((decoded(pair?.0)?, decoded(pair?.1)?)))
        .collect()
}

fn join_url(mut url: Url, path: &str) -> Url {
    url.set_path(&format!(
        "{}/{}",
        url.path().trim_end_matches('/'),
        path.trim_start_matches('/')
    ));
    url
}

fn http(
    method: Method,
    url: Url,
    content: &'static str,
    mut headers: HeaderMap,
    timeout: Duration,
) -> ExportTransport {
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content));
    ExportTransport::Http(Box::new(HttpEndpoint {
        method,
        url,
        headers,
        timeout,
        agent: OnceLock::new(),
    }))
}

struct EnvReader<'a> {
    variables: &'a dyn Fn(&str) -> Option<String>,
    problems: Vec<String>,
}

impl EnvReader<'_> {
    /// Reads a variable. An empty value counts as unset.
    fn text(&self, name: &str) -> Option<String> {
        (self.variables)(name)
            .map(|text| text.trim().to_owned())
            .filter(|text| !text.is_empty())
    }

    fn is(&self, name: &str, word: &str) -> bool {
        self.text(name)
            .is_some_and(|text| text.eq_ignore_ascii_case(word))
    }

    /// Parses the first of these variables that is set, and records a warning if it is invalid.
    fn parsed<T>(
        &mut self,
        names: &[&str],
        wanted: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let (name, text) = names
            .iter()
            .find_map(|name| Some((name, self.text(name)?)))?;
        let value = parse(&text);
        if value.is_none() {
            self.problems
                .push(format!("`{name}` is ignored, because it must be {wanted}"));
        }
        value
    }

    fn url(&mut self, names: &[&str]) -> Option<Url> {
        let wanted = "an address that begins with `http://` or `https://`";
        self.parsed(names, wanted, |text| {
            Url::parse(text)
                .ok()
                .filter(|url| matches!(url.scheme(), "http" | "https"))
        })
    }

    fn otlp(&mut self, signal: &str, service: OtlpService) -> Option<ExportTransport> {
        if self.is("OTEL_SDK_DISABLED", "true")
            || self.is(&format!("OTEL_{signal}_EXPORTER"), "none")
        {
            return None;
        }

        let names = |option: &str| {
            [
                format!("OTEL_EXPORTER_OTLP_{signal}_{option}"),
                format!("OTEL_EXPORTER_OTLP_{option}"),
            ]
        };
        let [own, common] = names("ENDPOINT");
        let url = match self.text(&own) {
            Some(_) => self.url(&[&own])?,
            None => join_url(
                self.url(&[&common])?,
                &format!("v1/{}", signal.to_lowercase()),
            ),
        };

        let [own, common] = names("PROTOCOL");
        let is_grpc = self.parsed(
            &[&own, &common],
            "`http/protobuf` or `grpc`",
            |text| match text {
                "http/protobuf" => Some(false),
                "grpc" => Some(true),
                _ => None,
            },
        );

        let [own, common] = names("HEADERS");
        let headers = self.parsed(
            &[&own, &common],
            "headers such as `api-key=secret,team=data`",
            |text| {
                let header = |(name, value): &(String, String)| {
                    Some((
                        HeaderName::from_str(name).ok()?,
                        HeaderValue::from_str(value).ok()?,
                    ))
                };
                pairs(text)?
                    .iter()
                    .map(header)
                    .collect::<Option<HeaderMap>>()
            },
        );

        let [own, common] = names("TIMEOUT");
        let timeout = self
            .parsed(
                &[&own, &common],
                "a number of milliseconds",
                parse_value::<u32>,
            )
            .filter(|timeout| *timeout > 0);
        let timeout = timeout.map_or(TIMEOUT, |timeout| Duration::from_millis(timeout.into()));

        let headers = headers.unwrap_or_default();
        if is_grpc == Some(true) {
            return Some(ExportTransport::Grpc(Box::new(GrpcEndpoint {
                service,
                url,
                headers,
                timeout,
                client: OnceLock::new(),
            })));
        }
        Some(http(
            Method::POST,
            url,
            crate::otlp::CONTENT_TYPE,
            headers,
            timeout,
        ))
    }

    fn resource(&mut self) -> BTreeMap<String, String> {
        let own = [
            ("service.name", "runi"),
            ("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let given = self
            .parsed(
                &["OTEL_RESOURCE_ATTRIBUTES"],
                "attributes such as `team=data,zone=eu`",
                pairs,
            )
            .unwrap_or_default();
        let name = self
            .text("OTEL_SERVICE_NAME")
            .map(|name| ("service.name".to_owned(), name));
        own.into_iter()
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .chain(given)
            .chain(name)
            .collect()
    }

    fn fluent(&mut self) -> Option<ExportTransport> {
        self.parsed(
            &["RUNI_FLUENT_ADDRESS"],
            "a host with a port, such as `localhost:24224`",
            |text| {
                let (host, port) = text.rsplit_once(':')?;
                (port.parse::<u16>().is_ok() && !host.is_empty() && !host.contains(['/', '@']))
                    .then(|| ExportTransport::Fluent(text.to_owned()))
            },
        )
    }

    fn lineage(&mut self) -> Option<ExportTransport> {
        const KIND: &str = "OPENLINEAGE__TRANSPORT__TYPE";
        const PATH: &str = "OPENLINEAGE__TRANSPORT__LOG_FILE_PATH";

        if self.is("OPENLINEAGE_DISABLED", "true") {
            return None;
        }
        if self.is(KIND, "file") {
            let file = self
                .text(PATH)
                .map(|path| ExportTransport::File(path.into()));
            self.problems.extend(
                file.is_none()
                    .then(|| format!("`{KIND}` is ignored, because `{PATH}` names no file")),
            );
            return file;
        }

        self.parsed(&[KIND], "`http` or `file`", |kind| {
            kind.eq_ignore_ascii_case("http").then_some(())
        });
        let url = self.url(&["OPENLINEAGE__TRANSPORT__URL", "OPENLINEAGE_URL"])?;
        let path = self
            .text("OPENLINEAGE__TRANSPORT__ENDPOINT")
            .or_else(|| self.text("OPENLINEAGE_ENDPOINT"));

        let names = [
            "OPENLINEAGE__TRANSPORT__AUTH__APIKEY",
            "OPENLINEAGE__TRANSPORT__AUTH__API_KEY",
            "OPENLINEAGE_API_KEY",
        ];
        let key = self.parsed(&names, "one line of text", |key| {
            HeaderValue::from_str(&format!("Bearer {key}")).ok()
        });
        let headers = key.map(|key| (AUTHORIZATION, key)).into_iter().collect();

        Some(http(
            Method::POST,
            join_url(url, path.as_deref().unwrap_or("api/v1/lineage")),
            "application/json",
            headers,
            TIMEOUT,
        ))
    }

    fn pushgateway(&mut self) -> Option<ExportTransport> {
        let url = join_url(self.url(&["RUNI_PUSHGATEWAY_URL"])?, "metrics/job/runi");
        Some(http(
            Method::PUT,
            url,
            metrics::CONTENT_TYPE,
            HeaderMap::new(),
            TIMEOUT,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> TelemetrySettings {
        TelemetrySettings::read(&|name| {
            variables
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| (*value).to_owned())
        })
    }

    fn receivers(variables: &[(&str, &str)]) -> Vec<String> {
        read(variables)
            .receivers
            .values()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn variables_mean_what_their_standards_say() {
        let common = (
            "OTEL_EXPORTER_OTLP_ENDPOINT",
            "https://ann:hunter2@a:1/otlp/?key=hunter2",
        );
        assert!(
            receivers(&[]).is_empty()
                && receivers(&[common, ("OTEL_SDK_DISABLED", "TRUE")]).is_empty()
        );
        assert_eq!(
            receivers(&[common, ("OTEL_EXPORTER_OTLP_LOGS_ENDPOINT", "http://b")]),
            ["https://a:1/otlp/v1/traces", "http://b/"]
        );
        assert_eq!(
            receivers(&[common, ("OTEL_TRACES_EXPORTER", "none")]),
            ["https://a:1/otlp/v1/logs"]
        );

        assert_eq!(
            receivers(&[("OPENLINEAGE_URL", "http://a")]),
            ["http://a/api/v1/lineage"]
        );
        assert!(
            receivers(&[
                ("OPENLINEAGE_URL", "http://a"),
                ("OPENLINEAGE_DISABLED", "true")
            ])
            .is_empty()
        );

        let named = read(&[
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=a, team=b%20c"),
            ("OTEL_SERVICE_NAME", "d"),
        ])
        .resource;
        assert_eq!([&named["service.name"], &named["team"]], ["d", "b c"]);
    }

    #[test]
    fn wrong_variables_are_named_without_their_values() {
        let zeros = format!("00-{:032}-{:016}-01", 0, 1);
        let wrong = [
            ("OTEL_EXPORTER_OTLP_HEADERS", "hunter2"),
            ("RUNI_FLUENT_ADDRESS", "hunter2"),
            ("OPENLINEAGE_URL", "hunter2"),
            ("TRACEPARENT", &zeros),
        ];
        let problems =
            read(&[&wrong[..], &[("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a")]].concat()).problems;
        assert!(
            problems.len() == wrong.len() && !problems.concat().contains("hunter2"),
            "{problems:?}"
        );
    }
}
