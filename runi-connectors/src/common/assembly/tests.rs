//! Compares outputs that are written in parts with the same rows through `SinkWriter::write`.

use crate::object::{ObjectStores, wait};
use crate::registration::file_connectors_with;
use arrow::array::{ArrayRef, BooleanArray, Int64Array, RecordBatch, StringArray};
use arrow::compute::concat_batches;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use bytes::Bytes;
use futures::TryStreamExt;
use object_store::{ObjectMeta, ObjectStoreExt};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::file::metadata::PageIndexPolicy;
use runi_io::StorageError;
use runi_io::commit::{commit_outputs, sweep};
use runi_io::connector::{Connectors, STATE_DIRECTORY};
use runi_io::dataset::DatasetSpec;
use runi_io::digests::digest;
use runi_io::payload::Payload;
use runi_io::rows::DELETED;
use runi_io::sealed::RunKey;
use runi_io::sink::{
    BatchIdentity, BoxedStagedOutput, OutputSummary, PartMessage, PartWriter, SinkExecutors,
    SinkSpec, SinkWriter, TaskResources,
};
use runi_io::staging::{LEASE_FILE, SharedStaging, StagingLease};
use runi_model::ir::{Compression, CsvDialect, DataLocation, StorageFormat, UTF_16, WriteMode};
use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tempfile::{TempDir, tempdir};

const BUCKET: &str = "s3://bucket";

/// The prefixes of the paths on a disk and in an object store.
const STORAGES: [&str; 2] = ["", "s3://bucket/"];

/// More than a writer keeps open.
const GROUPS: i64 = 18;

fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![
        Field::new("id", DataType::Int64, false),
        Field::new("group", DataType::Utf8, true),
        Field::new("name", DataType::Utf8, true),
    ]))
}

fn rows_with(ids: Range<i64>, group: impl Fn(i64) -> String) -> RecordBatch {
    let name = |id: i64| (id % 4 != 0).then(|| format!("é, \"{id}\"\n"));
    let columns: Vec<ArrayRef> = vec![
        Arc::new(Int64Array::from_iter_values(ids.clone())),
        Arc::new(StringArray::from_iter_values(ids.clone().map(group))),
        Arc::new(StringArray::from_iter(ids.map(name))),
    ];
    RecordBatch::try_new(schema(), columns).unwrap()
}

fn rows(ids: Range<i64>) -> RecordBatch {
    rows_with(ids, |id| format!("g{}", id % 3))
}

fn marked(batch: &RecordBatch, is_deleted: bool) -> RecordBatch {
    let mut fields = batch.schema().fields().to_vec();
    fields.push(Arc::new(Field::new(DELETED, DataType::Boolean, true)));
    let marks = BooleanArray::from(vec![is_deleted; batch.num_rows()]);
    let mut columns = batch.columns().to_vec();
    columns.push(Arc::new(marks));
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).unwrap()
}

enum Rows {
    Driver(RecordBatch),
    Task(RecordBatch),
}

/// The decoded content of a file.
#[derive(Debug, PartialEq)]
enum Content {
    Text(Vec<u8>),
    Parquet(RecordBatch),
}

/// A workspace with one sink, and executors that run each task twice.
#[derive(Debug)]
struct Cluster {
    stores: ObjectStores,
    connectors: Connectors,
    location: DataLocation,
    partition: Vec<String>,
    mode: WriteMode,
    staging: SharedStaging,
    tasks: AtomicUsize,
    _lease: StagingLease,
    root: TempDir,
    work: TempDir,
}

impl Cluster {
    fn new(location: &DataLocation, partition: &[&str], mode: WriteMode) -> Arc<Self> {
        let (root, work) = (tempdir().unwrap(), tempdir().unwrap());
        let stores = ObjectStores::in_memory(BUCKET);
        let connectors = file_connectors_with(&stores);

        let parent = location.scheme().map(|_| format!("{BUCKET}/staging"));
        let lease = StagingLease::create(&connectors, root.path(), parent.as_deref()).unwrap();
        let key = RunKey::random().unwrap();
        Arc::new(Self {
            staging: SharedStaging::open(&connectors, &lease.location(), key).unwrap(),
            stores,
            connectors,
            location: location.clone(),
            partition: partition.iter().map(|name| (*name).to_owned()).collect(),
            mode,
            tasks: AtomicUsize::new(0),
            _lease: lease,
            root,
            work,
        })
    }

    /// The spec of an executor, which does not have the workspace.
    fn spec(&self) -> SinkSpec<'_> {
        SinkSpec {
            name: "out",
            location: &self.location,
            mode: &self.mode,
            renamed: Vec::new(),
            key_is_unique: false,
            partition: &self.partition,
            inherits_metadata: false,
            deletion_vectors: false,
            time_travel: None,
            dataset: DatasetSpec::anonymous(self.mode.clone()),
            path_template: None,
            root: Path::new("/nonexistent"),
            schema: schema(),
            run_id: "run-1",
            metadata: vec![("owner".to_owned(), "sales".to_owned())],
            key: None,
            interrupt: Arc::default(),
            output_locks: Default::default(),
            query_engine: None,
            executors: None,
        }
    }

    fn resources(&self) -> TaskResources<'_> {
        TaskResources {
            work_directory: self.work.path(),
            staging: &self.staging,
        }
    }

    fn open(self: &Arc<Self>) -> Box<dyn SinkWriter> {
        let spec = SinkSpec {
            root: self.root.path(),
            executors: Some(Arc::clone(self) as Arc<dyn SinkExecutors>),
            ..self.spec()
        };
        self.connectors.write(&spec).unwrap()
    }

    fn attempt(
        &self,
        plan: &PartMessage,
        batch: &RecordBatch,
    ) -> Result<Box<dyn PartWriter>, StorageError> {
        let mut part = self.connectors.with_sink(&self.spec(), |sink, spec| {
            sink.begin_part(spec, &plan.connector, self.resources())
        })?;
        part.write(batch)?;
        Ok(part)
    }

    /// Writes a part, after an attempt that is abandoned and one whose receipt is lost.
    fn part(&self, plan: &PartMessage, batch: &RecordBatch) -> Result<PartMessage, StorageError> {
        drop(self.attempt(plan, batch)?);
        self.attempt(plan, batch)?.finish()?;

        Ok(PartMessage {
            connector: self.attempt(plan, batch)?.finish()?,
            wrappers: BTreeMap::new(),
        })
    }

    fn load_in_parts(self: &Arc<Self>, all: &[Rows]) -> Result<OutputSummary, StorageError> {
        let mut writer = self.open();
        let plan = writer.plan_parts()?.unwrap();
        for rows in all {
            match rows {
                Rows::Driver(batch) => writer.write(batch)?,
                Rows::Task(batch) => writer.add_part(&self.part(&plan, batch)?)?,
            }
        }
        self.commit(writer)
    }

    fn load_locally(self: &Arc<Self>, all: &[Rows]) -> Result<OutputSummary, StorageError> {
        let mut writer = self.open();
        for Rows::Driver(batch) | Rows::Task(batch) in all {
            writer.write(batch)?;
        }
        self.commit(writer)
    }

    fn commit(&self, writer: Box<dyn SinkWriter>) -> Result<OutputSummary, StorageError> {
        self.commit_staged(writer.finish()?)
    }

    fn commit_staged(&self, staged: BoxedStagedOutput) -> Result<OutputSummary, StorageError> {
        let summary = staged.summary();

        let (root, batch) = (self.root.path(), BatchIdentity::default());
        let outputs = vec![("out".to_owned(), staged)];
        let (report, journal) = commit_outputs(root, &self.connectors, outputs, &batch, None)?;
        journal.remove();
        assert!(report.unwritten.is_empty());
        Ok(summary)
    }

    /// All files below `out`, including temporary ones, but not the state of the dataset.
    fn files(&self) -> BTreeMap<String, Bytes> {
        let mut files = objects(&self.stores, "out");
        read_directory(self.root.path(), "out", &mut files);
        files.retain(|name, _| !name.split('/').any(|part| part == STATE_DIRECTORY));
        files
    }

    /// A writer with one part for each batch, and no files of other attempts.
    fn with_parts(self: &Arc<Self>, batches: &[RecordBatch]) -> Box<dyn SinkWriter> {
        let mut writer = self.open();
        let plan = writer.plan_parts().unwrap().unwrap();
        for batch in batches {
            let part = PartMessage {
                connector: self.attempt(&plan, batch).unwrap().finish().unwrap(),
                wrappers: BTreeMap::new(),
            };
            writer.add_part(&part).unwrap();
        }
        writer
    }

    /// The uncommitted files below `out`, oldest first. Their names end with a UUIDv7.
    fn staged_files(&self) -> Vec<(String, Bytes)> {
        let is_staged = |(name, _): &(String, Bytes)| {
            name.contains("/.runi") && !name.contains("/lock-") && !name.ends_with(LEASE_FILE)
        };
        let mut files: Vec<_> = self.files().into_iter().filter(is_staged).collect();
        files.sort_by_cached_key(|(name, _)| {
            let digits = name.replace('-', "");
            digits[digits.len() - 32..].to_owned()
        });
        files
    }

    /// The file that was written or adopted last.
    fn newest_file(&self) -> (String, Bytes) {
        self.staged_files().pop().unwrap()
    }

    /// Overwrites a file, or deletes it if there is no `content`. On a disk, its modification time
    /// moves by `delay`.
    fn tamper(&self, name: &str, content: Option<Bytes>, delay: Duration) {
        if self.location.scheme().is_some() {
            let (store, path) = self.stores.get(&format!("{BUCKET}/{name}")).unwrap();
            let request = async move {
                match content {
                    Some(content) => store.put(&path, content.into()).await.map(drop),
                    None => store.delete(&path).await,
                }
            };
            return wait(request).unwrap();
        }

        let path = self.path(name);
        let Some(content) = content else {
            return std::fs::remove_file(path).unwrap();
        };
        let before = path.metadata().unwrap().modified().unwrap();
        std::fs::write(&path, content).unwrap();
        let file = std::fs::File::options().write(true).open(path).unwrap();
        file.set_modified(before + delay).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn contents(&self) -> BTreeMap<String, Content> {
        let files = self.files().into_iter();
        files
            .map(|(name, bytes)| (name.clone(), decode(&name, bytes)))
            .collect()
    }
}

impl SinkExecutors for Cluster {
    fn run(&self, tasks: Vec<Payload>) -> Result<Vec<Payload>, StorageError> {
        self.tasks.fetch_add(tasks.len(), Relaxed);
        let attempt = |task: &Payload| {
            self.connectors.with_sink(&self.spec(), |sink, spec| {
                sink.run_task(spec, task, self.resources())
            })
        };
        let twice = |task: &Payload| attempt(task).and_then(|first| attempt(task).map(|_| first));
        tasks.iter().map(twice).collect()
    }

    fn slots(&self) -> usize {
        2
    }

    fn staging(&self) -> &SharedStaging {
        &self.staging
    }
}

fn objects(stores: &ObjectStores, prefix: &str) -> BTreeMap<String, Bytes> {
    let (store, prefix) = stores.get(&format!("{BUCKET}/{prefix}")).unwrap();
    let read_all = async move {
        let listed: Vec<ObjectMeta> = store.list(Some(&prefix)).try_collect().await?;
        let mut objects = BTreeMap::new();
        for object in listed {
            let bytes = store.get(&object.location).await?.bytes().await?;
            objects.insert(object.location.to_string(), bytes);
        }
        Ok(objects)
    };
    wait(read_all).unwrap()
}

fn read_directory(root: &Path, directory: &str, files: &mut BTreeMap<String, Bytes>) {
    let Ok(entries) = std::fs::read_dir(root.join(directory)) else {
        return;
    };
    for entry in entries.map(Result::unwrap) {
        let name = format!("{directory}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            read_directory(root, &name, files);
        } else {
            files.insert(name, std::fs::read(entry.path()).unwrap().into());
        }
    }
}

fn decode(name: &str, bytes: Bytes) -> Content {
    match name.rsplit('.').next() {
        Some("gz") => {
            let mut text = Vec::new();
            let mut decoder = flate2::read::MultiGzDecoder::new(&bytes[..]);
            decoder.read_to_end(&mut text).unwrap();
            Content::Text(text)
        }
        Some("zst") => Content::Text(zstd::decode_all(&bytes[..]).unwrap()),
        Some("parquet") => Content::Parquet(read_parquet(bytes)),
        _ => Content::Text(bytes.to_vec()),
    }
}

/// Reads the pages through the offset index. The schema includes the key-value metadata.
fn read_parquet(bytes: Bytes) -> RecordBatch {
    let options = ArrowReaderOptions::new().with_page_index_policy(PageIndexPolicy::Required);
    let builder = ParquetRecordBatchReaderBuilder::try_new_with_options(bytes, options).unwrap();
    for group in builder.metadata().row_groups() {
        let ids = group.column(0);
        assert!(ids.statistics().is_some() && ids.column_index_offset().is_some());
    }

    let schema = Arc::clone(builder.schema());
    let batches: Vec<RecordBatch> = builder.build().unwrap().map(Result::unwrap).collect();
    concat_batches(&schema, &batches).unwrap()
}

fn csv(compression: Compression) -> StorageFormat {
    StorageFormat::Csv(CsvDialect {
        compression,
        ..CsvDialect::default()
    })
}

/// Runs the loads in parts and locally, and returns the cluster of the former.
fn assert_same_output(
    location: &DataLocation,
    partition: &[&str],
    mode: &WriteMode,
    loads: &[&[Rows]],
) -> Arc<Cluster> {
    let [distributed, local] = [(); 2].map(|()| Cluster::new(location, partition, mode.clone()));
    for rows in loads {
        let summary = distributed.load_in_parts(rows).unwrap();
        assert_eq!(summary.rows, local.load_locally(rows).unwrap().rows);
        assert_eq!(distributed.contents(), local.contents(), "{location:?}");

        if partition.is_empty() {
            let (_, bytes) = distributed.files().pop_first().unwrap();
            assert_eq!(summary.digest, digest(blake3::hash(&bytes)));
            assert_eq!(summary.bytes, bytes.len() as u64);
        }
    }
    distributed
}

#[test]
fn a_file_has_the_rows_of_its_parts_and_of_the_driver_in_order() {
    use Rows::{Driver, Task};
    let loads: [&[Rows]; 3] = [
        &[Task(rows(0..9))],
        &[Task(rows(0..9)), Task(rows(9..9)), Task(rows(9..20))],
        &[
            Driver(rows(0..2)),
            Task(rows(2..9)),
            Driver(rows(9..10)),
            Driver(rows(10..12)),
            Task(rows(12..20)),
            Driver(rows(20..21)),
        ],
    ];

    for storage in STORAGES {
        let at = |name: &str, format| DataLocation::new(format!("{storage}out/{name}"), format);
        let mut utf16 = at("rows.csv", csv(Compression::None));
        utf16.shape.encoding = Some(UTF_16.to_owned());

        for location in [
            at("rows.parquet", StorageFormat::parquet()),
            at("rows.jsonl", StorageFormat::json()),
            at("rows.csv.gz", csv(Compression::Gzip)),
            at("rows.csv.zst", csv(Compression::Zstd)),
            utf16,
        ] {
            assert_same_output(&location, &[], &WriteMode::OVERWRITE, &loads);
        }
    }
}

#[test]
fn each_partition_gets_one_file() {
    let load = [
        Rows::Driver(rows_with(0..2, |id| format!("first{id}"))),
        Rows::Driver(rows(2..4)),
        Rows::Task(rows(4..12)),
        Rows::Driver(rows(12..14)),
        Rows::Task(rows_with(14..50, |id| format!("g{}", id % GROUPS))),
    ];

    for storage in STORAGES {
        for format in [StorageFormat::parquet(), csv(Compression::Gzip)] {
            let location = DataLocation::new(format!("{storage}out"), format);
            let cluster =
                assert_same_output(&location, &["group"], &WriteMode::OVERWRITE, &[&load]);
            assert_eq!(cluster.files().len(), 2 + GROUPS as usize);
        }
    }
}

#[test]
fn tasks_delete_partitions() {
    let mode = WriteMode::Replace {
        by: vec!["group".to_owned()],
        delete: Some("is_gone".to_owned()),
        order: None,
    };
    let task = |ids, is_deleted| Rows::Task(marked(&rows(ids), is_deleted));
    let loads: [&[Rows]; 3] = [
        &[task(0..6, false)],
        &[task(0..1, true), task(7..8, false)],
        &[task(2..3, true)],
    ];

    for storage in STORAGES {
        let location = DataLocation::new(format!("{storage}out"), StorageFormat::parquet());
        let cluster = assert_same_output(&location, &["group"], &mode, &loads);
        let names: Vec<String> = cluster.files().into_keys().collect();
        assert_eq!(names, ["out/group=g1/part-runi.parquet"]);
    }
}

#[test]
fn an_output_with_at_most_one_part_has_the_bytes_of_a_local_run_and_needs_no_task() {
    let loads: [&[Rows]; 4] = [
        &[],
        &[Rows::Task(rows(0..0))],
        &[Rows::Driver(rows(0..5)), Rows::Driver(rows(5..9))],
        &[Rows::Task(rows(0..9))],
    ];

    for storage in STORAGES {
        for (path, partition) in [("out/rows.parquet", &[][..]), ("out", &["group"][..])] {
            let location = DataLocation::new(format!("{storage}{path}"), StorageFormat::parquet());
            let new = || Cluster::new(&location, partition, WriteMode::OVERWRITE);
            let (distributed, local) = (new(), new());

            for rows in loads {
                distributed.load_in_parts(rows).unwrap();
                local.load_locally(rows).unwrap();
                assert_eq!(distributed.files(), local.files());
            }
            assert_eq!(distributed.tasks.load(Relaxed), 0);
        }
    }
}

#[test]
fn invalid_partition_names_fail_and_leave_nothing() {
    for storage in STORAGES {
        for value in [
            runi_io::hive::NULL.to_owned(),
            "x".repeat(300),
            String::new(),
        ] {
            let location = DataLocation::new(format!("{storage}out"), StorageFormat::parquet());
            let cluster = Cluster::new(&location, &["group"], WriteMode::OVERWRITE);
            let load = [
                Rows::Task(rows(0..3)),
                Rows::Task(rows_with(3..4, |_| value.clone())),
            ];

            let error = cluster.load_in_parts(&load).unwrap_err();

            assert!(cluster.files().is_empty());
            let expected = cluster.load_locally(&load).unwrap_err();
            assert_eq!(error.to_string(), expected.to_string());
        }
    }
}

#[test]
fn an_empty_partition_value_is_reported_without_the_label_of_a_library() {
    let location = DataLocation::new("out", StorageFormat::parquet());
    let cluster = Cluster::new(&location, &["group"], WriteMode::OVERWRITE);
    let load = [Rows::Driver(rows_with(0..1, |_| String::new()))];

    let message = cluster.load_locally(&load).unwrap_err().to_string();

    let expected = "cannot write to sink `out`: column `group` has an empty string";
    assert!(message.starts_with(expected), "{message}");
}

/// Other bytes of the same size. A Parquet file keeps its footer.
fn modified(bytes: &Bytes) -> Bytes {
    let mut bytes = bytes.to_vec();
    bytes[5] ^= 1;
    bytes.into()
}

#[test]
fn a_changed_part_fails_the_run_before_the_commit() {
    let changes: [fn(&Bytes) -> Option<Bytes>; 3] = [
        |bytes| Some(modified(bytes)),
        |bytes| Some(bytes.slice(1..)),
        |_| None,
    ];
    let parts = [rows(0..3), rows(3..6)];
    let sinks = [
        ("out/rows.csv", csv(Compression::None), None, 2),
        ("out/rows.jsonl", StorageFormat::json(), None, 2),
        ("out/rows.parquet", StorageFormat::parquet(), None, 1),
        ("out", StorageFormat::parquet(), Some("group"), 2),
        ("out", StorageFormat::Delta, None, 2),
    ];

    for storage in STORAGES {
        for (path, format, partition, count) in &sinks {
            let parts = &parts[..*count];
            let location = DataLocation::new(format!("{storage}{path}"), format.clone());
            let cluster = Cluster::new(&location, partition.as_slice(), WriteMode::OVERWRITE);
            let tamper = |change: fn(&Bytes) -> Option<Bytes>| {
                for (name, bytes) in cluster.staged_files() {
                    if !bytes.is_empty() {
                        cluster.tamper(&name, change(&bytes), Duration::from_secs(2));
                    }
                }
            };

            for change in changes {
                let writer = cluster.with_parts(parts);
                tamper(change);
                let before_assembly = cluster.commit(writer).unwrap_err();

                let staged = cluster.with_parts(parts).finish().unwrap();
                tamper(change);
                let after_assembly = cluster.commit_staged(staged).unwrap_err();

                for error in [before_assembly, after_assembly] {
                    assert_eq!(error.code(), "E0883", "{location:?}: {error}");
                }
                assert!(cluster.files().is_empty(), "{location:?}");
            }
        }
    }
}

#[test]
fn an_assembly_notices_a_change_that_keeps_the_size_and_the_time() {
    for (path, format) in [
        ("out/rows.csv", csv(Compression::None)),
        ("out/rows.parquet", StorageFormat::parquet()),
    ] {
        let cluster = Cluster::new(&DataLocation::new(path, format), &[], WriteMode::OVERWRITE);
        let writer = cluster.with_parts(&[rows(0..3), rows(3..6)]);
        let (name, bytes) = cluster.newest_file();

        cluster.tamper(&name, Some(modified(&bytes)), Duration::ZERO);

        assert_eq!(cluster.commit(writer).unwrap_err().code(), "E0883");
    }
}

#[cfg(unix)]
mod modes {
    use super::*;
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    const FILE: &str = "out/rows.parquet";

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().mode() & 0o777
    }

    fn set_mode(path: &Path, mode: u32) {
        std::fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    /// A cluster whose output has been written by a local run.
    fn loaded(path: &str, partition: &[&str]) -> Arc<Cluster> {
        let location = DataLocation::new(path, StorageFormat::parquet());
        let cluster = Cluster::new(&location, partition, WriteMode::OVERWRITE);
        cluster.load_locally(&[Rows::Driver(rows(0..1))]).unwrap();
        cluster
    }

    #[test]
    fn an_output_has_the_mode_of_a_local_run_whatever_the_umask_of_the_executors() {
        let cluster = loaded("out", &["group"]);
        let partition = |name: &str| cluster.path(&format!("out/group={name}/part-runi.parquet"));
        let default = mode(&partition("g0"));
        set_mode(&partition("g0"), 0o600);

        let writer = cluster.with_parts(&[rows(0..2)]);
        for (name, _) in cluster.staged_files() {
            set_mode(&cluster.path(&name), 0o606);
        }
        cluster.commit(writer).unwrap();

        assert_eq!(mode(&partition("g0")), 0o600);
        assert_eq!(mode(&partition("g1")), default);
    }

    #[test]
    fn others_cannot_read_the_staged_rows_of_a_private_output() {
        let cluster = loaded(FILE, &[]);
        set_mode(&cluster.path("out"), 0o755);
        set_mode(&cluster.path(FILE), 0o600);
        let assert_private = || {
            for (name, _) in cluster.staged_files() {
                let path = cluster.path(&name);
                let access = [mode(&path), mode(path.parent().unwrap())];
                assert!(access.iter().any(|mode| mode & 0o077 == 0), "{name}");
            }
        };

        let writer = cluster.with_parts(&[rows(0..3), rows(3..6)]);
        assert_private();
        let staged = writer.finish().unwrap();
        assert_private();
        cluster.commit_staged(staged).unwrap();

        assert_eq!(mode(&cluster.path(FILE)), 0o600);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn the_part_of_another_user_is_committed_and_only_copied_to_change_its_mode() {
        use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

        const EXECUTOR: u32 = 65534;

        // This thread then cannot change the mode of another user's file.
        let mut sets = capabilities(None).unwrap();
        sets.effective.remove(CapabilitySet::FOWNER);
        set_capabilities(None, sets).unwrap();

        for (part_mode, is_copied) in [(0o660, false), (0o664, true)] {
            let cluster = loaded(FILE, &[]);
            let output = cluster.path(FILE);
            set_mode(&output, 0o660);

            let writer = cluster.with_parts(&[rows(0..3)]);
            let (name, bytes) = cluster.newest_file();
            set_mode(&cluster.path(&name), part_mode);
            if std::os::unix::fs::chown(cluster.path(&name), Some(EXECUTOR), None).is_err() {
                return test_support::skip("only root can give a file to another user");
            }
            cluster.commit(writer).unwrap();

            assert_eq!(std::fs::read(&output).unwrap(), bytes.to_vec());
            assert_eq!(mode(&output), 0o660);
            assert_eq!(output.metadata().unwrap().uid() != EXECUTOR, is_copied);
        }
    }
}

#[test]
fn a_task_that_outlives_its_driver_fails_and_leaves_nothing() {
    for storage in STORAGES {
        let location = DataLocation::new(format!("{storage}out/rows.csv"), csv(Compression::None));
        let cluster = Cluster::new(&location, &[], WriteMode::OVERWRITE);
        let mut writer = cluster.open();
        let plan = writer.plan_parts().unwrap().unwrap();
        let running = cluster.attempt(&plan, &rows(0..3)).unwrap();
        cluster.part(&plan, &rows(3..6)).unwrap();

        drop(writer);

        assert!(matches!(running.finish(), Err(StorageError::Io { .. })));
        let late = cluster.part(&plan, &rows(6..9));
        assert!(matches!(late, Err(StorageError::Io { .. })));
        assert!(cluster.files().is_empty());
    }
}

#[test]
fn formats_that_cannot_be_concatenated_have_no_parts() {
    let location = DataLocation::new("out/rows.arrow", StorageFormat::Arrow);
    let cluster = Cluster::new(&location, &[], WriteMode::OVERWRITE);

    assert!(cluster.open().plan_parts().unwrap().is_none());
}

#[test]
fn a_sweep_removes_the_objects_of_a_killed_driver_but_not_those_of_a_live_one() {
    let (root, stores) = (tempdir().unwrap(), ObjectStores::in_memory(BUCKET));
    let connectors = file_connectors_with(&stores);
    let parent = format!("{BUCKET}/staging");
    let start = || {
        let lease = StagingLease::create(&connectors, root.path(), Some(&parent)).unwrap();
        let key = RunKey::random().unwrap();
        let staging = SharedStaging::open(&connectors, &lease.location(), key).unwrap();
        let block = staging.put(vec![1, 2, 3]).unwrap();
        (lease, staging, block)
    };
    let (live_lease, live, live_block) = start();
    let (mut killed_lease, killed, killed_block) = start();
    killed_lease.keep(true);
    drop(killed_lease);
    assert_eq!(killed.get(&killed_block).unwrap(), [1, 2, 3]);

    sweep(root.path(), &connectors).unwrap();

    assert!(killed.get(&killed_block).is_err());
    assert!(matches!(killed.put(vec![4]), Err(StorageError::Io { .. })));
    assert_eq!(live.get(&live_block).unwrap(), [1, 2, 3]);
    drop(live_lease);
    assert!(objects(&stores, "staging").is_empty());
}
