//! Arguments of `@source` and `@sink`.

use super::{EndpointArgument, EndpointKind, SinkMode, check_writable, normalize_path, table_path};
use crate::check::ctx::CheckContext;
use crate::check::since::{SinceArgument, SinceColumn};
use crate::workspace::manifest::is_secret_reference;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan};
use runi_model::diagnostics::names::{
    connector_argument, connector_not_available, unknown_connector,
};
use runi_model::diagnostics::workspace::{LITERAL_SECRET, literal_secret};
use runi_model::diagnostics::{nearest, quoted_list};
use runi_model::glob::MAX_PATH;
use runi_model::ir::{
    CONNECTOR_TYPES, Compression, ConnectorType, CopyPolicy, CsvDialect, CursorLookback,
    DataLocation, DatabaseSystem, OBJECT_SCHEMES, POSTGRES, StorageFormat, is_bucket, scheme,
    userinfo,
};
use runi_model::scalar::Duration;
use std::collections::BTreeMap;

/// The arguments of one source or sink, by name.
pub(super) struct EndpointArguments<'r, 'a> {
    pub(super) ctx: &'r CheckContext<'a>,
    pub(super) kind: EndpointKind,
    /// The slug of the scenario.
    pub(super) slug: &'r str,
    /// The name of the source or sink.
    pub(super) name: &'r str,
    pub(super) tag: &'r DiagnosticSpan,
    pub(super) values: BTreeMap<String, EndpointArgument>,
    /// Whether no error was reported.
    pub(super) is_valid: bool,
}

impl EndpointArguments<'_, '_> {
    pub(super) fn report(&mut self, span: DiagnosticSpan, message: String, help: &str) {
        self.ctx.emit(connector_argument(span, message, help));
        self.is_valid = false;
    }

    /// Reports that `expected` is missing, at a misspelled argument or at the tag.
    fn report_missing(&mut self, expected: &str, help: &str) {
        let is_known = |key: &str| {
            [
                "type",
                "contract",
                "on",
                "name",
                "mode",
                "by",
                "delete",
                "partition",
                "metadata",
                "deletion_vectors",
                "time_travel",
                "allow_empty",
                "allow_overlap",
                "allow_late",
                "allow_new_writer",
                "per_batch",
                "retract",
            ]
            .contains(&key)
                || CONNECTOR_TYPES
                    .iter()
                    .any(|ty| ty.arguments.iter().any(|(name, _)| *name == key))
        };
        let is_misspelled =
            |key: &String| !is_known(key) && nearest(key, &[expected.to_owned()]).is_some();

        let misspelled = self.values.iter().find(|(key, _)| is_misspelled(key));
        match misspelled.map(|(key, value)| (key.clone(), value.span.clone())) {
            Some((key, span)) => {
                self.report(
                    span,
                    format!("there is no argument `{key}=`"),
                    &format!("did you mean `{expected}=`?"),
                );
            }
            None => self.report(self.tag.clone(), format!("`{expected}=` is missing"), help),
        }
    }

    /// The argument `key=`. Reports it when it is missing.
    pub(super) fn required(&mut self, key: &str, help: &str) -> Option<EndpointArgument> {
        let value = self.values.get(key).cloned();
        if value.is_none() {
            self.report_missing(key, help);
        }
        value
    }

    pub(super) fn location(&mut self) -> Option<DataLocation> {
        let Some(ty) = self.values.get("type").cloned() else {
            self.report_missing(
                "type",
                &format!(
                    "the types are {}",
                    quoted_list(&ConnectorType::available_names())
                ),
            );
            return None;
        };

        match ty.text.as_str() {
            "csv" => {
                let path = self.path()?;
                let delimiter = self.character("delimiter", b',');
                let quote = self.quote();
                let backslash_escapes = self.backslash_escapes(delimiter, quote);
                let header = self.boolean("header", true);
                let csv = CsvDialect {
                    delimiter,
                    header,
                    quote,
                    backslash_escapes,
                    null_padding: self.null_padding(),
                    nulls: self.nulls(),
                    compression: self.compression(&path),
                };
                Some(DataLocation::new(path, StorageFormat::Csv(csv)))
            }
            "fixed_width" => self.fixed_width(),
            "spreadsheet" => self.spreadsheet(),
            "json" => {
                let path = self.path()?;
                let compression = self.compression(&path);
                Some(DataLocation::new(path, StorageFormat::Json { compression }))
            }
            "parquet" => {
                let format = StorageFormat::Parquet {
                    encryption_key: self.encryption_key(),
                    // The codec is inside the file, so its extension implies none.
                    compression: self.compression(""),
                };
                Some(DataLocation::new(self.path()?, format))
            }
            "arrow" => Some(DataLocation::new(self.path()?, StorageFormat::Arrow)),
            "avro" => Some(DataLocation::new(
                self.source_path("avro")?,
                StorageFormat::Avro,
            )),
            runi_model::ir::KAFKA => self.topic(),
            "delta" => Some(DataLocation::new(
                self.table_or_path()?,
                StorageFormat::Delta,
            )),
            POSTGRES => self.database_table(),
            other => {
                if let Some(system) = DatabaseSystem::parse(other) {
                    return self.table_of(system);
                }
                if let Some((plugin, declared)) = self.plugin_type() {
                    return self.plugin_location(plugin, declared, ty);
                }
                if ConnectorType::find(other).is_some() {
                    self.report_unavailable(ty.span, other);
                } else {
                    let of_plugins = self
                        .ctx
                        .lookup
                        .environment()
                        .plugins
                        .iter()
                        .flat_map(|plugin| plugin.types.keys().cloned());
                    self.ctx.emit(unknown_connector(ty.span, other, of_plugins));
                    self.is_valid = false;
                }
                None
            }
        }
    }

    pub(super) fn path(&mut self) -> Option<String> {
        let value = self.required("path", "name the file: `path=\"data/….csv\"`")?;
        self.check_path(value)
    }

    /// Reports a path that cannot be used, and normalizes any other.
    pub(super) fn check_path(&mut self, value: EndpointArgument) -> Option<String> {
        // This comes first, because other diagnostics quote the path.
        if let Some(message) = embedded_credentials(&value.text) {
            self.ctx.emit(
                Diagnostic::new(&LITERAL_SECRET, value.span, message)
                    .with_label("everyone who can read the repository or a run log can read this")
                    .with_help(
                        "remove it; object stores take their credentials from \
                         `[env.NAME.stores]`, and web servers from `headers=`",
                    ),
            );
            self.is_valid = false;
            return None;
        }

        if value.text.trim().is_empty() || value.text.contains('\0') {
            self.report(
                value.span,
                "the path is empty".to_owned(),
                "name the file, relative to the root of the workspace",
            );
            return None;
        }

        if value.text.len() > MAX_PATH {
            self.report(
                value.span,
                format!("the path has more than {MAX_PATH} bytes"),
                "use a shorter path",
            );
            return None;
        }

        let is_on_web = matches!(scheme(&value.text), Some("http" | "https"));
        if self.kind == EndpointKind::Sink && !is_on_web && value.text.contains(['*', '?']) {
            self.report(
                value.span,
                format!("a sink cannot write to the pattern `{}`", value.text),
                "write a path without `*` and `?`",
            );
            return None;
        }

        match scheme(&value.text) {
            Some("http" | "https") if self.kind == EndpointKind::Sink => {
                self.report(
                    value.span,
                    "a sink cannot write to a web server".to_owned(),
                    "write to a path, or to an object store: `s3://…`",
                );
                return None;
            }
            Some("http" | "https") if self.is_delta() => {
                self.report(
                    value.span,
                    "a Delta table on a web server cannot be read".to_owned(),
                    "copy it to an object store: `s3://…`",
                );
                return None;
            }
            // Normalize the directory, as on disk, so that its readers and its writer get the same
            // path.
            Some(_) if is_bucket(&value.text) && !self.is_delta() => {
                return Some(value.text.trim_end_matches('/').to_owned());
            }
            Some(scheme) if OBJECT_SCHEMES.contains(&scheme) => return Some(value.text),
            _ if !self.check_local(&value) => return None,
            _ => {}
        }

        let path = normalize_path(&value.text);
        if self.kind == EndpointKind::Sink
            && !check_writable(self.ctx, &value.span, &path, value.is_from_environment)
        {
            self.is_valid = false;
            return None;
        }
        Some(path)
    }

    fn is_delta(&self) -> bool {
        self.values.get("type").is_some_and(|ty| ty.text == "delta")
    }

    /// Reports an address, which would otherwise be read as a path in the workspace. Returns
    /// whether there is none.
    fn check_local(&mut self, value: &EndpointArgument) -> bool {
        let Some(scheme) = scheme(&value.text) else {
            return true;
        };
        if scheme == "file" {
            self.report(
                value.span.clone(),
                "`file://` addresses are not supported".to_owned(),
                "write only the path, relative to the root of the workspace",
            );
        } else if scheme == runi_model::ir::KAFKA {
            self.report(
                value.span.clone(),
                "a topic has no path".to_owned(),
                "write `type=kafka, connection=…, topic=…`",
            );
        } else {
            self.report_unavailable(value.span.clone(), scheme);
        }
        false
    }

    fn report_unavailable(&mut self, span: DiagnosticSpan, connector: &str) {
        let section = match self.kind {
            EndpointKind::Source => "sources",
            EndpointKind::Sink => "sinks",
        };
        self.ctx.emit(connector_not_available(
            span,
            connector,
            section,
            self.name,
            &self.ctx.lookup.environment().name,
        ));
        self.is_valid = false;
    }

    /// `table="silver.trades"` is the directory `silver/trades` under `${warehouse}`.
    fn table_or_path(&mut self) -> Option<String> {
        match (
            self.values.get("path").cloned(),
            self.values.get("table").cloned(),
        ) {
            (Some(path), None) => self.check_path(path),
            (None, Some(table)) => {
                let is_name = |part: &str| {
                    !part.is_empty()
                        && part
                            .chars()
                            .all(|c| c.is_alphanumeric() || c == '_' || c == '-')
                };
                if !table.text.split('.').all(is_name) {
                    self.report(
                        table.span,
                        format!("`{}` is not a valid table name", table.text),
                        "write `name` or `schema.name`",
                    );
                    return None;
                }

                let path = table_path(&self.ctx.lookup.environment().vars, &table.text);
                // The environment decides where the warehouse is, perhaps in an object store.
                self.check_path(EndpointArgument {
                    text: path,
                    is_from_environment: true,
                    ..table
                })
            }
            (Some(_), Some(table)) => {
                self.report(
                    table.span,
                    "`path=` and `table=` cannot be combined".to_owned(),
                    "remove one of them",
                );
                None
            }
            (None, None) => {
                let table = match self.kind {
                    EndpointKind::Source => self.name.to_owned(),
                    EndpointKind::Sink => self.slug.replace('-', "_"),
                };
                self.report(
                    self.tag.clone(),
                    "`path=` or `table=` is missing".to_owned(),
                    &format!("name the table: `table=\"{table}\"`"),
                );
                None
            }
        }
    }

    /// `table="sales.orders"` of the database of `connection=`.
    pub(super) fn database_table(&mut self) -> Option<DataLocation> {
        let environment = self.ctx.lookup.environment();
        let connection = self.required(
            "connection",
            "name the database: `connection=…`, which \
                 `[env.NAME.connections]` in `Runi.toml` defines",
        )?;
        let table = self.required("table", "name the table: `table=\"sales.orders\"`")?;

        let Some(found) = environment.connections.get(&connection.text) else {
            let known: Vec<String> = environment.connections.keys().cloned().collect();
            let help = match nearest(&connection.text, &known) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!(
                    "add `url = \"{}://user@host/database\"` under `[env.{}.connections.{}]` in \
                     `Runi.toml`",
                    match self.values.get("type").map_or(POSTGRES, |ty| &ty.text) {
                        "adbc" => "adbc+DRIVER",
                        scheme => scheme,
                    },
                    environment.name,
                    connection.text
                ),
            };
            let message = format!(
                "the environment `{}` has no connection `{}`",
                environment.name, connection.text
            );
            self.report(connection.span, message, &help);
            return None;
        };

        if runi_model::ir::KafkaUrl::parse(&found.url).is_some() {
            let message = format!(
                "`{}` is a Kafka connection, not a database connection",
                connection.text
            );
            self.report(
                connection.span,
                message,
                "write `type=kafka` and `topic=`, or name another connection",
            );
            return None;
        }

        self.check_system(&connection, &found.url)?;
        let location = DataLocation::in_database(&found.url, &connection.text, &table.text);
        if location.is_none() {
            self.report(
                table.span,
                format!("`{}` is not a valid table name", table.text),
                "write `name` or `schema.name`; a part with a dot needs double quotes, as in SQL",
            );
        }
        location
    }

    fn encryption_key(&mut self) -> Option<String> {
        let value = self.values.get("encryption_key").cloned()?;
        if is_secret_reference(&value.text) {
            return Some(value.text);
        }
        self.ctx.emit(literal_secret(value.span, "encryption_key"));
        self.is_valid = false;
        None
    }

    pub(super) fn nulls(&self) -> Vec<String> {
        self.values.get("nulls").map_or_else(
            || vec![String::new()],
            |value| value.text.split('|').map(str::to_owned).collect(),
        )
    }

    /// Reads `quote=`. `None` if it turns quoting off.
    fn quote(&mut self) -> Option<u8> {
        let value = self.values.get("quote").cloned();
        let Some(off) = value.filter(|value| matches!(value.text.as_str(), "none" | "")) else {
            return Some(self.character("quote", b'"'));
        };

        if self.kind == EndpointKind::Sink {
            self.report(
                off.span,
                "a sink cannot turn quoting off".to_owned(),
                "remove `quote=`; a sink only quotes the cells that need it",
            );
        }
        None
    }

    /// Reads `escape=`, which is a backslash or, as by default, the quote itself.
    fn backslash_escapes(&mut self, delimiter: u8, quote: Option<u8>) -> bool {
        let Some(value) = self.values.get("escape").cloned() else {
            return false;
        };

        let (message, help) = match (value.text.as_bytes(), quote) {
            _ if self.kind == EndpointKind::Sink => (
                "a sink has no argument `escape=`",
                "remove it; a sink doubles the quotes in a cell",
            ),
            (_, None) => (
                "`escape=` only applies to quoted cells, but quoting is off",
                "remove `escape=` or `quote=`",
            ),
            ([escape], Some(quote)) if *escape == quote => return false,
            (b"\\", _) if delimiter == b'\\' => (
                "`escape=` must differ from the delimiter",
                "remove `escape=`",
            ),
            (b"\\", _) => return true,
            _ => (
                "`escape=` must be a backslash or the quote character",
                r#"write `escape="\\"`"#,
            ),
        };
        self.report(value.span, message.to_owned(), help);
        false
    }

    fn null_padding(&mut self) -> bool {
        if self.kind == EndpointKind::Sink && self.values.contains_key("null_padding") {
            let message = "a sink has no argument `null_padding=`".to_owned();
            let help = "remove it; a sink writes all cells of a record";
            self.report_at("null_padding", message, help);
            return false;
        }
        self.boolean("null_padding", false)
    }

    fn character(&mut self, key: &str, default: u8) -> u8 {
        let Some(value) = self.values.get(key).cloned() else {
            return default;
        };
        match value.text.as_str() {
            "tab" | "\\t" => b'\t',
            text if text.len() == 1 && text.is_ascii() => {
                text.as_bytes().first().copied().unwrap_or(default)
            }
            text => {
                self.report(
                    value.span,
                    format!("`{key}` must be one character, not `{text}`"),
                    "write one ASCII character, or `tab`",
                );
                default
            }
        }
    }

    pub(super) fn boolean(&mut self, key: &str, default: bool) -> bool {
        let Some(value) = self.values.get(key).cloned() else {
            return default;
        };
        match value.text.as_str() {
            "true" => true,
            "false" => false,
            text => {
                self.report(
                    value.span,
                    format!("`{key}` must be `true` or `false`, not `{text}`"),
                    "write `true` or `false`",
                );
                default
            }
        }
    }

    /// Whether a source has `pushdown=false`. A plugin's option of that name is its own.
    pub(super) fn disables_pushdown(&mut self) -> bool {
        self.takes_pushdown() && !self.boolean(super::PUSHDOWN, true)
    }

    fn takes_pushdown(&self) -> bool {
        let ty = self.values.get("type");
        self.kind == EndpointKind::Source && ty.is_some_and(|ty| super::has_statistics(&ty.text))
    }

    /// Reads an option that only sinks have, and that is off by default.
    pub(super) fn sink_flag(&mut self, key: &str) -> bool {
        self.kind == EndpointKind::Sink && self.boolean(key, false)
    }

    /// Reads `compression=`. A value that the extension implies becomes `Auto`, so that stating it
    /// is not a change.
    pub(super) fn compression(&mut self, path: &str) -> Compression {
        let Some(value) = self.values.get("compression").cloned() else {
            return Compression::Auto;
        };
        let Some(compression) = Compression::parse(&value.text) else {
            let message = format!("unknown compression `{}`", value.text);
            self.report(
                value.span,
                message,
                "the compressions are `auto`, `none`, `gzip` and `zstd`",
            );
            return Compression::Auto;
        };
        compression.simplify(path)
    }

    /// `since=` and `lookback=` of a source.
    pub(super) fn since(&mut self, location: Option<&DataLocation>) -> Option<SinceArgument> {
        const COLUMN: &str = "name a cursor column, such as `since=updated_at`";
        if self.kind == EndpointKind::Sink {
            return None;
        }

        let since = self.values.get("since").cloned();
        let lookback = self.values.get("lookback").cloned();
        let is_column = since.as_ref().is_some_and(|since| since.text != "last");
        if let Some(lookback) = lookback.as_ref().filter(|_| !is_column) {
            self.report(
                lookback.span.clone(),
                "`lookback=` needs `since=` with a column".to_owned(),
                COLUMN,
            );
        }

        let since = since?;
        if !is_column {
            if location.is_some_and(|location| location.format.is_database()) {
                self.report(
                    since.span,
                    "`since=last` reads new files, but a database has none".to_owned(),
                    COLUMN,
                );
            }
            return Some(SinceArgument::Last);
        }

        let lookback = lookback.and_then(|lookback| {
            let text = &lookback.text;
            match (text.parse::<u64>(), text.parse::<Duration>()) {
                (Ok(values), _) => Some(CursorLookback::Values(values)),
                (_, Ok(time)) => Some(CursorLookback::Time(time)),
                (_, Err(why)) => {
                    let message =
                        format!("`lookback=` must be a duration or a number, not `{text}`");
                    self.report(lookback.span.clone(), message, &why.to_string());
                    None
                }
            }
        });

        Some(SinceArgument::Column(SinceColumn {
            name: since.text,
            lookback,
            span: since.span,
        }))
    }

    /// `copies=` of a source.
    pub(super) fn copies(
        &mut self,
        location: Option<&DataLocation>,
        is_stream: bool,
    ) -> Option<(CopyPolicy, DiagnosticSpan)> {
        let value = self.values.get("copies").cloned();
        let value = value.filter(|_| self.kind == EndpointKind::Source)?;

        let reads_new_files = self.values.get("since").is_some_and(|it| it.text == "last")
            && !is_stream
            && location.is_none_or(|location| !location.format.is_table());
        if !reads_new_files {
            let message = "`copies=` only applies to files that are read with `since=last`, and \
                           not as a stream";
            self.report(value.span, message.to_owned(), "remove `copies=`");
            return None;
        }

        let mut policies = CopyPolicy::ALL.into_iter();
        let Some(policy) = policies.find(|it| it.name() == value.text) else {
            let message = format!("`copies=` cannot be `{}`", value.text);
            self.report(value.span, message, "write `fail`, `skip` or `load`");
            return None;
        };
        Some((policy, value.span))
    }

    /// `time_travel=` of a sink with a Delta table.
    pub(super) fn time_travel(&mut self, location: Option<&DataLocation>) -> Option<Duration> {
        location
            .filter(|location| self.kind == EndpointKind::Sink && location.format.is_versioned())?;
        let value = self.values.get("time_travel").cloned()?;
        let (message, help) = match value.text.parse::<Duration>() {
            Ok(time) if time.ms >= 60_000 => return Some(time),
            Ok(_) => (
                "`time_travel=` must be at least `1m`".to_owned(),
                "choose a time that is longer than any read of the table".to_owned(),
            ),
            Err(why) => (
                format!("`time_travel=` must be a duration, not `{}`", value.text),
                why.to_string(),
            ),
        };
        self.report(value.span, message, &help);
        None
    }

    /// The mode of a sink. Reports arguments that belong to another one.
    pub(super) fn mode(&mut self, location: Option<&DataLocation>) -> SinkMode {
        if self.kind == EndpointKind::Source {
            return SinkMode::Overwrite;
        }
        if self
            .values
            .get("type")
            .is_some_and(|ty| ty.text == runi_model::ir::KAFKA)
        {
            return self.topic_mode();
        }
        if let Some((_, declared)) = self.plugin_type() {
            return if declared.is_connector {
                SinkMode::Append
            } else {
                SinkMode::Overwrite
            };
        }

        let value = self.values.get("mode").cloned();
        let known = value.as_ref().map(|value| {
            SinkMode::ALL
                .iter()
                .find(|(name, _)| *name == value.text)
                .map(|(_, mode)| *mode)
        });

        let mode = match (known, value) {
            (None | Some(Some(SinkMode::Overwrite)), _) => SinkMode::Overwrite,
            (Some(Some(mode)), Some(value)) => {
                let has_partitions = self.values.contains_key("partition");
                let adds_files =
                    self.ctx.is_stream.get() && mode == SinkMode::Append && !has_partitions;
                if let Some(location) = location.filter(|location| {
                    !(location.format.is_table()
                        || adds_files
                        || has_partitions && mode == SinkMode::Replace)
                }) {
                    let message = format!(
                        "`mode={}` needs a table, but this is a {} sink",
                        value.text,
                        location.format.name()
                    );
                    let help = match (has_partitions, mode) {
                        (true, _) => {
                            "write `type=delta`, which has partitions too; files can only \
                             replace whole partitions, with `mode=replace`"
                        }
                        (false, SinkMode::Replace) => {
                            "write `type=delta`, or replace whole partitions of files: \
                             `partition=day`"
                        }
                        (false, _) => {
                            "write `type=delta`; sinks that write files replace the whole output"
                        }
                    };
                    self.report(value.span, message, help);
                }
                mode
            }
            (Some(_), value) => {
                let names = quoted_list(&SinkMode::ALL.map(|(name, _)| name.to_owned()));
                let (text, span) = value.map_or_else(
                    || (String::new(), self.tag.clone()),
                    |value| (value.text, value.span),
                );
                self.report(
                    span,
                    format!("unknown mode `{text}`"),
                    &format!("the modes are {names}"),
                );
                return SinkMode::Overwrite;
            }
        };

        if let Some(location) = location {
            self.check_partition(&location.format);
            self.check_database_mode(&location.format, mode);
        }
        self.check_mode_arguments(mode);
        mode
    }

    /// Reports arguments that only apply to other modes.
    fn check_mode_arguments(&mut self, mode: SinkMode) {
        let own = [
            (
                "delete",
                &[SinkMode::Merge, SinkMode::History][..],
                "`mode=merge` or `mode=history`",
            ),
            ("by", &[SinkMode::Replace], "`mode=replace`"),
            (
                "retract",
                &[SinkMode::Merge, SinkMode::History, SinkMode::Replace],
                "`mode=merge`, `mode=history` or `mode=replace`",
            ),
            ("allow_overlap", &[SinkMode::Replace], "`mode=replace`"),
            (
                "allow_new_writer",
                &[SinkMode::Append, SinkMode::Replace],
                "`mode=append` or `mode=replace`",
            ),
            (
                "allow_late",
                &[SinkMode::Merge, SinkMode::History, SinkMode::Replace],
                "`mode=merge`, `mode=history` or `mode=replace`",
            ),
            (
                "deletion_vectors",
                &[SinkMode::Merge, SinkMode::History, SinkMode::Replace],
                "`mode=merge`, `mode=history` or `mode=replace`",
            ),
        ];

        for (name, modes, needed) in own {
            if let Some(value) = self
                .values
                .get(name)
                .filter(|_| !modes.contains(&mode))
                .cloned()
            {
                self.report(
                    value.span,
                    format!("`{name}=` needs {needed}"),
                    &format!("add it, or remove `{name}=`"),
                );
            }
        }
    }

    /// Reports what cannot be combined with `partition=`.
    fn check_partition(&mut self, format: &StorageFormat) {
        let Some(span) = self.values.get("partition").map(|value| value.span.clone()) else {
            return;
        };

        let (message, help) = match format {
            _ if format.is_versioned() => return,
            _ if format.is_database() => (
                "`partition=` needs files or a Delta table",
                "write `type=delta`, or remove `partition=`",
            ),
            StorageFormat::Csv(CsvDialect { header: false, .. }) => (
                "`partition=` needs a header, which tells readers the columns that the files have",
                "remove `header=false`",
            ),
            _ if self.values.contains_key("by") => (
                "files are replaced by their partitions, and not by `by=`",
                "remove `by=`, or write `type=delta`",
            ),
            _ if self.values.contains_key("on") => (
                "the quarantine has no partitions",
                "remove `partition=`; for a file of each interval, write `${start}` in the path",
            ),
            _ => return,
        };

        self.report(span, message.to_owned(), help);
    }

    /// Reports overrides of the arguments that define a scenario, which are the same in all
    /// environments.
    pub(super) fn report_fixed_overrides(&mut self) {
        let environment = self.ctx.lookup.environment();
        let Some(overrides) = self.kind.rebinding(environment, self.slug, self.name) else {
            return;
        };

        let fixed: &[&str] = match self.kind {
            EndpointKind::Source => &["contract"],
            EndpointKind::Sink => &["contract", "name", "on"],
        };
        for key in fixed {
            if overrides.args.contains_key(*key) {
                self.report(
                    self.tag.clone(),
                    format!(
                        "the environment `{}` cannot override `{key}=` of `{}`",
                        environment.name, self.name
                    ),
                    "remove it from `Runi.toml`, and set it in the scenario",
                );
            }
        }
    }

    /// Reports arguments that the connector does not have.
    pub(super) fn report_unknown(&mut self, location: &DataLocation) {
        let ty = self
            .values
            .get("type")
            .map(|value| value.text.clone())
            .unwrap_or_default();

        let mut known: Vec<&str> = match self.kind {
            EndpointKind::Source => {
                vec!["type", "contract", "since", "lookback", "copies", "stream"]
            }
            EndpointKind::Sink => vec![
                "type",
                "contract",
                "on",
                "name",
                "mode",
                "by",
                "delete",
                "partition",
                "metadata",
                "allow_empty",
                "allow_overlap",
                "allow_late",
                "allow_new_writer",
                "per_batch",
                "retract",
            ],
        };
        if self.kind == EndpointKind::Sink && ty == "delta" {
            known.extend(["deletion_vectors", "time_travel"]);
        }
        if self.takes_http_arguments(location) {
            known.extend(super::http::ARGUMENTS);
        }
        if self.takes_pushdown() {
            known.push(super::PUSHDOWN);
        }
        // A topic has its own `key=`.
        if self.kind == EndpointKind::Sink && ty != runi_model::ir::KAFKA {
            known.push("key");
        }
        known.extend(
            ConnectorType::find(&ty)
                .into_iter()
                .flat_map(|ty| ty.arguments)
                .map(|(name, _)| name),
        );
        known.extend(super::shapes::names(self.kind, &ty));
        if let Some((_, declared)) = self.plugin_type() {
            known.extend(
                declared
                    .options
                    .iter()
                    .chain(&declared.secrets)
                    .map(String::as_str)
                    .chain(["path"]),
            );
        }

        let names: Vec<String> = known.iter().map(|name| (*name).to_owned()).collect();
        let unknown: Vec<(String, DiagnosticSpan)> = self
            .values
            .iter()
            .filter(|(key, _)| !known.contains(&key.as_str()))
            .map(|(key, value)| (key.clone(), value.span.clone()))
            .collect();
        for (key, span) in unknown {
            let help = match super::shapes::equivalent_argument(&key)
                .filter(|own| known.contains(own))
                .or_else(|| nearest(&key, &names))
            {
                Some(near) => format!("did you mean `{near}=`?"),
                None if super::shapes::names(EndpointKind::Source, &ty).contains(&key.as_str()) => {
                    "only a source has it; remove it".to_owned()
                }
                None => format!("`{ty}` takes {}", names.join(", ")),
            };
            self.report(span, format!("`{ty}` has no argument `{key}=`"), &help);
        }
    }
}

/// Describes the part of a URL that can hold credentials, without quoting it. Such a part is never
/// sent, but would appear in messages and run logs.
pub(crate) fn embedded_credentials(path: &str) -> Option<&'static str> {
    let scheme = scheme(path).filter(|scheme| OBJECT_SCHEMES.contains(scheme))?;
    // Azure writes `abfss://container@account…`.
    let is_container =
        |user: &str| matches!(scheme, "az" | "abfs" | "abfss") && !user.contains(':');

    userinfo(path)
        .filter(|user| !is_container(user))
        .map(|_| "the address must not contain a user or a password")
}

#[cfg(test)]
mod tests {
    use super::embedded_credentials;

    #[test]
    fn credentials_in_addresses_are_found() {
        for path in [
            "http://ann:secret@host/a.csv",
            "http://ann:sec/ret@host/a.csv",
            "https://token@host/a.csv",
            "s3://key:secret@bucket/a.csv",
            "abfss://container:secret@account.dfs.core.windows.net/a.csv",
        ] {
            assert!(embedded_credentials(path).is_some(), "{path}");
        }

        for path in [
            "abfss://container@account.dfs.core.windows.net/a.csv",
            "http://host:8080/@ann/a.csv",
            "http://[::1]/@ann/a.csv",
            "s3://bucket/a@b/day-?.csv",
            "data/a@b.csv",
        ] {
            assert_eq!(embedded_credentials(path), None, "{path}");
        }
    }
}
