//! Tests a panic inside of a tree.

use super::*;
use crate::run::layout::{PipelineLayout, TreeLayout};
use crate::run::query::LogicalQuery;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::streaming::PartitionStream;
use runi_model::contract::OnFail;
use runi_model::ir::QueryNode;
use runi_model::ir::SourceOrigin;
use runi_sql::{QuerySession, RunClock, SessionOptions};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// A view that panics when it is read.
#[derive(Debug)]
struct Panicking(SchemaRef);

impl PartitionStream for Panicking {
    fn schema(&self) -> &SchemaRef {
        &self.0
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        panic!("a bug in the engine");
    }
}

fn context() -> RunContext {
    RunContext {
        slices: BTreeMap::new(),
        start: None,
        stream: None,
        pins: Default::default(),
        driver_sources: BTreeMap::new(),
        is_distributed: false,
        output_locks: Default::default(),
        scopes: BTreeMap::new(),
        connectors: runi_io::connector::Connectors::default(),
        run_id: String::new(),
        scenario: String::new(),
        datasets: Arc::default(),
        is_forced: false,
        rewrites: false,
        resolution: runi_io::dataset::Resolution::Strict,
        input_versions: OnceLock::new(),
        hashes_inputs: true,
        pushes_down: true,
        root: std::path::PathBuf::new(),
        spool_dir: std::env::temp_dir(),
        evaluation: RunClock::now().into(),
        mask_keys: crate::mask::MaskKeys::default(),
        raw_quarantine: false,
        examples: Arc::default(),
        recorded: false,
        privacy: Arc::default(),
        stage_schemes: Arc::default(),
        interrupt: Arc::new(AtomicBool::new(false)),
        failed: AtomicBool::new(false),
    }
}

/// Two trees that panic. The second one waits for the first.
fn execution() -> (Execution, Vec<TreeInput>) {
    let session = QuerySession::new(RunClock::now(), &SessionOptions::default()).unwrap();
    let schema = Arc::new(Schema::new(vec![Field::new("id", DataType::Int64, true)]));
    let panicking = Panicking(Arc::clone(&schema));
    let table: Arc<dyn TableProvider> =
        Arc::new(StreamingTable::try_new(schema, vec![Arc::new(panicking)]).unwrap());
    let tables = [("t".to_owned(), table)];

    let query = QueryNode {
        sql: "select id from t".to_owned(),
        uses: None,
        bindings: Vec::new(),
        views: Vec::new(),
        then: Vec::new(),
        on_fail: OnFail::default(),
        min_group: None,
    };
    let query = || {
        let views = [("t".to_owned(), tables[0].1.schema())];
        let mut logical = LogicalQuery::new(&session, "", &query, &views).unwrap();
        logical.optimize(&session, None).unwrap();
        TreeInput::Query(Box::new(
            QueryPlan::new(&session, logical, &tables).unwrap(),
        ))
    };

    let tree = |root, waits_for| TreeLayout {
        root: NodeId(root),
        nodes: Vec::new(),
        waits_for,
    };
    let compiled = CompiledPipeline {
        layout: PipelineLayout {
            trees: vec![tree(0, Vec::new()), tree(1, vec![0])],
            tree_of: vec![0, 1],
        },
        trees: (0..2)
            .map(|root| StageTree {
                root: NodeId(root),
                stages: BTreeMap::new(),
            })
            .collect(),
        inputs: vec![query(), query()],
        feeds: BTreeMap::new(),
        parquet: BTreeMap::new(),
        query_inputs: BTreeMap::new(),
        reference_sets: BTreeMap::new(),
        data_sinks: Vec::new(),
        sink_trees: Vec::new(),
        retractions: BTreeMap::new(),
    };

    let settings = ExecutionSettings {
        pipeline: Arc::new(Pipeline::new(
            "",
            SourceOrigin {
                line: 1,
                ..SourceOrigin::default()
            },
            "dev",
        )),
        context: Arc::new(context()),
        read: ReadOptions::default(),
        workers: 1,
        buffer_bytes: 0,
        placement: None,
        progress: Arc::default(),
        is_profiled: false,
    };
    Execution::new(
        compiled,
        OutputSenders {
            quarantine: Some(mpsc::channel(1).0),
            ..OutputSenders::default()
        },
        settings,
    )
}

#[test]
fn a_panic_ends_a_run_with_an_error() {
    let (sender, ended) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let (execution, inputs) = execution();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .unwrap();
        let _ = sender.send(runtime.block_on(Arc::new(execution).run(inputs)));
    });
    let result = ended
        .recv_timeout(Duration::from_secs(60))
        .expect("the run hangs");
    assert!(
        matches!(result, Err(EngineError::Other { .. })),
        "{result:?}"
    );
}
