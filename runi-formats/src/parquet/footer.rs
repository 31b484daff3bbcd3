//! Reads the [footers](https://parquet.apache.org/docs/file-format/metadata/) of Parquet files.

use super::{ColumnMapping, int96};
use crate::detect::explain_file;
use crate::typed::guarded;
use arrow::datatypes::{DataType, Field, Schema};
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::ParquetError;
use parquet::file::column_crypto_metadata::ColumnCryptoMetaData;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::file::reader::{ChunkReader, Length};
use runi_io::source::{DataFile, OpenFile, SourceSpec};
use runi_io::{StorageError, library_message};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::thread;

/// How many footers are read at a time. The threads mostly wait for an object store, so this does
/// not depend on the number of cores.
const CONCURRENCY: usize = 16;

/// How many bytes at the end of a remote file are fetched first. A longer footer takes a second
/// request.
const TAIL_BYTES: u64 = 64 << 10;

/// The maximum number of rows in a row group. Readers allocate a bit for each row that it claims.
const MAX_GROUP_ROWS: i64 = (1 << 31) - 1;

/// Reads the footers of `files` concurrently, and returns them in the same order. Text and binary
/// columns become Arrow views, because the engine uses them everywhere.
///
/// # Errors
/// The error of the first file in `files` that cannot be read or is not valid Parquet.
pub fn read_footers(
    spec: &SourceSpec<'_>,
    files: &[DataFile],
) -> Result<Vec<ArrowReaderMetadata>, StorageError> {
    read_table_footers(spec, files, &ColumnMapping::default())
}

/// As [`read_footers`], for the data files of a table. Their fields get their logical names.
///
/// # Errors
/// As [`read_footers`] and [`ColumnMapping::to_logical`].
pub fn read_table_footers(
    spec: &SourceSpec<'_>,
    files: &[DataFile],
    mapping: &ColumnMapping,
) -> Result<Vec<ArrowReaderMetadata>, StorageError> {
    let footers: Vec<_> = files.iter().map(|_| OnceLock::new()).collect();
    let next = AtomicUsize::new(0);

    // Files are claimed in order, so an error only leaves later files unread.
    let work = || {
        loop {
            let index = next.fetch_add(1, Relaxed);
            let Some((file, footer)) = files.get(index).zip(footers.get(index)) else {
                return;
            };
            if footer
                .get_or_init(|| read_footer(spec, file, mapping))
                .is_err()
            {
                next.store(files.len(), Relaxed);
            }
        }
    };

    thread::scope(|scope| {
        for _ in 1..files.len().min(CONCURRENCY) {
            // If a thread cannot be started, the others do its work.
            if thread::Builder::new().spawn_scoped(scope, work).is_err() {
                break;
            }
        }
        work();
    });

    footers
        .into_iter()
        .filter_map(OnceLock::into_inner)
        .collect()
}

fn read_footer(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    mapping: &ColumnMapping,
) -> Result<ArrowReaderMetadata, StorageError> {
    let tail = file.bytes.saturating_sub(TAIL_BYTES)..file.bytes;
    let open = file.open_range(tail, file.bytes)?;
    let bad = |error: ParquetError| {
        if let Some(failure) = open.read_failure() {
            return StorageError::io("read", file.path())(failure);
        }

        let problem = match spec.key {
            Some(key) if is_encrypted(&open) => {
                let reference = key.reference();
                format!(
                    "cannot be decrypted with `{reference}`: it was written with another key, or \
                     changed; name its key with `encryption_key=`"
                )
            }
            _ => explain_file(spec, file).unwrap_or_else(|| {
                format!("cannot be read as Parquet: {}", library_message(&error))
            }),
        };
        spec.bad_input(&file.name, problem)
    };

    guarded(spec.name, &file.name, || {
        let options = match spec.key {
            Some(key) => ArrowReaderOptions::new()
                .with_file_decryption_properties(key.decryption().map_err(bad)?),
            None => ArrowReaderOptions::new(),
        };
        let metadata = ArrowReaderMetadata::load(&open, options.clone())
            .and_then(|footer| mapping.to_logical(footer))
            .and_then(int96::in_microseconds)
            .map_err(bad)?;
        check_columns(spec, file, &metadata)?;
        check_row_counts(spec, file, metadata.metadata())?;

        let fields: Vec<Field> = metadata
            .schema()
            .fields()
            .iter()
            .map(|field| as_view(field))
            .collect();
        let wanted = Arc::new(Schema::new_with_metadata(
            fields,
            metadata.schema().metadata().clone(),
        ));
        // Some encodings cannot be read as views. These columns are cast later.
        Ok(ArrowReaderMetadata::try_new(
            Arc::clone(metadata.metadata()),
            options.with_schema(wanted),
        )
        .unwrap_or(metadata))
    })
}

/// Whether the footer of a file is encrypted.
fn is_encrypted(file: &OpenFile) -> bool {
    let start = file.len().saturating_sub(4);
    file.get_bytes(start, 4)
        .is_ok_and(|magic| magic.as_ref() == b"PARE")
}

/// Rejects encryption modes that other writers use: per-column keys, and a plaintext footer when no
/// key is given.
fn check_columns(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    metadata: &ArrowReaderMetadata,
) -> Result<(), StorageError> {
    let columns = metadata
        .metadata()
        .row_groups()
        .iter()
        .flat_map(RowGroupMetaData::columns);
    for (column, crypto) in columns
        .filter_map(|column| Some((column.column_path().string(), column.crypto_metadata()?)))
    {
        if matches!(crypto, ColumnCryptoMetaData::ENCRYPTION_WITH_COLUMN_KEY(_)) {
            let problem = format!(
                "has a key of its own for `{column}`, which is not supported; write it with one \
                 key for all columns"
            );
            return Err(spec.bad_input(&file.name, problem));
        }
        if spec.key.is_none() {
            let problem = format!(
                "has the encrypted column `{column}`; read it with `encryption_key=\"secret://…\"`"
            );
            return Err(spec.bad_input(&file.name, problem));
        }
    }

    Ok(())
}

/// Rejects row counts that contradict each other, because `count(*)` decodes no page.
fn check_row_counts(
    spec: &SourceSpec<'_>,
    file: &DataFile,
    metadata: &ParquetMetaData,
) -> Result<(), StorageError> {
    let groups = metadata.row_groups();
    if groups.iter().any(|group| group.num_rows() > MAX_GROUP_ROWS) {
        let problem = format!(
            "claims more than {MAX_GROUP_ROWS} rows for one row group; write the file again with \
             smaller row groups"
        );
        return Err(spec.bad_input(&file.name, problem));
    }

    let counts = groups.iter().map(RowGroupMetaData::num_rows);
    let sum = counts.fold(0, i64::saturating_add);
    let total = metadata.file_metadata().num_rows();

    // Some early writers left the total at zero.
    if (total == sum || total == 0) && groups.iter().all(has_consistent_counts) {
        return Ok(());
    }
    let problem = "is damaged: the row counts in its footer contradict each other";
    Err(spec.bad_input(&file.name, problem))
}

/// Whether each column has one value for each row, or at least one if it is repeated. Nulls and
/// empty lists count as values.
fn has_consistent_counts(group: &RowGroupMetaData) -> bool {
    let rows = group.num_rows();
    rows >= 0
        && group.columns().iter().all(|chunk| {
            let is_repeated = chunk.column_descr().max_rep_level() > 0;
            chunk.num_values() == rows || is_repeated && chunk.num_values() > rows
        })
}

fn as_view(field: &Field) -> Field {
    let inner = |field: &Arc<Field>| Arc::new(as_view(field));
    let ty = match field.data_type() {
        DataType::Dictionary(_, value) => value.as_ref(),
        other => other,
    };
    let view = match ty {
        DataType::Utf8 | DataType::LargeUtf8 => DataType::Utf8View,
        DataType::Binary | DataType::LargeBinary => DataType::BinaryView,
        DataType::List(item) => DataType::List(inner(item)),
        DataType::LargeList(item) => DataType::LargeList(inner(item)),
        DataType::FixedSizeList(item, size) => DataType::FixedSizeList(inner(item), *size),
        DataType::Map(entries, sorted) => DataType::Map(inner(entries), *sorted),
        DataType::Struct(parts) => DataType::Struct(parts.iter().map(inner).collect()),
        _ => return field.clone(),
    };
    field.clone().with_data_type(view)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Int64Array, RecordBatch};
    use bytes::Bytes;
    use parquet::arrow::ArrowWriter;
    use runi_io::source::ReadOptions;
    use runi_model::ir::{DataLocation, StorageFormat};
    use std::path::Path;

    fn file(name: &str, content: Vec<u8>) -> DataFile {
        DataFile::fixed(name, content.len() as u64, Bytes::from(content))
    }

    /// Files with 1 to 50 rows.
    fn files() -> Vec<DataFile> {
        let with_rows = |rows: i64| {
            let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(0..rows));
            let batch = RecordBatch::try_from_iter([("id", ids)]).unwrap();
            let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
            writer.write(&batch).unwrap();
            file("valid.parquet", writer.into_inner().unwrap())
        };
        (1..=50).map(with_rows).collect()
    }

    fn row_counts(files: &[DataFile]) -> Result<Vec<i64>, StorageError> {
        let location = DataLocation::new("*.parquet", StorageFormat::parquet());
        let spec = SourceSpec::of("rows", &location, None, Path::new("."));
        Ok(read_footers(&spec, files)?
            .iter()
            .map(|footer| footer.metadata().file_metadata().num_rows())
            .collect())
    }

    /// A file with 77 rows, whose footer claims these numbers of values in its column, of rows in
    /// its row group, and of rows in total.
    fn claiming(counts: [u64; 3]) -> DataFile {
        // An `i64` field in the Thrift compact protocol, whose ID follows that of the previous one.
        let field = |count: u64| {
            let (mut bytes, mut rest) = (vec![0x16], count << 1);
            while rest > 0x7f {
                bytes.push(rest.to_le_bytes()[0] | 0x80);
                rest >>= 7;
            }
            bytes.push(rest.to_le_bytes()[0]);
            bytes
        };

        let ids: ArrayRef = Arc::new(Int64Array::from_iter_values(1000..1077));
        let batch = RecordBatch::try_from_iter([("id", ids)]).unwrap();
        let mut writer = ArrowWriter::try_new(Vec::new(), batch.schema(), None).unwrap();
        writer.write(&batch).unwrap();
        let mut content = writer.into_inner().unwrap();

        let end = content.len() - 8;
        let length = u32::from_le_bytes(content[end..end + 4].try_into().unwrap());
        let start = end - length as usize;
        let mut footer = content[start..end].to_vec();

        let [values, rows, total] = counts;
        let (stored, mut from) = (field(77), 0_usize);
        for count in [total, values, rows] {
            let mut windows = footer[from..].windows(stored.len());
            let at = from + windows.position(|bytes| bytes == stored).unwrap();
            footer.splice(at..at + stored.len(), field(count));
            from = at + field(count).len();
        }

        content.truncate(start);
        content.extend(&footer);
        content.extend(u32::try_from(footer.len()).unwrap().to_le_bytes());
        content.extend(b"PAR1");
        file("claims.parquet", content)
    }

    #[test]
    fn contradictory_row_counts_are_rejected() {
        assert_eq!(row_counts(&[claiming([77, 77, 77])]).unwrap(), [77]);
        assert_eq!(row_counts(&[claiming([77, 77, 0])]).unwrap(), [0]);

        for counts in [[77, 77, 900], [77, 900, 900], [77, 3, 3], [900, 900, 77]] {
            let message = row_counts(&[claiming(counts)]).unwrap_err().to_string();
            assert!(message.contains("contradict"), "{counts:?}: {message}");
        }
    }

    #[test]
    fn a_huge_row_group_is_rejected() {
        let error = row_counts(&[claiming([1 << 38; 3])]).unwrap_err();
        assert!(error.to_string().contains("smaller row groups"), "{error}");
    }

    #[test]
    fn opening_allocates_nothing_for_each_claimed_batch() {
        let rows = MAX_GROUP_ROWS.cast_unsigned();
        let location = DataLocation::new("*.parquet", StorageFormat::parquet());
        let spec = SourceSpec::of("rows", &location, None, Path::new("."));
        let files = (0..1000).map(|_| claiming([rows; 3])).collect();

        let opened = crate::parquet::read::open(&spec, files, &ReadOptions::default()).unwrap();

        assert_eq!(opened.rows, Some(1000 * rows));
        assert!(opened.reader.next().unwrap().is_some());
    }

    #[test]
    fn footers_are_in_the_order_of_their_files() {
        assert_eq!(row_counts(&files()).unwrap(), Vec::from_iter(1..=50_i64));
    }

    #[test]
    fn the_error_is_that_of_the_first_invalid_file() {
        let mut files = files();
        for (index, invalid) in files.iter_mut().enumerate().skip(20) {
            *invalid = file(&format!("part-{index}.parquet"), vec![0; 100]);
        }

        let message = row_counts(&files).unwrap_err().to_string();

        assert!(message.contains("part-20.parquet"), "{message}");
    }
}
