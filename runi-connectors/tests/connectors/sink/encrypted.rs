//! Parquet files that are encrypted with a key of the environment.

use super::support::{commit_outputs, open, parquet, read_parquet, rows, schema, spec, write};
use crate::source::{contract, field};
use arrow::array::{Int64Array, RecordBatch};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::encryption::decrypt::FileDecryptionProperties;
use parquet::encryption::encrypt::{EncryptionPropertiesBuilder, FileEncryptionProperties};
use parquet::file::properties::WriterProperties;
use runi_connectors::file_connectors;
use runi_io::StorageError;
use runi_io::connector::Connectors;
use runi_io::secret::SecretOrigin;
use runi_io::source::{ReadOptions, SourceSpec};
use runi_model::ir::{DataLocation, StorageFormat};
use runi_model::types::DataType;
use std::fs::File;
use std::path::Path;
use tempfile::tempdir;

const KEY: [u8; 32] = *b"0123456789abcdef0123456789ABCDEF";

/// Connectors for which `secret://keys/NAME` is the file `NAME`.
fn connectors(root: &Path) -> Connectors {
    std::fs::write(root.join("ours"), hex::encode(KEY)).unwrap();
    std::fs::write(root.join("other"), "00".repeat(32)).unwrap();
    std::fs::write(root.join("weak"), "hunter2").unwrap();
    file_connectors().with_secrets(root, |reference| {
        Some(SecretOrigin::File(
            reference.strip_prefix("secret://keys/")?.into(),
        ))
    })
}

fn encrypted(path: &str, key: &str) -> DataLocation {
    DataLocation::new(
        path,
        StorageFormat::Parquet {
            encryption_key: Some(format!("secret://keys/{key}")),
            compression: runi_model::ir::Compression::Auto,
        },
    )
}

/// The sum of the column `id`.
fn sum(root: &Path, location: &DataLocation) -> Result<i64, StorageError> {
    let contract = contract(vec![field("id", DataType::Int64)]);
    let spec = SourceSpec::of("rows", location, Some(&contract), root);
    let source = connectors(root).read(&spec, &ReadOptions::default())?;
    let mut sum = 0;
    while let Some(mut piece) = source.reader.next()? {
        while let Some(decoded) = piece.next_batch()? {
            let ids = decoded
                .rows
                .batch
                .column(0)
                .as_any()
                .downcast_ref::<Int64Array>()
                .unwrap();
            sum += ids.values().iter().sum::<i64>();
        }
    }
    source.reader.finish()?;
    Ok(sum)
}

#[test]
fn files_have_all_rows_but_only_for_those_with_the_key() {
    let root = tempdir().unwrap();
    let location = encrypted("t.parquet", "ours");
    // Two row groups, the first with several pages.
    let batch = rows(0, 1_100_000);
    let mut sink = connectors(root.path())
        .write(&spec(root.path(), &location, schema()))
        .unwrap();
    sink.write(&batch).unwrap();
    commit_outputs(root.path(), vec![sink.finish().unwrap()]).unwrap();

    let bytes = std::fs::read(root.path().join("t.parquet")).unwrap();
    assert_eq!(
        (&bytes[..4], &bytes[bytes.len() - 4..]),
        (&b"PARE"[..], &b"PARE"[..])
    );
    for plain in [&b"name-1"[..], b"runi.contract", &KEY] {
        assert!(!bytes.windows(plain.len()).any(|part| part == plain));
    }
    let keys = FileDecryptionProperties::builder(KEY.to_vec())
        .build()
        .unwrap();
    let options = ArrowReaderOptions::new().with_file_decryption_properties(keys);
    let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(
        File::open(root.path().join("t.parquet")).unwrap(),
        options,
    )
    .unwrap();
    assert_eq!(reader.metadata().num_row_groups(), 2);
    let mut at = 0;
    for read in reader.with_batch_size(100_000).build().unwrap() {
        let read = read.unwrap();
        assert_eq!(read.columns(), batch.slice(at, read.num_rows()).columns());
        at += read.num_rows();
    }
    assert_eq!(at, batch.num_rows());

    assert_eq!(
        sum(root.path(), &location).unwrap(),
        (0..1_100_000).sum::<i64>()
    );
    for (location, code, help) in [
        (
            encrypted("t.parquet", "other"),
            "E0803",
            "cannot be decrypted with `secret://keys/other`",
        ),
        (
            encrypted("t.parquet", "weak"),
            "E0808",
            "openssl rand -hex 32",
        ),
        (
            encrypted("t.parquet", "missing"),
            "E0808",
            "secret://keys/missing",
        ),
        (
            parquet("t.parquet"),
            "E0803",
            "is an encrypted Parquet file; read it with `type=parquet, encryption_key=",
        ),
        (
            DataLocation::new("t.parquet", StorageFormat::Arrow),
            "E0803",
            "is an encrypted Parquet file",
        ),
    ] {
        let error = sum(root.path(), &location).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
        assert!(
            error.to_string().contains(help) && !error.to_string().contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn a_changed_file_is_an_error() {
    let root = tempdir().unwrap();
    let location = encrypted("t.parquet", "ours");
    let mut sink = connectors(root.path())
        .write(&spec(root.path(), &location, schema()))
        .unwrap();
    sink.write(&rows(0, 1000)).unwrap();
    commit_outputs(root.path(), vec![sink.finish().unwrap()]).unwrap();
    let path = root.path().join("t.parquet");
    let bytes = std::fs::read(&path).unwrap();
    for at in [100, bytes.len() - 40] {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        std::fs::write(&path, changed).unwrap();
        sum(root.path(), &location).unwrap_err();
    }
}

#[test]
fn files_from_before_the_key_are_still_read() {
    let root = tempdir().unwrap();
    write(
        &spec(root.path(), &parquet("t.parquet"), schema()),
        &[rows(0, 10)],
    );
    assert_eq!(
        sum(root.path(), &encrypted("t.parquet", "ours")).unwrap(),
        45
    );
    assert_eq!(read_parquet(&root.path().join("t.parquet")), rows(0, 10));
}

#[test]
fn files_from_other_writers_need_one_key_for_all_columns() {
    let root = tempdir().unwrap();
    let batch = RecordBatch::try_from_iter([(
        "id",
        std::sync::Arc::new(Int64Array::from_iter_values(0..10)) as _,
    )])
    .unwrap();
    let write = |keys: EncryptionPropertiesBuilder| {
        let properties = WriterProperties::builder()
            .with_file_encryption_properties(keys.build().unwrap())
            .build();
        let mut writer = ArrowWriter::try_new(
            File::create(root.path().join("t.parquet")).unwrap(),
            batch.schema(),
            Some(properties),
        )
        .unwrap();
        writer.write(&batch).unwrap();
        writer.close().unwrap();
    };
    let keys = || FileEncryptionProperties::builder(KEY.to_vec());
    write(keys().with_plaintext_footer(true));
    assert_eq!(
        sum(root.path(), &encrypted("t.parquet", "ours")).unwrap(),
        45
    );
    let error = sum(root.path(), &parquet("t.parquet"))
        .unwrap_err()
        .to_string();
    assert!(error.contains("encryption_key="), "{error}");
    write(keys().with_column_key("id", vec![7; 32]));
    let error = sum(root.path(), &encrypted("t.parquet", "ours"))
        .unwrap_err()
        .to_string();
    assert!(error.contains("has a key of its own for `id`"), "{error}");
}

#[test]
fn a_sink_without_its_key_writes_nothing() {
    let root = tempdir().unwrap();
    let error = open(&spec(
        root.path(),
        &encrypted("t.parquet", "ours"),
        schema(),
    ))
    .unwrap_err();
    assert_eq!(error.code(), "E0808");
    assert!(!root.path().join("t.parquet").exists());
}
