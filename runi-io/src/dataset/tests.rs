//! Tests of the state of a dataset, and of the decisions that are derived from it.

use super::*;
use crate::sink::{BatchIdentity, CheckpointChange, NO_CHECKPOINT, OutputSummary};
use runi_model::contract::{Mask, PrivacyLabel};
use runi_model::interval::Interval;
use runi_model::ir::WriteMode;
use runi_model::record::{BatchRecord, RowChanges};
use runi_model::types::DataType;
use std::collections::BTreeSet;
use std::sync::Arc;

const SINK: &str = "rows";
const ADDS: Option<LoadAction> = Some(LoadAction::Write(ReplacedRows::None));

/// A dataset whose connector commits every plan at once.
#[derive(Debug, Clone, Default)]
struct Table(StoredDataset);

impl Table {
    fn plan(
        &self,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        rows: u64,
    ) -> Result<Option<LoadPlan>, StateConflict> {
        let output = OutputSummary {
            path: SINK.into(),
            bytes: rows,
            digest: format!("{rows} rows"),
            rows,
        };
        let spec = DatasetSpec {
            load: self.0.reconcile(spec)?.load_id(spec),
            ..spec.clone()
        };
        self.0.plan(SINK, &spec, batch, &output)
    }

    fn commit(&mut self, plan: &LoadPlan) -> Result<(), UpdateError> {
        // As in a journal.
        let plan: LoadPlan = serde_json::from_value(serde_json::to_value(plan).unwrap()).unwrap();
        let state = plan
            .update
            .apply(self.0.state.as_ref(), &TargetChanges::default())?;

        self.0 = StoredDataset {
            state: Some(DatasetState::decode(state.encode().as_bytes()).unwrap()),
            integrity: RowIntegrity::Intact,
            has_rows: true,
        };
        Ok(())
    }

    /// Plans and commits `rows` rows. Returns the action, or `None` if nothing was committed.
    fn load_rows(
        &mut self,
        spec: &DatasetSpec,
        batch: &BatchIdentity,
        rows: u64,
    ) -> Result<Option<LoadAction>, StateConflict> {
        let plan = self.plan(spec, batch, rows)?;
        plan.iter().for_each(|plan| self.commit(plan).unwrap());
        Ok(plan.map(|plan| plan.action))
    }

    #[track_caller]
    fn load(&mut self, spec: &DatasetSpec, batch: &BatchIdentity) -> Option<LoadAction> {
        self.load_rows(spec, batch, 2).unwrap()
    }

    #[track_caller]
    fn conflict(&self, spec: &DatasetSpec, batch: &BatchIdentity) -> StateConflict {
        self.plan(spec, batch, 2).unwrap_err()
    }

    fn state(&self) -> &DatasetState {
        self.0.state.as_ref().unwrap()
    }

    fn writer(&self, spec: &DatasetSpec) -> WriterState {
        self.0.reconcile(spec).unwrap().writer
    }

    fn checkpoint(&self, spec: &DatasetSpec) -> Option<i64> {
        self.writer(spec).checkpoint.map(|checkpoint| checkpoint.id)
    }

    fn notices(&self, spec: &DatasetSpec) -> Vec<StateNotice> {
        self.0.reconcile(spec).unwrap().notices
    }
}

#[test]
fn a_load_fails_if_the_tombstones_have_changed_since_it_read_them() {
    let deleting = |inputs: &str, found: Option<Fingerprint>| BatchIdentity {
        tombstones: Some(TombstoneChange {
            found,
            next: Some(StoredTombstones(inputs.as_bytes().into())),
            conflict: None,
            original_rows: None,
        }),
        ..batch(inputs)
    };
    let (mut table, spec) = (Table::default(), merge(&["id"]));
    table.load(&spec, &deleting("a", None));

    let stale = table.plan(&spec, &deleting("b", None), 2).unwrap().unwrap();
    assert!(matches!(table.commit(&stale), Err(UpdateError::Superseded)));

    let stored = table.state().tombstones.as_ref();
    let found = stored.map(StoredTombstones::fingerprint);
    assert_eq!(table.load(&spec, &deleting("b", found)), ADDS);
}

#[test]
fn a_batch_with_all_changes_needs_no_expired_tombstones() {
    let (table, spec) = (Table::default(), merge(&["id"]));
    let mut late = BatchIdentity {
        tombstones: Some(TombstoneChange {
            found: None,
            next: None,
            conflict: Some(StateConflict::TombstonesExpired),
            original_rows: None,
        }),
        ..resumed("a", NO_CHECKPOINT, NO_CHECKPOINT, Some(1))
    };
    let conflict = table.plan(&spec, &late, 2).err();
    assert_eq!(conflict, Some(StateConflict::TombstonesExpired));

    late.checkpoint.as_mut().unwrap().has_all_changes = true;
    assert!(table.plan(&spec, &late, 2).is_ok());
}

#[test]
fn an_empty_batch_does_not_make_the_last_one_new() {
    let (mut table, spec) = (Table::default(), append("load"));
    table.load(&spec, &batch("a"));
    assert_eq!(table.load_rows(&spec, &batch("empty"), 0), Ok(None));
    assert_eq!(table.load(&spec, &batch("a")), None);

    // An edit that first sees an empty batch still replaces the rows of the last one.
    let mut changed = edited(spec.clone());
    let action = table.load_rows(&changed, &batch_of("empty", "second"), 0);
    assert_eq!(action, Ok(Some(LoadAction::RecordOnly)));

    changed.layout = layout(&["id", "line", "note"], &[]);
    let action = table.load_rows(&changed, &batch_of("empty", "second"), 0);
    assert_eq!(action, Ok(ADDS));

    let action = table.load(&changed, &batch_of("a", "second"));
    assert_eq!(action, replaces_last(&spec));
}

#[test]
fn a_quarantine_recognizes_its_last_batch_after_batches_without_valid_rows() {
    let quarantine = || DatasetSpec {
        is_quarantine: true,
        ..append("load")
    };
    let without_valid_rows = |inputs| BatchIdentity {
        lacks_valid_rows: true,
        ..batch(inputs)
    };
    let (mut table, first) = (Table::default(), quarantine());
    table.load(&first, &batch("a"));

    let action = table.load_rows(&quarantine(), &without_valid_rows("empty"), 0);
    assert_eq!(action, Ok(ADDS));
    let actions = [(); 2].map(|()| table.load(&quarantine(), &without_valid_rows("broken")));
    assert_eq!(actions, [ADDS, None]);
    assert_eq!(table.load(&quarantine(), &batch("a")), None);

    let action = table.load(&edited(quarantine()), &batch_of("a", "second"));
    assert_eq!(action, replaces_last(&first));

    // The other sinks append a batch again if another one with valid rows came in between.
    table.load(&quarantine(), &without_valid_rows("broken"));
    table.load_rows(&quarantine(), &batch("valid"), 0).unwrap();
    assert_eq!(table.load(&quarantine(), &batch("a")), ADDS);
}

#[test]
fn the_rows_of_another_workspace_are_only_overwritten_on_request() {
    let overwrite_from_elsewhere = |scenario: &str| {
        let mut spec = DatasetSpec {
            mode: WriteMode::OVERWRITE,
            ..append(scenario)
        };
        spec.owner.workspace = "store".to_owned();
        spec.writer = format!("store\0dev\0{scenario}");
        spec
    };
    let mut table = Table::default();
    table.load(&append("load"), &batch("a"));

    let renamed = overwrite_from_elsewhere("load");
    assert!(table.plan(&renamed, &batch("b"), 2).is_ok());

    let other = overwrite_from_elsewhere("import");
    let workspace = "shop".to_owned();
    assert_eq!(
        table.conflict(&other, &batch("b")),
        StateConflict::OtherOwner { workspace }
    );

    table.load(&resolving(Resolution::Adopt, other.clone()), &batch("b"));
    assert_eq!(table.load(&edited(other), &batch("c")), ADDS);
}

fn column(name: &str) -> StoredColumn {
    StoredColumn {
        name: name.to_owned(),
        former_names: Vec::new(),
        ty: DataType::String,
        labels: BTreeSet::new(),
        mask: None,
        mask_key: None,
        upstream_masks: None,
        schemes: BTreeSet::new(),
        origins: BTreeSet::new(),
    }
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn layout(columns: &[&str], key: &[&str]) -> DatasetLayout {
    DatasetLayout {
        columns: columns.iter().map(|name| column(name)).collect(),
        key: names(key),
        ..DatasetLayout::default()
    }
}

fn replace_by(by: &[&str]) -> WriteMode {
    WriteMode::Replace {
        by: names(by),
        delete: None,
        order: None,
    }
}

/// The sink of a scenario with code of its own.
fn append(scenario: &str) -> DatasetSpec {
    DatasetSpec {
        owner: DatasetOwner {
            name: SINK.to_owned(),
            workspace: "shop".to_owned(),
            herd: None,
        },
        scenario: scenario.to_owned(),
        writer: format!("shop\0dev\0{scenario}"),
        code: Fingerprint::of([scenario]),
        layout: layout(&["id", "line"], &[]),
        deletes: DeletePolicy {
            allows_empty: false,
            allows_overlap: false,
            protects_intervals: false,
        },
        ..DatasetSpec::anonymous(WriteMode::Append)
    }
}

fn merge(key: &[&str]) -> DatasetSpec {
    DatasetSpec {
        mode: replace_by(key),
        layout: layout(&["id", "line"], key),
        ..append("load")
    }
}

fn overwrite() -> DatasetSpec {
    DatasetSpec {
        mode: WriteMode::OVERWRITE,
        ..append("load")
    }
}

fn during(interval: &str, spec: DatasetSpec) -> DatasetSpec {
    DatasetSpec {
        interval: Some(interval.parse().unwrap()),
        ..spec
    }
}

fn day(number: u32) -> DatasetSpec {
    during(&format!("2026-01-{number:02}"), append("load"))
}

fn resolving(resolution: Resolution, spec: DatasetSpec) -> DatasetSpec {
    DatasetSpec { resolution, ..spec }
}

fn edited(spec: DatasetSpec) -> DatasetSpec {
    DatasetSpec {
        code: Fingerprint::of(["edited"]),
        ..spec
    }
}

fn batch_of(inputs: &str, scenario: &str) -> BatchIdentity {
    BatchIdentity {
        identity: Some(BatchRecord {
            inputs: inputs.to_owned(),
            contents: inputs.to_owned(),
            scenario: scenario.to_owned(),
        }),
        ..BatchIdentity::default()
    }
}

fn batch(inputs: &str) -> BatchIdentity {
    batch_of(inputs, "first")
}

fn forced(inputs: &str) -> BatchIdentity {
    BatchIdentity {
        is_forced: true,
        ..batch(inputs)
    }
}

fn ad_hoc_batch() -> BatchIdentity {
    BatchIdentity {
        is_ad_hoc: true,
        ..BatchIdentity::default()
    }
}

/// A batch that resumes from the checkpoint `start`, in a table that had the checkpoint `found`.
/// Without a `next` one, it is idle.
fn resumed(inputs: &str, start: i64, found: i64, next: Option<i64>) -> BatchIdentity {
    BatchIdentity {
        checkpoint: Some(CheckpointChange {
            start,
            found: [(SINK.to_owned(), found)].into(),
            reads_all: false,
            has_all_changes: false,
            is_idle: next.is_none(),
            is_stream: false,
            next: next.map(|id| StoredCheckpoint {
                id,
                bytes: vec![0, 255, 10].into(),
            }),
        }),
        ..batch(inputs)
    }
}

/// A table that `spec` has loaded up to the checkpoint 2.
fn checkpointed(spec: &DatasetSpec) -> Table {
    let mut table = Table::default();
    table.load(spec, &resumed("a", NO_CHECKPOINT, NO_CHECKPOINT, Some(1)));
    table.load(spec, &resumed("b", 1, 1, Some(2)));
    table
}

fn replaces_last(spec: &DatasetSpec) -> Option<LoadAction> {
    Some(LoadAction::Write(ReplacedRows::LastLoad {
        load: spec.load,
        rows: 2,
    }))
}

fn replaces_interval(spec: &DatasetSpec) -> Option<LoadAction> {
    let load = LoadId::of_interval(Fingerprint::of([&spec.writer]), spec.interval.unwrap());
    Some(LoadAction::Write(ReplacedRows::Interval(load)))
}

mod encoding {
    use super::*;

    #[test]
    fn a_state_survives_a_round_trip_and_any_damage_is_noticed() {
        let mut table = checkpointed(&append("stream"));
        table.load(&day(1), &batch("a"));
        let text = table.state().encode();

        assert_eq!(
            &DatasetState::decode(text.as_bytes()).unwrap(),
            table.state()
        );
        let converted = text.replace('\n', "\r\n");
        DatasetState::decode(converted.as_bytes()).unwrap();
        assert!(!text.contains('\0'), "databases cannot store it as text");
        for at in 0..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] ^= 1;
            assert!(DatasetState::decode(&damaged).is_err(), "byte {at}");
            assert!(DatasetState::decode(&damaged[..at]).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn another_version_is_not_read() {
        let mut table = Table::default();
        table.load(&overwrite(), &batch("a"));
        let json = serde_json::to_string(table.state()).unwrap().replacen(
            "\"version\":1",
            "\"version\":2",
            1,
        );
        let text = format!("{}\n{json}", blake3::hash(json.as_bytes()).to_hex());

        let error = DatasetState::decode(text.as_bytes()).unwrap_err();
        assert!(matches!(error, DamagedState::Newer(2)), "{error}");
        assert!(DatasetState::decode_unless_damaged(text.as_bytes()).is_err());
        assert_eq!(DatasetState::decode_unless_damaged(b"x").unwrap(), None);
    }

    #[test]
    fn the_loads_of_intervals_survive_encoding() {
        let load = |code: &str, rows: u64| LoadRecord {
            code: Fingerprint::of([code]),
            inputs: Some(Fingerprint::of([rows.to_string()])),
            contents: None,
            input_bytes: None,
            has_unhashed_inputs: false,
            versioned_inputs: None,
            input_origins: None,
            evidence: None,
            scenario: None,
            input_versions: (rows > 1).then(|| InputFingerprint {
                loads: Fingerprint::of(["versions"]),
                edits: u32::MAX,
                shared: 7,
                sources: std::num::NonZeroU32::new(rows as u32).filter(|_| rows != 3),
                basis: std::num::NonZeroU32::new(rows as u32).filter(|_| rows != 4),
            }),
            output: Fingerprint::of(["output"]),
            unordered_rows: None,
            is_coalesced: false,
            origin: Fingerprint::of([rows.min(1).to_string()]),
            rows,
        };
        let loads = [
            ("2026-03-01T05", load("a", 2)),
            ("1969-12-31", load("a", 0)),
            ("2026-01-01", load("a", 1)),
            ("2026-01-02", load("a", u64::MAX)),
            ("2026-01-04", load("a", 3)),
            ("2026-01-05", load("b", 4)),
            ("2026-02", load("b", 5)),
        ];
        let loads = loads.map(|(interval, load)| (interval.parse::<Interval>().unwrap(), load));

        let json = serde_json::to_string(&IntervalLoads::from_iter(loads)).unwrap();
        let decoded: IntervalLoads = serde_json::from_str(&json).unwrap();
        let decoded = decoded.iter().map(|(interval, load)| (*interval, *load));
        assert_eq!(Vec::from_iter(decoded), loads);

        assert!(serde_json::from_str::<IntervalLoads>(r#""AAAA""#).is_err());
    }

    #[test]
    fn a_fingerprint_depends_on_the_boundaries_of_its_parts() {
        assert_ne!(Fingerprint::of(["ab", "c"]), Fingerprint::of(["a", "bc"]));
    }
}

mod layouts {
    use super::*;

    fn masked(mask: Option<Mask>, key: Option<&str>) -> DatasetLayout {
        DatasetLayout {
            columns: vec![StoredColumn {
                mask,
                mask_key: key.map(|key| Fingerprint::of([key])),
                ..column("email")
            }],
            ..DatasetLayout::default()
        }
    }

    #[test]
    fn rows_without_a_state_may_have_any_mask_key() {
        let mut layout = masked(Some(Mask::Hash), Some("key"));
        layout.columns[0].origins.insert("Person.email".to_owned());
        let current_schemes = layout.columns[0].hash_schemes();
        let spec = DatasetSpec {
            layout,
            ..resolving(Resolution::Adopt, append("load"))
        };

        for (integrity, is_lost) in [
            (RowIntegrity::Diverged, true),
            (RowIntegrity::Modified, false),
        ] {
            let mut table = Table(StoredDataset {
                state: None,
                integrity,
                has_rows: true,
            });
            table.load(&spec, &batch("a"));

            let stored = &table.state().layout.columns[0];
            assert!(!stored.hash_schemes().is_subset(&current_schemes));
            assert_eq!(stored.origins.contains(UNKNOWN_ORIGIN), is_lost);
        }
    }

    #[test]
    fn a_key_may_grow_but_not_lose_a_column() {
        let mut table = Table::default();
        table.load(&merge(&["id"]), &batch("a"));
        table.load(&merge(&["line", "id"]), &batch("b"));

        for key in [["id"], ["line"]] {
            let expected = StateConflict::KeyChanged {
                stored: names(&["line", "id"]),
                planned: names(&key),
            };
            assert_eq!(table.conflict(&merge(&key), &batch("c")), expected);

            let adopted = resolving(Resolution::Adopt, merge(&key));
            assert_eq!(table.conflict(&adopted, &batch("c")), expected);
        }
    }

    #[test]
    fn a_new_key_needs_rows_that_are_known_to_be_unique() {
        let with_contract_key = |spec| DatasetSpec {
            contract_key: names(&["id"]),
            ..spec
        };
        let upsert = edited(merge(&["id"]));

        for spec in [with_contract_key(append("load")), overwrite()] {
            let mut table = Table::default();
            table.load(&spec, &batch("a"));
            let key = names(&["id"]);
            assert_eq!(
                table.conflict(&upsert, &batch("b")),
                StateConflict::KeyAdded { key }
            );

            table.load(&resolving(Resolution::Adopt, upsert.clone()), &batch("b"));
            assert_eq!(table.load(&upsert, &batch("c")), ADDS);
        }

        let mut table = Table::default();
        table.load(&with_contract_key(overwrite()), &batch("a"));
        assert_eq!(table.load(&upsert, &batch("b")), ADDS);
    }

    #[test]
    fn a_layout_only_binds_rows_that_stay() {
        let mut table = Table::default();
        table.load(&merge(&["id", "line"]), &batch("a"));
        let narrower = merge(&["id"]);

        let refresh = resolving(Resolution::FullRefresh, narrower.clone());
        assert!(table.0.reconcile(&refresh).is_ok());
        table.0.has_rows = false;
        assert!(table.0.reconcile(&narrower).is_ok());
    }

    #[test]
    fn a_renamed_column_keeps_its_place_in_the_key_and_its_mask() {
        let mut stored = masked(Some(Mask::Hash), Some("key"));
        stored.key = names(&["email"]);
        let mut planned = stored.clone();
        planned.key = names(&["address"]);
        planned.columns[0].name = "address".to_owned();
        planned.columns[0].former_names = names(&["email"]);

        assert_eq!(stored.check_compatible(&planned), Ok(()));
        assert!(stored.added_columns(&planned).is_empty());

        planned.columns[0].mask = None;
        assert!(stored.check_compatible(&planned).is_err());
    }

    #[test]
    fn masks_and_their_keys_must_stay() {
        let column = || "email".to_owned();
        let plain = masked(None, None);
        let hashed = masked(Some(Mask::Hash), Some("one"));

        for (stored, planned, expected) in [
            (&hashed, hashed.clone(), Ok(())),
            (&hashed, masked(Some(Mask::Hash), None), Ok(())),
            (
                &plain,
                hashed.clone(),
                Err(StateConflict::MaskAdded { column: column() }),
            ),
            (
                &hashed,
                plain.clone(),
                Err(StateConflict::MaskChanged { column: column() }),
            ),
            (
                &hashed,
                masked(Some(Mask::Tokenise), Some("one")),
                Err(StateConflict::MaskChanged { column: column() }),
            ),
            (
                &hashed,
                masked(Some(Mask::Hash), Some("two")),
                Err(StateConflict::MaskKeyChanged { column: column() }),
            ),
        ] {
            assert_eq!(stored.check_compatible(&planned), expected);
        }
        assert_eq!(hashed.merged(&masked(Some(Mask::Hash), None)), hashed);
    }

    fn labeled(mut spec: DatasetSpec) -> DatasetSpec {
        let label = PrivacyLabel::Pii("name".to_owned());
        spec.layout.columns[0].labels.insert(label);
        spec
    }

    #[test]
    fn adopting_removes_labels_only_from_columns_without_a_mask() {
        let stored = labeled(append("load")).layout;
        let mut planned = append("load").layout;
        assert_eq!(stored.adopted(&planned), planned);

        planned.columns[0].mask = Some(Mask::Hash);
        let adopted = stored.adopted(&planned);
        assert_eq!(adopted.columns[0].labels, stored.columns[0].labels);
    }

    #[test]
    fn adopting_names_each_label_that_it_removes() {
        let mut table = Table::default();
        table.load(&labeled(append("load")), &batch("a"));

        assert_eq!(
            table.notices(&resolving(Resolution::Adopt, append("load"))),
            [StateNotice::LabelRemoved {
                column: "id".to_owned(),
                label: "@pii(name)".to_owned(),
            }]
        );
    }

    #[test]
    fn a_rewrite_changes_the_layout_but_not_the_loads() {
        let mut table = Table::default();
        let with_tombstones = BatchIdentity {
            tombstones: Some(TombstoneChange {
                found: None,
                next: Some(StoredTombstones(b"deletes".as_slice().into())),
                conflict: None,
                original_rows: None,
            }),
            ..batch("a")
        };
        table.load(&labeled(merge(&["id"])), &with_tombstones);
        let before = table.state().clone();

        let rewrite = DatasetSpec {
            rewrites: Some(before.data_version),
            ..overwrite()
        };
        table.load(&rewrite, &BatchIdentity::default());
        assert_eq!(table.state().layout, rewrite.layout);
        assert_eq!(table.state().writers, before.writers);
        assert_eq!(table.state().tombstones, before.tombstones);

        let repeated = table.conflict(&rewrite, &BatchIdentity::default());
        assert_eq!(repeated, StateConflict::ConcurrentRun);
    }

    #[test]
    fn the_outputs_of_intervals_keep_their_labels_until_each_is_replaced() {
        let own_file = |number: u32| DatasetSpec {
            mode: WriteMode::OVERWRITE,
            is_per_interval: true,
            ..day(number)
        };
        let mut table = Table::default();
        table.load(&labeled(own_file(1)), &batch("a"));
        table.load(&labeled(own_file(2)), &batch("b"));

        let refresh = resolving(Resolution::FullRefresh, own_file(1));
        table.load(&refresh, &batch("a"));
        let outdated = &table.state().label_pending;
        assert_eq!(outdated.intervals.first(), own_file(2).interval.as_ref());
        assert!(!outdated.layout.columns[0].labels.is_empty());

        table.load(&own_file(2), &batch("b"));
        assert!(table.state().label_pending.is_empty());
    }

    #[test]
    fn labels_and_dropped_columns_stay_until_all_rows_are_replaced() {
        let labelled = labeled(append("load"));
        let narrow = |spec: DatasetSpec| DatasetSpec {
            layout: layout(&["id"], &[]),
            ..spec
        };

        let mut table = Table::default();
        table.load(&labelled, &batch("a"));
        table.load(&narrow(append("load")), &batch("b"));
        table.load(&DatasetSpec::anonymous(WriteMode::Append), &batch("c"));
        assert_eq!(table.state().layout, labelled.layout);
        assert_eq!(table.state().owner, labelled.owner);

        table.load(&narrow(overwrite()), &batch("d"));
        assert_eq!(table.state().layout, layout(&["id"], &[]));
    }
}

mod batches {
    use super::*;

    #[test]
    fn only_the_last_batch_is_recognized() {
        let (mut table, spec) = (Table::default(), append("load"));
        let actions = ["a", "a", "b", "a", "a"].map(|inputs| table.load(&spec, &batch(inputs)));
        assert_eq!(actions, [ADDS, None, ADDS, ADDS, None]);

        let unknown = BatchIdentity::default();
        assert_eq!([(); 2].map(|()| table.load(&spec, &unknown)), [ADDS; 2]);
    }

    #[test]
    fn other_code_or_force_replaces_the_last_batch() {
        let (mut table, spec) = (Table::default(), append("load"));
        table.load(&spec, &batch("a"));

        assert_eq!(table.load(&spec, &forced("a")), replaces_last(&spec));
        assert_eq!(
            table.load(&spec, &batch_of("a", "second")),
            replaces_last(&spec)
        );
        assert_eq!(table.load(&spec, &forced("b")), ADDS);
    }

    #[test]
    fn adopting_the_last_batch_does_not_add_it_again() {
        let (mut table, spec) = (Table::default(), append("load"));
        table.load(&spec, &batch("a"));

        let (spec, changed) = (edited(spec), batch_of("a", "second"));
        assert_eq!(
            table.load(&resolving(Resolution::Adopt, spec.clone()), &changed),
            Some(LoadAction::RecordOnly)
        );
        assert_eq!(table.load(&spec, &changed), None);
    }

    #[test]
    fn new_input_versions_of_the_same_rows_are_only_recorded() {
        let (mut table, spec) = (Table::default(), append("load"));
        table.load(&spec, &batch("a"));
        let data_version = table.state().data_version;
        let touched = BatchIdentity {
            input_versions: Some(Fingerprint::of(["touched"]).into()),
            ..batch("a")
        };

        assert_eq!(table.load(&spec, &touched), Some(LoadAction::RecordOnly));
        assert_eq!(table.load(&spec, &touched), None);
        assert_eq!(table.state().data_version, data_version);
    }

    #[test]
    fn only_a_new_batch_changes_the_origin_of_a_table() {
        for spec in [append("load"), merge(&["id"])] {
            let mut table = Table::default();
            table.load(&spec, &batch("a"));
            let (version, original) = (table.state().data_version, table.state().origin());

            for rows in [2, 3] {
                table.load_rows(&spec, &forced("a"), rows).unwrap();
                assert_ne!(table.state().data_version, version);
                assert_eq!(table.state().origin(), original);
            }

            let mut erased = table.state().clone();
            erased.record_erasure();
            assert_ne!(erased.data_version, table.state().data_version);
            assert_eq!(erased.origin(), original);

            for (inputs, rows) in [("b", 4), ("a", 2)] {
                table.load_rows(&spec, &batch(inputs), rows).unwrap();
                assert_ne!(table.state().origin(), original);
            }
        }
    }

    #[test]
    fn an_append_of_the_same_rows_from_new_inputs_changes_the_origin() {
        let (mut table, spec) = (Table::default(), append("load"));
        table.load(&spec, &batch("a"));
        let original = table.state().origin();

        assert_eq!(table.load(&spec, &batch("b")), ADDS);
        assert_ne!(table.state().origin(), original);
    }

    #[test]
    fn a_rebuild_from_the_same_batches_has_the_same_origin() {
        let origin_after = |batches: &[(&str, u64)]| {
            let mut table = Table::default();
            for (inputs, rows) in batches {
                let action = table.load_rows(&append("load"), &batch(inputs), *rows);
                assert_eq!(action, Ok(ADDS));
            }
            table.state().origin()
        };

        let original = origin_after(&[("a", 1), ("b", 2)]);
        assert_eq!(origin_after(&[("b", 2), ("a", 1)]), original);
        assert_ne!(origin_after(&[("b", 2)]), original);
    }

    #[test]
    fn the_order_of_batches_that_overwrite_each_other_changes_the_origin() {
        for spec in [merge(&["id"]), day(1)] {
            let origin_after = |batches: [(&str, u64); 2]| {
                let mut table = Table::default();
                for (inputs, rows) in batches {
                    table.load_rows(&spec, &batch(inputs), rows).unwrap();
                }
                table.state().origin()
            };

            let original = origin_after([("a", 1), ("b", 2)]);
            assert_eq!(origin_after([("a", 1), ("b", 2)]), original);
            assert_ne!(origin_after([("b", 2), ("a", 1)]), original);
        }
    }

    #[test]
    fn the_change_of_another_tool_changes_the_origin() {
        let (mut table, spec) = (Table::default(), merge(&["id"]));
        table.load(&spec, &batch("a"));
        let original = table.state().origin();

        table.0.integrity = RowIntegrity::Modified;
        table.load(&spec, &forced("a"));
        assert_ne!(table.state().origin(), original);
    }

    #[test]
    fn the_change_of_another_tool_is_remembered_until_a_full_refresh() {
        let (mut table, spec) = (Table::default(), merge(&["id"]));
        table.load(&spec, &batch("a"));
        assert!(!table.state().has_outside_changes(&spec));

        table.0.integrity = RowIntegrity::Modified;
        table.load(&spec, &batch("b"));
        table.load(&spec, &batch("c"));
        assert!(table.state().has_outside_changes(&spec));

        let refresh = resolving(Resolution::FullRefresh, spec.clone());
        table.load(&refresh, &batch("c"));
        assert!(!table.state().has_outside_changes(&spec));
    }

    #[test]
    fn an_overwrite_with_the_same_bytes_keeps_the_data_version() {
        let mut table = Table::default();
        let versions = [2, 2, 3].map(|rows| {
            let action = table.load_rows(&overwrite(), &batch("a"), rows);
            assert_eq!(action, Ok(ADDS));
            table.state().data_version
        });

        assert!(versions[0] == versions[1] && versions[1] != versions[2]);
        assert_eq!(table.state().revision, 3);
    }

    #[test]
    fn a_scenario_that_reads_itself_counts_a_batch_once_and_replaces_nothing() {
        let reading = |batch| BatchIdentity {
            reads_itself: true,
            ..batch
        };

        for spec in [append("load"), overwrite()] {
            let mut table = Table::default();
            let edited = batch_of("a", "second");
            let actions = [batch("a"), batch("a"), forced("a"), edited, batch("b")]
                .map(|batch| table.load(&spec, &reading(batch)));
            assert_eq!(actions, [ADDS, None, None, None, ADDS]);
        }
    }

    #[test]
    fn an_ad_hoc_load_is_always_written_and_changes_no_load() {
        let spec = append("load");
        let mut table = checkpointed(&spec);
        let last = table.writer(&spec).last;

        for spec in [
            spec.clone(),
            resolving(Resolution::FullRefresh, spec.clone()),
        ] {
            assert_eq!(table.load(&spec, &ad_hoc_batch()), ADDS);
        }
        assert_eq!(table.writer(&spec).last, last);
        assert_eq!(table.checkpoint(&spec), Some(2));
    }
}

mod intervals {
    use super::*;

    #[test]
    fn an_interval_replaces_only_its_own_rows() {
        let mut table = Table::default();
        assert_eq!(table.load(&day(1), &batch("a")), ADDS);
        assert_eq!(table.load(&day(2), &batch("b")), ADDS);

        assert_eq!(table.load(&day(1), &batch("a")), None);
        for batch in [forced("a"), batch("c")] {
            assert_eq!(table.load(&day(1), &batch), replaces_interval(&day(1)));
        }
        assert_ne!(replaces_interval(&day(1)), replaces_interval(&day(2)));
    }

    #[test]
    fn an_interval_is_not_appended_again_beside_upserted_versions_of_its_rows() {
        let mut table = Table::default();
        let corrections = DatasetSpec {
            mode: replace_by(&["id"]),
            layout: layout(&["id", "line"], &["id"]),
            ..append("corrections")
        };
        table.load(&corrections, &batch("a"));
        table.load(&day(1), &batch("b"));
        let plan = table.plan(&day(1), &batch("c"), 2).unwrap().unwrap();

        let is_accepted = |deleted| {
            let changes = TargetChanges {
                rows: RowChanges {
                    deleted,
                    ..RowChanges::default()
                },
                ..TargetChanges::default()
            };
            plan.update.apply(Some(table.state()), &changes).is_ok()
        };
        assert_eq!([1, 2].map(is_accepted), [false, true]);
    }

    #[test]
    fn rows_that_lack_the_load_id_of_their_interval_are_not_appended_again() {
        let mut upserted = Table::default();
        upserted.load(&during("2026-01-01", merge(&["id"])), &batch("a"));
        let mut monthly = Table::default();
        monthly.load(&during("2026-01", append("load")), &batch("a"));

        for mut table in [upserted, monthly] {
            assert_eq!(
                table.conflict(&day(1), &batch_of("a", "second")),
                StateConflict::IntervalsChanged
            );
            let later = during("2026-02-01", append("load"));
            assert_eq!(table.load(&later, &batch("b")), ADDS);
        }
    }
}

mod changed_scenarios {
    use super::*;

    #[test]
    fn an_append_that_is_batched_differently_is_not_appended_again() {
        let plain = append("load");
        let [mut whole, mut daily] = [Table::default(), Table::default()];
        whole.load(&plain, &batch("a"));
        daily.load(&day(1), &batch("a"));
        let first = resumed("all", NO_CHECKPOINT, NO_CHECKPOINT, Some(1));

        for (mut table, spec, next) in [
            (daily, plain.clone(), first),
            (checkpointed(&plain), plain.clone(), batch("all")),
            (whole, day(1), batch("b")),
        ] {
            assert_eq!(table.conflict(&spec, &next), StateConflict::BatchingChanged);

            table.load(&resolving(Resolution::Adopt, spec.clone()), &next);
            let later = match table.checkpoint(&spec) {
                Some(id) => resumed("later", id, id, Some(id + 1)),
                None => batch("later"),
            };
            assert!(table.plan(&spec, &later, 2).is_ok());
        }
    }

    #[test]
    fn intervals_keep_their_time_zone() {
        let mut table = Table::default();
        table.load(&day(1), &batch("a"));
        let moved = DatasetSpec {
            zone: Some(serde_json::from_str("\"America/New_York\"").unwrap()),
            ..day(2)
        };

        assert_eq!(
            table.conflict(&moved, &batch("b")),
            StateConflict::ZoneChanged
        );
    }

    #[test]
    fn a_column_that_stored_rows_lack_cannot_join_the_key() {
        let with_region = |key: &[&str]| DatasetSpec {
            layout: layout(&["id", "line", "region"], key),
            ..merge(key)
        };
        let mut table = Table::default();
        table.load(&merge(&["id"]), &batch("a"));

        let wider = with_region(&["id", "region"]);
        let column = "region".to_owned();
        let expected = StateConflict::KeyIncomplete { column };
        assert_eq!(table.conflict(&wider, &batch("b")), expected);

        table.load(&with_region(&["id"]), &batch("b"));
        assert_eq!(table.conflict(&wider, &batch("c")), expected);
    }

    #[test]
    fn a_full_refresh_replaces_the_table_of_each_interval_once() {
        let own_table = |interval: &str| DatasetSpec {
            is_per_interval: true,
            ..during(interval, merge(&["id"]))
        };
        let [first, second] = ["2026-01-01", "2026-01-02"].map(own_table);
        let mut table = Table::default();
        table.load(&first, &batch("a"));
        table.load(&second, &batch("b"));

        table.load(&resolving(Resolution::FullRefresh, first), &batch("a"));
        assert_eq!(
            table.load(&second, &batch("b")),
            Some(LoadAction::Write(ReplacedRows::All))
        );
        assert_eq!(table.load(&second, &batch("c")), ADDS);
    }

    #[test]
    fn an_upsert_of_other_rows_is_not_a_repeated_batch() {
        let (mut table, spec) = (Table::default(), merge(&["id"]));
        let at_version = |version: &str| BatchIdentity {
            input_versions: Some(Fingerprint::of([version]).into()),
            ..batch("a")
        };
        table.load(&spec, &at_version("1"));

        assert_eq!(
            table.load(&spec, &at_version("2")),
            Some(LoadAction::RecordOnly)
        );
        assert_eq!(table.load_rows(&spec, &at_version("3"), 3), Ok(ADDS));
    }
}

mod checkpoints {
    use super::*;

    #[test]
    fn an_idle_run_writes_nothing_even_if_it_is_forced() {
        let spec = append("load");
        let mut table = checkpointed(&spec);
        let idle = BatchIdentity {
            is_forced: true,
            ..resumed("", 2, 2, None)
        };

        assert_eq!(table.load_rows(&spec, &idle, 0), Ok(None));
        assert_eq!(table.checkpoint(&spec), Some(2));
    }

    #[test]
    fn a_table_that_is_ahead_replaces_its_last_batch_even_after_it_gained_a_column() {
        let spec = append("load");
        let mut table = checkpointed(&spec);
        let wider = DatasetSpec {
            layout: layout(&["id", "line", "note"], &[]),
            load: LoadId::random(),
            ..spec.clone()
        };

        let idle = resumed("", 2, 2, None);
        assert_eq!(table.load_rows(&wider, &idle, 0), Ok(ADDS));
        assert_eq!(table.load_rows(&wider, &idle, 0), Ok(None));

        let redo = resumed("b and c", 1, 2, Some(3));
        assert_eq!(table.load(&wider, &redo), replaces_last(&spec));
        assert_eq!(table.checkpoint(&spec), Some(3));
    }

    #[test]
    fn reading_the_same_input_without_finding_rows_keeps_the_last_batch() {
        let spec = append("load");
        let mut table = checkpointed(&spec);

        let empty = resumed("b", 2, 2, Some(3));
        assert_eq!(table.load_rows(&spec, &empty, 0), Ok(ADDS));
    }

    #[test]
    fn a_checkpoint_that_moved_since_the_start_is_a_concurrent_run() {
        let spec = append("load");
        assert_eq!(
            checkpointed(&spec).conflict(&spec, &resumed("b", 1, 1, Some(3))),
            StateConflict::ConcurrentRun
        );
    }

    #[test]
    fn appended_rows_get_a_checkpoint_only_from_their_own_inputs() {
        let (mut table, spec) = (Table::default(), append("load"));
        table.load(&spec, &batch("a"));
        let first = |inputs| resumed(inputs, NO_CHECKPOINT, NO_CHECKPOINT, Some(1));

        assert_eq!(
            table.conflict(&spec, &first("a and b")),
            StateConflict::MissingCheckpoint
        );
        assert_eq!(table.clone().load(&spec, &first("a")), replaces_last(&spec));

        let adopt = resolving(Resolution::Adopt, spec.clone());
        assert_eq!(
            table.load(&adopt, &first("a")),
            Some(LoadAction::RecordOnly)
        );
        assert_eq!(table.checkpoint(&spec), Some(1));
    }

    #[test]
    fn rows_of_older_code_stay_until_they_are_reread_or_adopted() {
        let original = DatasetSpec {
            key_origin: Some(Fingerprint::of(["id"])),
            ..merge(&["id"])
        };
        let spec = edited(original.clone());
        let mut table = checkpointed(&original);
        table.load_rows(&spec, &resumed("", 2, 2, None), 0).unwrap();
        table.load(&spec, &resumed("c", 2, 2, Some(3)));
        assert!(table.writer(&spec).has_rows_of_older_code());

        let mut reread = resumed("all", NO_CHECKPOINT, 3, Some(4));
        reread.checkpoint.as_mut().unwrap().reads_all = true;
        let adopt = resolving(Resolution::Adopt, spec.clone());
        for (resolved, batch) in [(&spec, reread), (&adopt, resumed("", 3, 3, None))] {
            let mut table = table.clone();
            table.load(resolved, &batch);
            assert!(!table.writer(&spec).has_rows_of_older_code());
        }
    }

    #[test]
    fn a_reread_keeps_rows_of_older_code_unless_their_keys_have_the_same_origin() {
        let with_origin = |origin: Option<&str>| DatasetSpec {
            key_origin: origin.map(|origin| Fingerprint::of([origin])),
            ..merge(&["id"])
        };
        let mut reread = resumed("all", NO_CHECKPOINT, 2, Some(3));
        reread.checkpoint.as_mut().unwrap().reads_all = true;

        for (before, after) in [(None, None), (None, Some("a")), (Some("a"), Some("b"))] {
            let mut table = checkpointed(&with_origin(before));
            let spec = edited(with_origin(after));
            table.load(&spec, &reread);

            let writer = table.writer(&spec);
            assert!(writer.has_rows_of_older_code() && !writer.needs_reread());
            assert!(!writer.is_rebuilt_by_reread(&spec));
        }
    }

    #[test]
    fn a_renamed_scenario_continues_the_loads_of_its_own_environment() {
        let in_environment = |environment: &str, scenario: &str| DatasetSpec {
            scenario: scenario.to_owned(),
            writer: format!("shop\0{environment}\0{scenario}"),
            ..append("load")
        };
        let mut table = checkpointed(&in_environment("eu", "load"));
        let first = resumed("c", NO_CHECKPOINT, NO_CHECKPOINT, Some(7));
        table.load(&in_environment("us", "load"), &first);

        assert_eq!(table.checkpoint(&in_environment("us", "renamed")), Some(7));
        assert_eq!(table.checkpoint(&in_environment("eu", "renamed")), Some(2));
    }
}

mod guard {
    use super::*;

    fn check(spec: &DatasetSpec, changes: &TargetChanges) -> Result<(), StateConflict> {
        let plan = Table::default().plan(spec, &batch("a"), 0)?.unwrap();
        plan.update.apply(None, changes)?;
        Ok(())
    }

    fn unrestricted(spec: DatasetSpec) -> DatasetSpec {
        DatasetSpec {
            deletes: DeletePolicy::UNRESTRICTED,
            ..spec
        }
    }

    #[test]
    fn a_table_is_only_emptied_on_request() {
        let emptied = TargetChanges {
            rows: RowChanges {
                deleted: 7,
                ..RowChanges::default()
            },
            is_emptied: true,
            ..TargetChanges::default()
        };
        let deleting = DatasetSpec {
            mode: WriteMode::Replace {
                by: names(&["id"]),
                delete: Some("gone".to_owned()),
                order: None,
            },
            ..merge(&["id"])
        };

        assert_eq!(
            check(&overwrite(), &emptied),
            Err(StateConflict::WouldEmpty { rows: 7 })
        );
        for spec in [
            unrestricted(overwrite()),
            resolving(Resolution::FullRefresh, overwrite()),
            deleting,
        ] {
            assert_eq!(check(&spec, &emptied), Ok(()));
        }
    }

    #[test]
    fn an_interval_only_deletes_its_own_rows() {
        let spec = DatasetSpec {
            mode: replace_by(&["line"]),
            ..day(1)
        };
        let replacing = |spec: &DatasetSpec| TargetChanges {
            replaced_loads: [Table::default().0.reconcile(spec).unwrap().load_id(spec)].into(),
            ..TargetChanges::default()
        };
        let other = replacing(&day(2));

        assert_eq!(check(&spec, &replacing(&spec)), Ok(()));
        assert_eq!(check(&spec, &other), Err(StateConflict::IntervalsOverlap));
        assert_eq!(check(&unrestricted(spec), &other), Ok(()));
        assert_eq!(check(&during("2026-01-01", merge(&["id"])), &other), Ok(()));
    }

    #[test]
    fn another_key_or_time_column_is_not_a_correction() {
        let read = |inputs: &str, basis: u32| BatchIdentity {
            input_versions: Some(InputFingerprint {
                basis: std::num::NonZeroU32::new(basis),
                ..Fingerprint::of([inputs]).into()
            }),
            ..batch(inputs)
        };
        let mut table = Table::default();
        table.load(&day(1), &read("all", 1));

        let emptied = TargetChanges {
            rows: RowChanges {
                deleted: 2,
                ..RowChanges::default()
            },
            ..TargetChanges::default()
        };
        let reload = |basis: u32| -> Result<(), StateConflict> {
            let plan = table.plan(&day(1), &read("purged", basis), 0)?.unwrap();
            plan.update.apply(table.0.state.as_ref(), &emptied)?;
            Ok(())
        };
        assert_eq!(reload(1), Ok(()));
        assert_eq!(
            reload(2),
            Err(StateConflict::WouldEmptyInterval { rows: 2 })
        );

        let adopting = resolving(Resolution::Adopt, day(1));
        let action = table.load_rows(&adopting, &read("purged", 2), 0);
        assert_eq!(action, Ok(Some(LoadAction::RecordOnly)));
    }

    #[test]
    fn allowing_deletes_does_not_make_a_sink_a_quarantine() {
        let spec = unrestricted(append("load"));
        let mut table = checkpointed(&spec);
        assert_eq!(
            table.conflict(&spec, &batch("c")),
            StateConflict::BatchingChanged
        );

        let quarantine = DatasetSpec {
            is_quarantine: true,
            ..spec
        };
        assert_eq!(table.load(&quarantine, &batch("c")), ADDS);
    }

    #[test]
    fn nothing_allows_a_cascade() {
        let cascade = TargetChanges {
            cascades_to: Some("child".to_owned()),
            ..TargetChanges::default()
        };
        let spec = resolving(Resolution::FullRefresh, unrestricted(overwrite()));

        let error = check(&spec, &cascade).unwrap_err().into_error(SINK, &spec);
        assert_eq!(error.code(), "E0842");
        assert!(error.to_string().contains("`child`"), "{error}");
    }
}

mod concurrency {
    use super::*;

    /// Plans both loads for the same state, and returns whether the second commits after the first.
    fn commutes(table: &Table, first: &DatasetSpec, second: &DatasetSpec) -> bool {
        let mut table = table.clone();
        let [first, second] =
            [first, second].map(|spec| table.plan(spec, &batch("new"), 2).unwrap().unwrap());

        table.commit(&first).unwrap();
        assert!(first.update.is_applied(table.0.state.as_ref()));
        assert!(!second.update.is_applied(table.0.state.as_ref()));
        assert!(!second.update.is_next(table.0.state.as_ref()));

        let commutes = table.commit(&second).is_ok();
        assert!(first.update.is_applied(table.0.state.as_ref()));
        commutes
    }

    #[test]
    fn loads_of_different_writers_or_intervals_commute() {
        let mut loaded = Table::default();
        loaded.load(&day(1), &batch("a"));

        for table in [Table::default(), loaded] {
            assert!(commutes(&table, &append("one"), &append("two")));
            assert!(commutes(&table, &day(1), &day(2)));

            assert!(!commutes(&table, &append("one"), &append("one")));
            assert!(!commutes(&table, &day(1), &day(1)));
            assert!(!commutes(&table, &append("one"), &overwrite()));
            for resolution in [Resolution::Adopt, Resolution::FullRefresh] {
                assert!(!commutes(&table, &day(1), &resolving(resolution, day(2))));
            }
        }
    }

    #[test]
    fn a_concurrent_load_with_another_mask_does_not_commute() {
        let mut masked = append("two");
        masked.layout.columns[0].mask = Some(Mask::Redact);
        assert!(!commutes(&Table::default(), &append("one"), &masked));
    }

    #[test]
    fn a_load_is_not_applied_to_a_table_that_was_created_again() {
        let [mut table, mut recreated] = [Table::default(), Table::default()];
        table.load(&day(1), &batch("a"));
        recreated.load(&day(1), &batch("a"));
        let plan = table.plan(&day(2), &batch("b"), 2).unwrap().unwrap();

        for mut table in [Table::default(), recreated] {
            assert!(matches!(table.commit(&plan), Err(UpdateError::Superseded)));
        }
    }
}

mod writers {
    use super::*;

    fn renamed(spec: &DatasetSpec) -> DatasetSpec {
        DatasetSpec {
            scenario: "import".to_owned(),
            writer: append("import").writer,
            ..spec.clone()
        }
    }

    #[test]
    fn a_scenario_with_the_same_code_continues_under_its_new_name() {
        let mut table = checkpointed(&append("load"));
        let spec = renamed(&append("load"));
        let scenario = "load".to_owned();

        assert_eq!(table.notices(&spec), [StateNotice::Renamed { scenario }]);
        assert_eq!(table.load(&spec, &resumed("c", 2, 2, Some(3))), ADDS);
        assert_eq!(table.state().writers.len(), 1);
        assert!(table.notices(&spec).is_empty());
    }

    #[test]
    fn intervals_keep_their_load_ids_after_a_rename() {
        let mut table = Table::default();
        table.load(&day(1), &batch("a"));
        table.load(&renamed(&day(2)), &batch("b"));

        assert_eq!(
            table.load(&renamed(&day(1)), &batch("c")),
            replaces_interval(&day(1))
        );
    }

    #[test]
    fn other_code_or_another_workspace_is_another_writer() {
        let table = checkpointed(&append("load"));
        let mut elsewhere = renamed(&append("load"));
        elsewhere.owner.workspace = "other".to_owned();
        elsewhere.writer = elsewhere.writer.replacen("shop", "other", 1);

        for spec in [append("import"), elsewhere] {
            let scenario = "load".to_owned();
            assert_eq!(
                table.notices(&spec),
                [StateNotice::OtherWriter { scenario }]
            );
            assert_eq!(table.checkpoint(&spec), None);
        }
    }

    #[test]
    fn a_new_writer_must_adopt_one_that_may_be_its_earlier_name() {
        let table = checkpointed(&append("load"));
        let other_environment = DatasetSpec {
            writer: "shop\0prod\0load".to_owned(),
            ..edited(append("load"))
        };

        for spec in [append("import"), other_environment] {
            let spec = among(&["import"], spec);
            let writers = names(&["shop/dev/load"]);
            assert_eq!(
                table.0.former_writer(&spec),
                Err(StateConflict::NewWriter { writers })
            );

            let mut spec = resolving(Resolution::Adopt, spec);
            spec.former_writer = table.0.former_writer(&spec).unwrap();
            let mut adopted = table.clone();
            assert_eq!(adopted.load(&spec, &resumed("c", 2, 2, Some(3))), ADDS);
            assert_eq!(adopted.state().writers.len(), 1);
        }

        let second = among(&["import", "load"], append("import"));
        assert_eq!(table.0.former_writer(&second), Ok(None));
    }

    #[test]
    fn adopting_a_writer_hides_no_other_conflict() {
        let mut table = checkpointed(&append("load"));
        table.0.integrity = RowIntegrity::Diverged;
        let mut spec = among(&["import"], append("import"));
        spec.layout.columns[0].mask = Some(Mask::Hash);

        let column = "id".to_owned();
        let conflicts = [StateConflict::MaskAdded { column }, StateConflict::Diverged];
        let writers = names(&["shop/dev/load"]);
        let mut expected = conflicts.to_vec();
        expected.push(StateConflict::NewWriter { writers });
        assert_eq!(
            table.0.former_writer(&spec),
            Err(StateConflict::Several(expected))
        );

        let mut spec = resolving(Resolution::Adopt, spec);
        spec.former_writer = table.0.former_writer(&spec).unwrap();
        let writer = "shop/dev/load".to_owned();
        let mut expected = conflicts.map(StateNotice::Adopted).to_vec();
        expected.push(StateNotice::WriterAdopted { writer });
        assert_eq!(table.notices(&spec), expected);
    }

    #[test]
    fn the_intervals_of_an_earlier_name_stay_recorded() {
        let first = during("2026-01-01", merge(&["id"]));
        let moved = |scenario: &str| {
            let mut spec = edited(first.clone());
            spec.owner.workspace = "other".to_owned();
            spec.scenario = scenario.to_owned();
            spec.writer = format!("other\0dev\0{scenario}");
            spec
        };
        let mut loaded = Table::default();
        loaded.load(&first, &batch("a"));
        assert!(loaded.state().has_foreign_intervals(&moved("import")));

        for spec in [among(&["import"], edited(renamed(&first))), moved("load")] {
            let has_first = |table: &Table| {
                let mut recorded = table.state().recorded_intervals(&spec);
                recorded.any(|interval| Some(interval) == first.interval)
            };
            let mut table = loaded.clone();
            assert!(has_first(&table) && !table.state().has_foreign_intervals(&spec));

            let refresh = resolving(Resolution::FullRefresh, during("2026-01-02", spec.clone()));
            table.load(&refresh, &batch("b"));
            assert!(has_first(&table));
        }
    }

    #[test]
    fn a_writer_in_another_workspace_may_be_an_earlier_name() {
        let table = checkpointed(&append("load"));
        let mut spec = among(&["import"], append("import"));
        spec.owner.workspace = "store".to_owned();
        spec.writer = "store\0dev\0import".to_owned();

        let writers = names(&["shop/dev/load"]);
        assert_eq!(
            table.0.former_writer(&spec),
            Err(StateConflict::NewWriter { writers })
        );
    }

    #[test]
    fn a_copy_of_a_scenario_is_not_its_new_name() {
        let table = checkpointed(&append("load"));
        let copy = renamed(&append("load"));
        let copy = among(&["load", &copy.scenario.clone()], copy);

        assert_eq!(table.checkpoint(&copy), None);
        assert_eq!(table.0.former_writer(&copy), Ok(None));
    }

    #[test]
    fn a_rename_does_not_hide_that_appended_rows_may_repeat_a_new_key() {
        let mut table = Table::default();
        table.load(&append("load"), &batch("a"));
        let upsert = edited(renamed(&merge(&["id"])));
        let mut moved = upsert.clone();
        moved.owner.workspace = "store".to_owned();
        moved.writer = "store\0dev\0import".to_owned();

        for spec in [upsert.clone(), moved] {
            let key = names(&["id"]);
            assert_eq!(
                table.conflict(&among(&["import"], spec), &batch("b")),
                StateConflict::KeyAdded { key }
            );
        }

        let second = among(&["import", "load"], upsert);
        assert_eq!(table.load(&second, &batch("b")), ADDS);
    }

    #[test]
    fn intervals_without_a_state_must_belong_to_known_writers() {
        let mut table = Table(StoredDataset {
            state: None,
            integrity: RowIntegrity::Diverged,
            has_rows: true,
        });
        let adopt = among(&["load", "other"], resolving(Resolution::Adopt, day(1)));
        let check = |spec: &DatasetSpec, writers: &[&str]| {
            let series = |scenario: &&str| {
                let seed = Fingerprint::of([append(scenario).writer]);
                LoadId::of_interval(seed, day(2).interval.unwrap()).series()
            };
            let changes = TargetChanges {
                series: writers.iter().map(series).collect(),
                ..TargetChanges::default()
            };
            let plan = table.plan(spec, &batch("a"), 2).unwrap().unwrap();
            let applied = plan.update.apply(None, &changes);
            applied.err().map(StateConflict::from)
        };

        assert_eq!(check(&adopt, &["load", "other"]), None);
        let hourly = during("2026-01-01T00", adopt.clone());
        for (spec, writers) in [
            (&adopt, &["earlier"][..]),
            (&adopt, &["load", "earlier"][..]),
            (&adopt, &["other"][..]),
            (&hourly, &["load"][..]),
        ] {
            assert_eq!(check(spec, writers), Some(StateConflict::UnknownWriter));
        }

        let allowed = DatasetSpec {
            allows_new_writer: true,
            ..adopt.clone()
        };
        assert_eq!(check(&allowed, &["earlier"]), None);

        table.load(&adopt, &batch("a"));
        let next = table.plan(&day(2), &batch("b"), 2).unwrap().unwrap();
        assert!(!next.update.needs_series());
    }

    fn among(scenarios: &[&str], spec: DatasetSpec) -> DatasetSpec {
        DatasetSpec {
            scenarios: Some(Arc::new(BTreeSet::from_iter(names(scenarios)))),
            ..spec
        }
    }

    #[test]
    fn a_new_scenario_with_a_former_name_has_its_own_load_ids() {
        let mut table = Table::default();
        table.load(&day(1), &batch("a"));
        table.load(&renamed(&day(2)), &batch("b"));

        let successor = edited(day(1));
        let seed = table.writer(&successor).seed;
        assert_ne!(seed, table.writer(&renamed(&day(1))).seed);

        table.load(&successor, &batch("c"));
        assert_eq!(table.writer(&successor).seed, seed);
    }

    #[test]
    fn a_full_refresh_resets_all_writers() {
        let other = append("other");
        let mut table = checkpointed(&other);
        table.load(&day(1), &batch("a"));
        let id = table.state().id;

        assert_eq!(
            table.load(&resolving(Resolution::FullRefresh, day(2)), &batch("b")),
            Some(LoadAction::Write(ReplacedRows::All))
        );
        assert_eq!(table.checkpoint(&other), None);
        assert_eq!(table.load(&day(1), &batch("a")), ADDS);
        assert_eq!(table.load(&day(2), &batch("b")), None);
        assert_eq!(table.state().id, id);
    }
}

mod divergence {
    use super::*;

    #[test]
    fn an_emptied_table_is_loaded_from_the_start() {
        let spec = append("load");
        let mut table = checkpointed(&spec);
        (table.0.integrity, table.0.has_rows) = (RowIntegrity::Emptied, false);

        assert_eq!(table.notices(&spec), [StateNotice::Emptied]);
        assert_eq!(table.checkpoint(&spec), None);
        let reload = resumed("b", NO_CHECKPOINT, NO_CHECKPOINT, Some(3));
        assert_eq!(table.load(&spec, &reload), ADDS);
    }

    #[test]
    fn only_an_adoption_repairs_a_table_with_erased_rows() {
        let spec = merge(&["id"]);
        for integrity in [
            RowIntegrity::Modified,
            RowIntegrity::Emptied,
            RowIntegrity::Diverged,
        ] {
            let mut table = Table::default();
            table.load(&spec, &batch("a"));
            table.0.state.as_mut().unwrap().record_erasure();
            assert_eq!(table.load(&spec, &batch("a")), None);

            table.0.integrity = integrity;
            let conflict = table.conflict(&spec, &batch("a"));
            assert_eq!(conflict, StateConflict::ErasureUndone, "{integrity:?}");

            let adopted = resolving(Resolution::Adopt, spec.clone());
            assert_eq!(table.load(&adopted, &batch("a")), ADDS);
            table.0.integrity = integrity;
            assert_eq!(table.load(&spec, &batch("a")), ADDS);
        }
    }

    #[test]
    fn an_interval_whose_output_was_deleted_after_an_erasure_needs_an_adoption() {
        let mut table = Table::default();
        table.load(&day(1), &batch("a"));
        table.load(&day(2), &batch("b"));

        let state = table.0.state.as_mut().unwrap();
        state.record_erasure();
        let writer = state.writers.values_mut().next().unwrap();
        writer.intervals.clear();

        assert_eq!(table.load(&day(3), &batch("c")), ADDS);
        let conflict = table.conflict(&day(1), &batch("a"));
        assert_eq!(conflict, StateConflict::ErasureUndone);

        table.load(&resolving(Resolution::Adopt, day(1)), &batch("a"));
        assert_eq!(table.load(&day(2), &batch("b")), ADDS);
    }

    #[test]
    fn rows_from_elsewhere_do_not_count_as_masked() {
        let labels = BTreeSet::from([PrivacyLabel::Pii("name".to_owned())]);
        let mut spec = merge(&["id"]);
        spec.layout.columns[1].mask = Some(Mask::Hash);
        let masked = runi_model::contract::MaskedLabels {
            labels: labels.clone(),
            ..Default::default()
        };
        spec.masked_labels.insert("line".to_owned(), masked);

        let mut table = Table::default();
        (table.0.has_rows, table.0.integrity) = (true, RowIntegrity::Modified);
        table.load(&spec, &batch("a"));
        assert_eq!(table.state().layout.columns[1].labels, labels);
    }

    #[test]
    fn a_restore_brings_back_the_labels_from_before_a_mask() {
        let (mut plain, mut masked) = (merge(&["id"]), merge(&["id"]));
        let labels = BTreeSet::from([PrivacyLabel::Pii("name".to_owned())]);
        plain.layout.columns[1].labels = labels.clone();
        masked.layout.columns[1].mask = Some(Mask::Hash);
        let stored_labels = |table: &Table| {
            let state = table.0.clone().with_restored_labels().state.unwrap();
            state.layout.columns[1].labels.clone()
        };

        let mut table = Table::default();
        table.load(&plain, &batch("a"));
        let rewrite = DatasetSpec {
            mode: WriteMode::OVERWRITE,
            rewrites: Some(table.state().data_version),
            ..masked.clone()
        };
        let plan = table.0.plan_rewrite(&rewrite).unwrap();
        table.commit(&plan).unwrap();
        table.load(&masked, &batch("b"));
        assert!(stored_labels(&table).is_empty());

        table.0.integrity = RowIntegrity::Diverged;
        assert_eq!(stored_labels(&table), labels);
        let column = "line".to_owned();
        let conflict = table.conflict(&masked, &batch("c"));
        assert_eq!(conflict, StateConflict::MaskUndone { column });

        table.load(&resolving(Resolution::Adopt, masked), &batch("c"));
        assert_eq!(stored_labels(&table), labels);
    }

    #[test]
    fn a_modified_table_keeps_its_checkpoint() {
        let spec = append("load");
        let mut table = checkpointed(&spec);
        table.0.integrity = RowIntegrity::Modified;

        assert_eq!(table.checkpoint(&spec), Some(2));
    }

    #[test]
    fn a_repeated_batch_records_a_modification_and_only_an_upsert_undoes_it() {
        let recorded = Some(LoadAction::RecordOnly);
        for (spec, integrity, action) in [
            (append("load"), RowIntegrity::Modified, recorded),
            (merge(&["id"]), RowIntegrity::Modified, ADDS),
        ] {
            let mut table = Table::default();
            table.load(&spec, &batch("a"));
            table.0.integrity = integrity;

            assert_eq!(table.load(&spec, &batch("a")), action);
            assert_eq!(table.load(&spec, &batch("a")), None);
        }
    }

    #[test]
    fn an_append_to_the_table_of_an_interval_replaces_only_its_own_rows() {
        let spec = DatasetSpec {
            is_per_interval: true,
            ..day(1)
        };
        let mut table = Table::default();
        table.load(&spec, &batch("a"));

        assert_eq!(table.load(&spec, &forced("a")), replaces_interval(&spec));
        let adopt = resolving(Resolution::Adopt, spec.clone());
        assert_eq!(table.load(&adopt, &batch("b")), replaces_interval(&spec));
    }

    #[test]
    fn adopting_is_suggested_first_because_the_last_load_may_have_been_deleted() {
        let error = StateConflict::Diverged.into_error(SINK, &append("load"));
        let message = error.to_string();

        assert!(message.find("--adopt").unwrap() < message.find("--full-refresh").unwrap());
    }

    #[test]
    fn a_restored_table_is_only_reloaded_if_that_duplicates_nothing() {
        let restored = |spec: &DatasetSpec| {
            let mut table = checkpointed(spec);
            table.0.integrity = RowIntegrity::Diverged;
            table
        };

        let upsert = merge(&["id"]);
        assert_eq!(restored(&upsert).notices(&upsert), [StateNotice::Reloaded]);
        assert!(StateNotice::Reloaded.to_string().contains("stay missing"));
        assert_eq!(restored(&upsert).checkpoint(&upsert), None);

        let (spec, next) = (append("load"), resumed("c", 2, 2, Some(3)));
        let mut table = restored(&spec);
        assert_eq!(table.conflict(&spec, &next), StateConflict::Diverged);
        table.load(&resolving(Resolution::Adopt, spec.clone()), &next);
        assert_eq!(table.checkpoint(&spec), Some(3));
    }

    /// An append whose batch `a` may or may not have survived.
    fn diverged_append() -> Table {
        let mut table = Table::default();
        table.load(&append("load"), &batch("a"));
        table.0.integrity = RowIntegrity::Diverged;
        table
    }

    #[test]
    fn an_adopted_append_still_recognizes_its_last_batch() {
        let (mut table, spec) = (diverged_append(), append("load"));
        let adopt = resolving(Resolution::Adopt, spec.clone());
        let notices = table.notices(&adopt);
        assert!(notices.contains(&StateNotice::LastBatchAssumed));
        assert_eq!(table.clone().load(&adopt, &batch("b")), ADDS);

        let action = table.load(&adopt, &batch("a"));
        assert_eq!(action, Some(LoadAction::RecordOnly));
        assert_eq!(table.load(&spec, &batch("a")), None);

        // After a restore, the ID of that load may belong to other rows.
        let conflict = table.conflict(&spec, &forced("a"));
        assert_eq!(conflict, StateConflict::LoadNotFound);

        assert_eq!(table.load(&spec, &batch("b")), ADDS);
        assert_eq!(table.load(&spec, &forced("b")), replaces_last(&spec));
    }

    #[test]
    fn a_forced_adoption_appends_the_last_batch_once() {
        let adopt = resolving(Resolution::Adopt, append("load"));
        let mut adopted = diverged_append();
        adopted.load(&adopt, &batch("a"));

        for mut table in [diverged_append(), adopted] {
            let actions = [(); 2].map(|()| table.load(&adopt, &forced("a")));
            assert_eq!(actions, [ADDS, Some(LoadAction::RecordOnly)]);
        }
    }

    #[test]
    fn a_forced_adoption_appends_the_batch_that_other_outputs_lack() {
        let adopt = resolving(Resolution::Adopt, append("load"));
        let mut table = checkpointed(&append("load"));
        table.0.integrity = RowIntegrity::Diverged;

        for (is_forced, action) in [(false, Some(LoadAction::RecordOnly)), (true, ADDS)] {
            let redone = BatchIdentity {
                is_forced,
                ..resumed("b", 1, 2, Some(2))
            };
            let plan = table.plan(&adopt, &redone, 2).unwrap();
            assert_eq!(plan.map(|plan| plan.action), action);
        }
    }

    #[test]
    fn an_adopted_table_without_rows_lacks_its_last_batch() {
        let mut table = diverged_append();
        table.0.has_rows = false;

        let adopt = resolving(Resolution::Adopt, append("load"));
        assert_eq!(table.load(&adopt, &batch("a")), ADDS);
    }

    #[test]
    fn an_upsert_that_needs_its_checkpoint_is_not_reloaded() {
        let spec = DatasetSpec {
            needs_checkpoint: true,
            ..merge(&["id"])
        };
        let mut table = checkpointed(&spec);
        table.0.integrity = RowIntegrity::Diverged;

        let next = resumed("c", 2, 2, Some(3));
        assert_eq!(table.conflict(&spec, &next), StateConflict::Diverged);
        let adopt = resolving(Resolution::Adopt, spec);
        assert_eq!(table.checkpoint(&adopt), Some(2));
    }

    #[test]
    fn repeating_one_interval_after_a_restore_does_not_hide_the_others() {
        let mut table = checkpointed(&append("other"));
        for number in 1..=3 {
            table.load(&day(number), &batch("a"));
        }
        table.0.integrity = RowIntegrity::Diverged;

        for number in [2, 1, 3] {
            let spec = day(number);
            assert_eq!(table.load(&spec, &batch("a")), replaces_interval(&spec));
        }
        assert_eq!(table.load(&day(2), &batch("a")), None);
        assert_eq!(
            table.conflict(&append("other"), &batch("c")),
            StateConflict::Diverged
        );
    }

    #[test]
    fn lost_state_is_rebuilt_without_deleting_rows() {
        let mut table = Table(StoredDataset {
            state: None,
            integrity: RowIntegrity::Diverged,
            has_rows: true,
        });
        assert_eq!(table.clone().load(&overwrite(), &batch("a")), ADDS);

        let error = table
            .conflict(&day(1), &batch("a"))
            .into_error(SINK, &day(1));
        assert_eq!(error.code(), "E0841");
        assert!(
            error.to_string().contains("`runi run load --adopt`"),
            "{error}"
        );

        let adopt = resolving(Resolution::Adopt, day(1));
        assert_eq!(table.load(&adopt, &batch("a")), replaces_interval(&day(1)));
        assert_eq!(table.load(&day(2), &batch("b")), replaces_interval(&day(2)));
    }
}

/// A table whose rows are older than its state, which a merge has started.
fn adopted_by_merge(integrity: RowIntegrity, resolution: Resolution) -> Table {
    let mut table = Table(StoredDataset {
        state: None,
        integrity,
        has_rows: true,
    });
    table.load(&resolving(resolution, merge(&["id"])), &batch("a"));
    table
}

#[test]
fn each_appending_writer_adopts_rows_of_unknown_origin_itself() {
    for (integrity, resolution) in [
        (RowIntegrity::Diverged, Resolution::Adopt),
        (RowIntegrity::Modified, Resolution::Strict),
    ] {
        let mut table = adopted_by_merge(integrity, resolution);
        let (second, third) = (append("second"), append("third"));
        let conflict = table.conflict(&second, &batch("b"));
        assert_eq!(conflict, StateConflict::NotAdopted);

        table.load(&resolving(Resolution::Adopt, second.clone()), &batch("b"));
        assert_eq!(table.load(&second, &batch("c")), ADDS);
        let conflict = table.conflict(&third, &batch("d"));
        assert_eq!(conflict, StateConflict::NotAdopted);

        let declared = DatasetSpec {
            allows_new_writer: true,
            ..third.clone()
        };
        assert_eq!(table.clone().load(&declared, &batch("d")), ADDS);

        // An adoption outlives the loads that a restore undoes.
        let mut restored = table.clone();
        restored.0.state = Some(table.state().without_loads());
        assert_eq!(restored.load(&second, &batch("c")), ADDS);

        table.load(&resolving(Resolution::FullRefresh, second), &batch("c"));
        assert_eq!(table.load(&third, &batch("d")), ADDS);
    }
}

#[test]
fn a_new_writer_that_cannot_duplicate_rows_needs_no_adoption() {
    let mut table = adopted_by_merge(RowIntegrity::Diverged, Resolution::Adopt);
    let second = DatasetSpec {
        writer: append("second").writer,
        scenario: "second".to_owned(),
        code: Fingerprint::of(["second"]),
        ..merge(&["id"])
    };
    assert_eq!(table.load(&second, &batch("b")), ADDS);
}

#[test]
fn the_suggestion_to_adopt_keeps_the_flag_that_accepts_gaps() {
    let spec = DatasetSpec {
        accepts_gaps: true,
        ..merge(&["id"])
    };
    let error = StateConflict::StateLost.into_error(SINK, &spec).to_string();
    let command = "`runi run load --accept-gaps --adopt`";
    assert!(error.contains(command), "{error}");
}

#[test]
fn unusable_tombstones_may_be_those_of_another_scenario() {
    let error = StateConflict::TombstonesUnusable.into_error(SINK, &merge(&["id"]));
    for part in [
        "by another scenario",
        "`order=`",
        "deletes of all scenarios",
    ] {
        assert!(error.to_string().contains(part), "{error}");
    }
}

#[test]
fn a_cursor_notices_a_restore_however_many_versions_the_table_has() {
    let writing = |inputs: &str, lowest: i64, highest: i64| BatchIdentity {
        ranges: ValueRanges([("id".to_owned(), Some(ValueRange { lowest, highest }))].into()),
        ..batch(inputs)
    };
    let (mut table, spec) = (Table::default(), merge(&["id"]));
    table.load(&spec, &writing("a", 1, 50));
    let mut restored = table.state().clone();
    table.load(&spec, &writing("b", 51, 100));
    let before = table.state().write_position("id");

    restored.restore_over(table.state());
    restored.mark_restored(140);
    let after = restored.write_position("id");
    table.0.state = Some(restored);
    table.load(&spec, &writing("corrected", 51, 100));

    let lowest = |position: WritePosition| table.state().lowest_written_since(&position, "id");
    assert_eq!(lowest(before), Some(UNKNOWN_VALUE));
    assert_eq!(lowest(after), Some(51));
}

#[test]
fn an_erasure_removes_the_values_of_the_write_order() {
    let (lowest, highest) = (1, 7_346_173_461_734);
    let written = BatchIdentity {
        ranges: ValueRanges([("id".to_owned(), Some(ValueRange { lowest, highest }))].into()),
        ..batch("a")
    };
    let mut table = Table::default();
    table.load(&merge(&["id"]), &written);
    let mut state = table.state().clone();
    assert!(state.encode().contains(&highest.to_string()));

    state.record_erasure();
    assert!(!state.encode().contains(&highest.to_string()));

    // Readers from before and after the erasure still know how far the next load goes back.
    let positions = [table.state(), &state].map(|state| state.write_position("id"));
    table.0.state = Some(state);
    let next = BatchIdentity {
        ranges: ValueRanges([("id".to_owned(), Some(ValueRange { lowest: 5, highest }))].into()),
        ..batch("b")
    };
    table.load(&merge(&["id"]), &next);
    for position in positions {
        assert_eq!(table.state().lowest_written_since(&position, "id"), Some(5));
    }
}

#[test]
fn the_modified_table_of_an_interval_does_not_get_erased_rows_back() {
    let spec = DatasetSpec {
        is_per_interval: true,
        ..day(1)
    };
    let mut table = Table::default();
    table.load(&spec, &batch("a"));
    table.0.state.as_mut().unwrap().record_erasure();
    assert!(table.0.needs_verification(&spec));

    table.0.mark_modified(spec.interval);

    assert_eq!(
        table.conflict(&spec, &batch("a")),
        StateConflict::ErasureUndone
    );
}
