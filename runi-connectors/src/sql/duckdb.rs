//! DuckDB files, through the `duckdb` CLI. Statements are sent to its stdin, and rows are exchanged
//! as Parquet files.
//!
//! A database file is untrusted. The process therefore loads no extensions, and can only access the
//! database and its own directory. The file is attached to an empty database, so that its macros
//! cannot shadow functions.

use super::endpoint::JOURNALS;
use super::session::{
    ColumnDomain, DUPLICATE, ROWS, ReferencingTable, RelationColumn, RowCallback, SessionAccess,
    SqlRelation, SqlSession, StagedColumn, StagedRows, create_rows, query_references,
    query_strings, rejected, rename_advice,
};
use super::values;
use runi_io::StorageError;
use runi_io::temp::TempDirectory;
use runi_model::diagnostics::databases::NO_DUCKDB;
use runi_model::ir::TableName;
use runi_model::sql::{literal, quote_name};
use runi_model::types::{DataType, TimeUnit};
use std::fs::File;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};

/// The files in the working directory of the process.
const INIT: &str = "init.sql";
const ERRORS: &str = "errors.txt";
const RESULT: &str = "result.parquet";
const STAGED: &str = "staged.parquet";

/// The line that the process prints after each statement. On an error, it exits instead.
const DONE: &str = "runi:done";

const DEFAULT_CATALOG: &str = "db";

/// The names that DuckDB already uses for catalogs and schemas.
const RESERVED_CATALOGS: [&str; 6] = [
    "information_schema",
    "main",
    "memory",
    "pg_catalog",
    "system",
    "temp",
];

#[derive(Debug)]
pub(super) struct DuckDbSession {
    process: Child,
    output: BufReader<ChildStdout>,
    /// Only this user can read it.
    directory: PathBuf,
    /// The name under which the file is attached.
    catalog: String,
    _parent: TempDirectory,
}

impl DuckDbSession {
    /// Starts the process. `root` is the workspace, and `display_name` the address of the table.
    pub(super) fn start(root: &Path, display_name: &str) -> Result<Self, StorageError> {
        let parent = TempDirectory::create(root)?;
        let directory = parent.path().join("duckdb");
        let created = runi_state::create_private_directory(&directory)
            .and_then(|()| File::create(directory.join(INIT)));
        let errors = created
            .and_then(|_| File::create(directory.join(ERRORS)))
            .map_err(StorageError::io("create", &directory))?;

        // A relative directory in `PATH` could resolve to a binary in the workspace.
        let paths = std::env::var_os("PATH").unwrap_or_default();
        let name = format!("duckdb{}", std::env::consts::EXE_SUFFIX);
        let path = std::env::split_paths(&paths)
            .map(|path| path.join(&name))
            .find(|path| path.is_absolute() && path.is_file());
        let path = path.ok_or_else(|| {
            StorageError::environment(
                NO_DUCKDB.id,
                format!(
                    "`{display_name}` needs the program `duckdb`, which is \
             not in `PATH`; install it with `pip install duckdb-cli`, and run outside of a \
             cluster"
                ),
            )
        })?;

        let mut command = Command::new(&path);
        command
            .args(["-batch", "-bail", "-list", "-init", INIT])
            .current_dir(&directory)
            .env("TZ", "UTC");
        // A terminal signal must not abort a commit. The process exits when its stdin closes.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors)
            .spawn()
            .map_err(StorageError::io("start", path))?;

        let output = process
            .stdout
            .take()
            .ok_or_else(|| StorageError::bug("cannot start `duckdb`", "it has no output"))?;
        Ok(Self {
            process,
            output: BufReader::new(output),
            directory,
            catalog: DEFAULT_CATALOG.to_owned(),
            _parent: parent,
        })
    }

    /// Opens the database, and starts a transaction.
    pub(super) fn attach(mut self, path: &Path, access: SessionAccess) -> io::Result<Self> {
        let text = |path: &Path| {
            path.to_str()
                .map(str::to_owned)
                .ok_or_else(|| io::Error::other("the path is not UTF-8"))
        };
        let (file, directory) = (text(path)?, text(&self.directory)?);
        let files: Vec<String> = JOURNALS
            .into_iter()
            .chain([""])
            .map(|suffix| literal(&format!("{file}{suffix}")))
            .collect();

        let settings = [
            "autoinstall_known_extensions = false".to_owned(),
            "autoload_known_extensions = false".to_owned(),
            "allow_community_extensions = false".to_owned(),
            format!(
                "temp_directory = {}",
                literal(&format!("{directory}/spill"))
            ),
            format!(
                "allowed_directories = [{}]",
                literal(&format!("{directory}/"))
            ),
            format!("allowed_paths = [{}]", files.join(", ")),
            "enable_external_access = false".to_owned(),
            "lock_configuration = true".to_owned(),
        ];
        let old = |error| {
            io::Error::other(format!(
                "the program `duckdb` does not work, or is older than version 1.2: {error}"
            ))
        };
        self.execute(&settings.map(|setting| format!("set {setting}")).join("; "))
            .map_err(old)?;

        let mut mode = "";
        if access == SessionAccess::Read {
            mode = ", read_only";
            // Views name their tables with the catalog, which DuckDB calls after the file.
            let name = path.file_name().and_then(|name| name.to_str());
            let stem = name.and_then(|name| name.split('.').find(|part| !part.is_empty()));
            let is_usable = |stem: &&str| {
                !RESERVED_CATALOGS.contains(&stem.to_lowercase().as_str())
                    && !stem.contains(char::is_control)
            };
            stem.filter(is_usable)
                .unwrap_or(DEFAULT_CATALOG)
                .clone_into(&mut self.catalog);
        }

        self.execute(&format!(
            "attach {} as {} (type duckdb{mode}); begin",
            literal(&file),
            quote_name(&self.catalog)
        ))?;
        Ok(self)
    }

    /// The error that the process exited with. Many messages quote values, so only some error
    /// classes are passed on.
    fn error(&mut self) -> io::Error {
        let status = self.end();
        let text = std::fs::read(self.directory.join(ERRORS)).unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let Some((class, message)) = text.lines().find_map(|line| line.split_once(" Error: "))
        else {
            return io::Error::other(format!(
                "the program `duckdb` has ended: {}",
                status.map_or_else(|error| error.to_string(), |it| it.to_string())
            ));
        };

        match class {
            "IO" if message.contains("lock on file")
                || message.contains("being used by another process") =>
            {
                ErrorKind::ResourceBusy.into()
            }
            "IO" | "Permission" | "Serialization" | "Out of Memory" => {
                io::Error::other(message.to_owned())
            }
            "Catalog" | "Binder" | "Dependency" => rejected(message),
            "Constraint" | "TransactionContext"
                if message.to_ascii_lowercase().contains("duplicate key") =>
            {
                rejected(DUPLICATE)
            }
            "Constraint" if message.starts_with("NOT NULL") || message.starts_with("CHECK") => {
                rejected(message)
            }
            "Constraint" => {
                rejected("a row breaks a constraint of the table, such as a foreign key")
            }
            "Conversion" | "Out of Range" | "Invalid Input" => {
                rejected("a value does not fit the type of its column")
            }
            _ => io::Error::other(format!("DuckDB reports an error of the class `{class}`")),
        }
    }

    /// Waits until the process has exited and closed the file.
    fn end(&mut self) -> io::Result<std::process::ExitStatus> {
        drop(self.process.stdin.take());
        self.process.wait()
    }
}

impl Drop for DuckDbSession {
    fn drop(&mut self) {
        if let Err(error) = self.end() {
            tracing::debug!(%error, "cannot wait for the end of `duckdb`");
        }
    }
}

/// The condition for the rows of a function such as `duckdb_columns()` that are about a table.
/// `name` is the column with its name.
fn catalog_filter(catalog: &str, table: &TableName, name: &str) -> String {
    let schema = literal(if table.schema.is_empty() {
        "main"
    } else {
        &table.schema
    });
    format!(
        "database_name = {} and lower(schema_name) = lower({schema}) and lower({name}) = \
         lower({})",
        literal(catalog),
        literal(&table.name)
    )
}

impl SqlSession for DuckDbSession {
    fn execute(&mut self, sql: &str) -> io::Result<()> {
        // The CLI would run a line that starts with a dot as a command, such as `.shell`.
        if sql.contains(char::is_control) {
            return Err(rejected(
                "a name has a line break or another control character; rename it",
            ));
        }
        let sent = self
            .process
            .stdin
            .as_mut()
            .map(|input| input.write_all(format!("{sql};\n.print {DONE}\n").as_bytes()));
        let mut line = Vec::new();
        while matches!(sent, Some(Ok(()))) && self.output.read_until(b'\n', &mut line)? > 0 {
            if line.trim_ascii_end() == DONE.as_bytes() {
                return Ok(());
            }
            line.clear();
        }
        Err(self.error())
    }

    fn query(&mut self, sql: &str, each: &mut RowCallback<'_>) -> io::Result<()> {
        self.execute(&format!("copy ({sql}) to '{RESULT}' (format parquet)"))?;
        let path = self.directory.join(RESULT);
        values::each_batch(&path, |batch| values::each_text_row(&batch, each))?;
        std::fs::remove_file(path)
    }

    fn stage(&mut self, rows: &StagedRows<'_>, columns: &[StagedColumn<'_>]) -> io::Result<()> {
        create_rows(self, columns)?;
        let path = self.directory.join(STAGED);
        std::fs::hard_link(rows.path, &path)
            .or_else(|_| std::fs::copy(rows.path, &path).map(drop))?;
        self.execute(&format!(
            "insert into {ROWS} select * from read_parquet('{STAGED}', hive_partitioning = false)"
        ))?;
        std::fs::remove_file(path)
    }

    fn tables(&mut self) -> io::Result<Vec<TableName>> {
        let query = format!(
            "select nullif(schema_name, 'main'), table_name from duckdb_tables() where \
             database_name = {}",
            literal(&self.catalog)
        );
        let found = query_strings(self, &query)?;
        Ok(found
            .into_iter()
            .map(|[schema, name]| TableName { schema, name })
            .collect())
    }

    fn describe(&mut self, table: &TableName) -> io::Result<Option<SqlRelation>> {
        let of_table = catalog_filter(&self.catalog, table, "table_name");
        let of_view = catalog_filter(&self.catalog, table, "view_name");
        let query = format!(
            "select 'table' from duckdb_tables() where {of_table} union all select 'view' from \
             duckdb_views() where {of_view}"
        );
        let Some([kind]) = query_strings(self, &query)?.pop() else {
            return Ok(None);
        };

        // The query of a view is as confined as any other: it cannot read files or load code.
        let mut relation = SqlRelation {
            read_only_reason: (kind != "table").then_some("it is a view; write to a table"),
            ..SqlRelation::default()
        };
        let query = format!(
            "select column_name, data_type, not is_nullable, column_default is not null from \
             duckdb_columns() where {of_table} order by column_index"
        );
        for [name, declared, required, default] in query_strings(self, &query)? {
            let ty = declared.to_ascii_lowercase();
            let values = match ty.trim_start_matches('u') {
                "tinyint" | "smallint" | "integer" | "bigint" => ColumnDomain::Integers,
                "date" => ColumnDomain::Dates,
                "timestamp" => ColumnDomain::LocalTimes,
                "timestamp with time zone" => ColumnDomain::Instants,
                _ => ColumnDomain::Other,
            };
            // These values could not be parsed as a `boolean` or a `time`.
            let declared = if ty == "bit" || ty == "time with time zone" {
                "VARCHAR".to_owned()
            } else {
                declared
            };
            let (is_required, has_default) = (required == "true", default == "true");
            relation.columns.push(RelationColumn {
                name,
                ty,
                declared,
                values,
                is_required,
                has_default,
                ..RelationColumn::default()
            });
        }

        let keys = |kind: &str| {
            format!(
                "select constraint_index, unnest(constraint_column_names) from \
                 duckdb_constraints() where {of_table} and constraint_type = '{kind}'"
            )
        };
        relation.primary_key = query_strings(self, &keys("PRIMARY KEY"))?
            .into_iter()
            .map(|[_, name]| name)
            .collect();
        relation.add_unique(&query_strings(self, &keys("UNIQUE"))?);
        Ok(Some(relation))
    }

    /// DuckDB's foreign keys never cascade, and stay within one schema.
    fn referencing_tables(&mut self, table: &TableName) -> io::Result<Vec<ReferencingTable>> {
        let query = format!(
            "select table_name, 'RESTRICT' from duckdb_constraints() where constraint_type = \
             'FOREIGN KEY' and {}",
            catalog_filter(&self.catalog, table, "referenced_table")
        );
        query_references(self, &query)
    }

    fn retype_advice(&self, table: &str, _column: &RelationColumn, _ty: &str) -> String {
        // Only this session has attached the file under this name.
        let prefix = format!("{}.", quote_name(&self.catalog));
        rename_advice(table.strip_prefix(&prefix).unwrap_or(table))
    }

    fn name(&self, table: &TableName) -> String {
        format!(
            "{}.{}.{}",
            quote_name(&self.catalog),
            quote_name(if table.schema.is_empty() {
                "main"
            } else {
                &table.schema
            }),
            quote_name(&table.name)
        )
    }

    fn column_type(&self, ty: &DataType) -> String {
        match ty {
            DataType::Boolean => "boolean",
            DataType::Int8 => "tinyint",
            DataType::Int16 => "smallint",
            DataType::Int32 => "integer",
            DataType::Int64 => "bigint",
            DataType::UInt8 => "utinyint",
            DataType::UInt16 => "usmallint",
            DataType::UInt32 => "uinteger",
            DataType::UInt64 => "ubigint",
            DataType::Float32 => "float",
            DataType::Float64 => "double",
            DataType::Decimal { precision, scale } => {
                return format!("decimal({precision},{scale})");
            }
            DataType::Binary => "blob",
            DataType::Json => "json",
            DataType::Date => "date",
            DataType::Time => "time",
            DataType::Timestamp { zone: Some(_), .. } => "timestamp with time zone",
            DataType::Timestamp {
                unit: TimeUnit::Nanosecond,
                ..
            } => "timestamp_ns",
            DataType::Timestamp { .. } => "timestamp",
            DataType::List(item) => return format!("{}[]", self.column_type(item)),
            DataType::Map(key, value) => {
                return format!(
                    "map({}, {})",
                    self.column_type(key),
                    self.column_type(value)
                );
            }
            DataType::Struct(parts) => {
                let parts: Vec<String> = parts
                    .iter()
                    .map(|(name, ty)| format!("{} {}", quote_name(name), self.column_type(ty)))
                    .collect();
                return format!("struct({})", parts.join(", "));
            }
            _ => "varchar",
        }
        .to_owned()
    }

    fn selected(&self, column: &RelationColumn) -> io::Result<String> {
        let name = quote_name(&column.name);
        let ty = &column.ty;
        let is_nested = ty.ends_with(']') || ty.starts_with("struct(") || ty.starts_with("map(");
        if is_nested
            && ["blob[", "blob,", "blob)"]
                .iter()
                .any(|blob| ty.contains(blob))
        {
            return Err(rejected(format!(
                "the column `{}` has bytes in a list, a struct or a map; leave it out of the \
                 contract",
                column.name
            )));
        }
        // Parquet would round the widest integers, and has no infinite dates.
        Ok(match ty.as_str() {
            "blob" => name,
            _ if is_nested => format!("to_json({name})::varchar"),
            _ => format!("{name}::varchar"),
        })
    }

    fn equal(&self, column: &RelationColumn, left: &str, right: &str) -> String {
        if column.ty == "varchar" {
            format!("encode({left}) = encode({right}::varchar)")
        } else {
            format!("{left} = {right}")
        }
    }

    fn fingerprint(&self, columns: &[&RelationColumn]) -> String {
        let parts: Vec<String> = columns
            .iter()
            .map(|column| {
                format!(
                    "coalesce(sha256({}::varchar), '')",
                    quote_name(&column.name)
                )
            })
            .collect();
        format!("sha256({})", parts.join(" || ',' || "))
    }
}
