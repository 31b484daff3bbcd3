//! The targets and columns that an erasure searches.

use super::ErasureRequest;
use super::datasets::{ErasureColumn, ErasureDataset, MaskChain};
use super::former_lineage::FormerLineage;
use super::report::{ErasureTargetKind, ErasureTargetReport};
use super::roles::{SUBJECT, SubjectRole, SubjectRoles, own_role};
use crate::lineage::{ColumnId, ValueFlows, is_personal, quarantined_columns};
use crate::quarantine;
use crate::run::RunOptions;
use runi_io::connector::ErasureMatches;
use runi_model::contract::{Contract, Field};
use runi_model::diagnostics::quoted_list;
use runi_model::glob::is_glob;
use runi_model::ir::{DataLocation, Pipeline, RowRoute, SinkNode};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone)]
pub(super) struct SearchedColumn {
    pub(super) name: String,
    pub(super) role: SubjectRole,
    pub(super) form: MaskChain,
    /// Whether matching ignores case and surrounding whitespace.
    pub(super) ignores_formatting: bool,
    /// Whether the value comes from the same source row as the other columns.
    pub(super) is_from_same_row: bool,
    /// Whether the column holds hashes of unnormalized email addresses, which only match the exact
    /// spelling.
    pub(super) needs_spelling: bool,
}

impl SearchedColumn {
    /// One of the [`SearchLayout::former_columns`]. The code that wrote it may have cleaned its values.
    pub(super) fn former(name: &str, identifier: usize, form: MaskChain) -> Self {
        Self {
            name: name.to_owned(),
            role: own_role(identifier),
            form,
            ignores_formatting: true,
            is_from_same_row: false,
            needs_spelling: false,
        }
    }
}

/// The searchable columns of a dataset or stage.
#[derive(Debug, Clone, Default)]
pub(super) struct SearchLayout {
    pub(super) columns: Vec<SearchedColumn>,
    /// The columns that may have an identifier in the rows of earlier code, once for each identifier.
    /// Other rows can have the same value by chance, so a match is reported, but not deleted.
    pub(super) former_columns: Vec<SearchedColumn>,
    /// The changes of lineage because of which a matching row may be kept, each with its remedy.
    pub(super) doubts: Vec<String>,
    /// The contracts of other people whose data is in the same rows.
    pub(super) others: BTreeSet<String>,
    /// [`SubjectRoles::joined`], if a column comes from a join.
    pub(super) joined: Option<String>,
    /// The columns with known lineage. A table can have others, left by earlier versions of its
    /// sink.
    pub(super) explained: BTreeSet<String>,
    /// The columns whose hashes the scenario accounts for, because it hashes them or takes their values
    /// from an upstream column. A redacted column is not among them.
    pub(super) traced: BTreeSet<String>,
}

impl SearchLayout {
    /// The columns whose cells are compared with the subject's identifiers.
    pub(super) fn compared_columns(&self) -> impl Iterator<Item = &SearchedColumn> {
        self.columns.iter().chain(&self.former_columns)
    }
}

/// The layouts of a quarantine by scenario and stage. Other targets have one, with empty names.
pub(super) type SearchLayouts = BTreeMap<(String, String), SearchLayout>;

#[derive(Debug)]
pub(super) struct ErasureTarget<'a> {
    pub(super) location: DataLocation,
    /// `None` for a source, and for the quarantine in `.runi`.
    pub(super) sink: Option<&'a SinkNode>,
    /// The contracts with which a source is read to get all searched columns, the widest first. Empty
    /// for other targets.
    pub(super) contracts: Vec<&'a Contract>,
    /// See [`ErasureDataset::includes_outputs`].
    pub(super) includes_outputs: bool,
    /// Whether this is a source that reads the output of a removed sink. It is then searched like
    /// an output, including its old versions and the columns that its contract lacks.
    pub(super) is_former_output: bool,
    /// The problem to report if it has any rows, because nothing says which code wrote them.
    pub(super) unknown_lineage: Option<String>,
    pub(super) layouts: SearchLayouts,
    pub(super) report: ErasureTargetReport,
}

impl ErasureTarget<'_> {
    pub(super) fn columns(&self) -> impl Iterator<Item = &SearchedColumn> {
        self.layouts.values().flat_map(|layout| &layout.columns)
    }

    /// Whether it is an output whose earlier rows keep the columns that were removed from its sink.
    pub(super) fn may_have_dropped_columns(&self) -> bool {
        let keeps_rows = self.location.format.is_table()
            || is_glob(&self.location.path)
            || self.sink.is_some_and(|sink| sink.mode.is_incremental());

        let is_output = self.report.kind == ErasureTargetKind::Output || self.is_former_output;

        is_output && keeps_rows && !self.location.only_appends()
    }

    /// Whether the report lists it after the search. It omits an empty default quarantine, and an
    /// output that turned out to be unrelated to the subject.
    pub(super) fn is_reported(&self) -> bool {
        let report = &self.report;
        let is_declared = self.sink.is_some() || report.kind == ErasureTargetKind::Source;

        is_declared && self.columns().next().is_some()
            || report.found != ErasureMatches::default()
            || !report.problems.is_empty()
            || !report.notes.is_empty()
    }

    /// The identifiers that locate the subject's own rows.
    pub(super) fn identifiers(&self) -> BTreeSet<usize> {
        self.columns()
            .filter(|column| column.role.mentioned_by.is_none())
            .map(|column| column.role.identifier)
            .collect()
    }
}

/// Lists all targets that may hold the subject's data.
pub(super) fn targets<'a>(
    roles: &SubjectRoles<'a>,
    request: &ErasureRequest,
    options: &RunOptions,
) -> Vec<ErasureTarget<'a>> {
    let (datasets, own) = (&roles.datasets, roles.datasets_with_own_rows());
    let subject_columns = || {
        datasets
            .columns()
            .map(|(id, _)| id)
            .filter(|(at, _)| own.contains(at))
    };

    let has_field = |(at, name): &ColumnId, is_wanted: fn(&Field) -> bool| {
        let contracts = datasets
            .all
            .get(*at)
            .into_iter()
            .flat_map(|it| &it.contracts);
        contracts.filter_map(|it| it.field(name)).any(is_wanted)
    };
    let derived = datasets.downstream(subject_columns().collect());

    // A dataset without a key may be the first to declare that the subject's values are personal data.
    let declared = derived
        .iter()
        .filter(|id| has_field(id, |field| field.sensitivity.pii.is_some()));
    let revealing = datasets.downstream(
        subject_columns()
            .filter(|id| roles.role(id).is_some() || has_field(id, is_personal))
            .chain(declared.cloned())
            .collect(),
    );

    // A column that is computed now may have addresses in its older rows. Other values, such as
    // numbers, could be there by chance.
    let is_email = roles.is_email(SUBJECT);
    let is_computed = |((at, _), column): &(ColumnId, &ErasureColumn)| {
        datasets
            .all
            .get(*at)
            .is_some_and(|dataset| dataset.sink.is_some())
            && (column.flow.is_computed || column.flow.origins.is_empty())
    };
    let computed = datasets.downstream(
        datasets
            .columns()
            .filter(|column| is_email && is_computed(column))
            .map(|(id, _)| id)
            .collect(),
    );

    let identifying: BTreeSet<usize> = datasets
        .columns()
        .filter_map(|(id, _)| roles.role(&id).map(|_| id.0))
        .collect();

    let former_lineage = FormerLineage::new(roles, &revealing, request, options);
    let mut found = Vec::new();
    for (at, dataset) in datasets.all.iter().enumerate() {
        let columns = dataset
            .columns
            .iter()
            .map(|(name, column)| (name, column.clone(), BTreeSet::from([(at, name.clone())])));
        let mut layout = layout(roles, columns, &|ids, _| roles.role(ids.first()?).cloned());
        layout
            .explained
            .retain(|name| !computed.contains(&(at, name.clone())));
        // The state of a dataset has the former lineage of the other columns.
        layout
            .former_columns
            .retain(|column| computed.contains(&(at, column.name.clone())));

        let kind = if dataset.sink.is_some() {
            ErasureTargetKind::Output
        } else {
            ErasureTargetKind::Source
        };
        let mut report = ErasureTargetReport::new(kind, &dataset.location.path);
        let has_owners = layout
            .columns
            .iter()
            .any(|column| column.role.mentioned_by.is_none());
        describe_derived(&mut report, (at, dataset), has_owners, &revealing, &derived);

        // Its older rows may have columns that its scenario no longer derives from the subject.
        let reads_subject = !dataset.inputs.is_disjoint(&identifying);

        let is_related = reads_subject
            || !layout.columns.is_empty()
            || !report.problems.is_empty()
            || !report.notes.is_empty();

        let mut target = ErasureTarget {
            location: dataset.location.clone(),
            sink: dataset.sink,
            contracts: search_contracts(dataset, &layout),
            includes_outputs: dataset.includes_outputs,
            is_former_output: false,
            unknown_lineage: None,
            layouts: SearchLayouts::from([(Default::default(), layout)]),
            report,
        };
        let was_related = former_lineage.add_to(&mut target, at);
        if is_related || was_related {
            found.push(target);
        }
    }

    for (pipeline, traced) in &datasets.scenarios {
        let mut layouts = stages(roles, pipeline, traced);
        let was_related = former_lineage.add_to_quarantine(&mut layouts, pipeline, traced);

        if was_related || layouts.values().any(|layout| !layout.columns.is_empty()) {
            add_quarantines(&mut found, &options.project, pipeline, &layouts);
        }
    }
    found
}

/// See [`ErasureTarget::contracts`]. Scenarios can read different columns of the same source.
fn search_contracts<'a>(dataset: &ErasureDataset<'a>, layout: &SearchLayout) -> Vec<&'a Contract> {
    if dataset.sink.is_some() {
        return Vec::new();
    }

    let mut candidates = dataset.contracts.clone();
    candidates.sort_by_key(|contract| Reverse(contract.fields.len()));

    // A contract can lead from one identifier to another only if it has both.
    let has = |contract: &Contract, name: &str| contract.field(name).is_some();
    let mut chosen: Vec<&Contract> = Vec::new();
    for candidate in candidates {
        let covers = |wider: &&Contract| {
            let mut columns = layout.columns.iter();
            columns.all(|it| !has(candidate, &it.name) || has(wider, &it.name))
        };
        if !chosen.iter().any(covers) {
            chosen.push(candidate);
        }
    }
    chosen
}

/// Reports data that an output derives from the subject, apart from their own rows. `has_owners` is
/// whether any column identifies the subject of a row.
fn describe_derived(
    report: &mut ErasureTargetReport,
    (at, dataset): (usize, &ErasureDataset<'_>),
    has_owners: bool,
    revealing: &BTreeSet<ColumnId>,
    derived: &BTreeSet<ColumnId>,
) {
    let Some(sink) = dataset.sink else { return };

    let among = |set: &BTreeSet<ColumnId>, name: &String| set.contains(&(at, name.clone()));
    let is_total = |name: &String| {
        let is_number = sink
            .columns
            .iter()
            .any(|column| column.name == *name && column.ty.is_numeric());
        is_number
            && dataset
                .columns
                .get(name)
                .is_some_and(|column| column.flow.is_aggregated)
    };

    let open: Vec<String> = dataset
        .columns
        .keys()
        .filter(|name| among(revealing, name) && !is_total(name))
        .cloned()
        .collect();
    let remedy = if sink.mode.is_incremental() {
        "delete it and load it again"
    } else {
        "run its scenario again"
    };

    if has_owners {
        let is_mixed = |name: &String| {
            dataset
                .columns
                .get(name)
                .is_some_and(|column| column.flow.is_aggregated)
        };
        let mixed: Vec<String> = open.into_iter().filter(is_mixed).collect();
        let why = format!(
            "other rows may have the person's values in {}, computed from several rows",
            quoted_list(&mixed)
        );
        report.problems.extend(
            (!mixed.is_empty())
                .then(|| format!("{why}; remove the person from the sources, and {remedy}")),
        );
    } else if !open.is_empty() {
        report.problems.push(format!(
            "it has {}, computed or masked from personal data, but no column identifies the \
             subject of a row; remove the person from the sources, and {remedy}",
            quoted_list(&open)
        ));
    } else if dataset.columns.keys().any(|name| among(derived, name)) {
        report.notes.push(format!(
            "it identifies no one, but may be computed from the person's rows; \
             to leave them out, {remedy}"
        ));
    }
}

/// Builds a layout from `columns`, each paired with the dataset columns that it represents.
fn layout<'n>(
    roles: &SubjectRoles<'_>,
    columns: impl Iterator<Item = (&'n String, ErasureColumn, BTreeSet<ColumnId>)>,
    role: &dyn Fn(&BTreeSet<ColumnId>, &ErasureColumn) -> Option<SubjectRole>,
) -> SearchLayout {
    let mut layout = SearchLayout::default();
    for (name, column, ids) in columns {
        layout.others.extend(
            roles
                .other_people_columns
                .iter()
                .filter(|(_, theirs)| !theirs.is_disjoint(&ids))
                .map(|(name, _)| name.clone()),
        );
        layout
            .explained
            .extend(column.form.is_some().then(|| name.clone()));
        let is_hashed = column.form.as_ref().is_some_and(|it| !it.keyed.is_empty());
        if is_hashed || !column.flow.origins.is_empty() {
            layout.traced.insert(name.clone());
        }

        let Some(form) = column.form.clone() else {
            continue;
        };
        let role = role(&ids, &column);

        // Plain text is searched for the address anyway.
        let is_subject = role.as_ref().is_some_and(|it| it.identifier == SUBJECT);
        if is_hashed && !is_subject && roles.is_email(SUBJECT) {
            let former = SearchedColumn::former(name, SUBJECT, form.clone());
            layout.former_columns.push(former);
        }
        let Some(role) = role else { continue };

        let is_email = roles.is_email(role.identifier);
        let ignores_formatting =
            is_email || column.flow.is_cleaned || !roles.unnormalized.is_disjoint(&ids);
        layout
            .others
            .extend(roles.joined.clone().filter(|_| column.flow.is_self_joined));
        let is_from_same_row = !column.flow.is_joined;
        if !is_from_same_row {
            layout.joined.clone_from(&roles.joined);
        }

        let needs_spelling = is_email && !form.keyed.is_empty() && column.flow.has_mixed_case;
        layout.columns.push(SearchedColumn {
            name: name.clone(),
            role,
            form,
            ignores_formatting,
            is_from_same_row,
            needs_spelling,
        });
    }

    layout
}

/// The layouts of the records that the stages of a scenario quarantine.
fn stages(roles: &SubjectRoles<'_>, pipeline: &Pipeline, traced: &[ValueFlows]) -> SearchLayouts {
    let layout_of = |flows: &ValueFlows| {
        let columns = flows
            .iter()
            .map(|(name, flow)| (name, roles.datasets.resolve(flow), flow.origins.clone()));
        layout(roles, columns, &|_, column| {
            roles.inherited(column).cloned()
        })
    };

    quarantined_columns(pipeline, traced)
        .into_iter()
        .map(|(stage, flows)| ((pipeline.scenario.clone(), stage), layout_of(&flows)))
        .collect()
}

fn add_quarantines<'a>(
    targets: &mut Vec<ErasureTarget<'a>>,
    project: &str,
    pipeline: &'a Pipeline,
    layouts: &SearchLayouts,
) {
    let declared = pipeline
        .sinks
        .iter()
        .filter(|sink| sink.route == RowRoute::Invalid)
        .map(|sink| (sink.location.of_all_intervals(), Some(sink)));
    for (location, sink) in declared
        .chain(quarantine::default_locations(project, pipeline).map(|location| (location, None)))
    {
        match targets.iter_mut().find(|target| {
            target.report.kind == ErasureTargetKind::Quarantine && target.location == location
        }) {
            Some(target) => target.layouts.extend(layouts.clone()),
            None => {
                let report =
                    ErasureTargetReport::new(ErasureTargetKind::Quarantine, &location.path);
                targets.push(ErasureTarget {
                    location,
                    sink,
                    contracts: Vec::new(),
                    includes_outputs: false,
                    is_former_output: false,
                    unknown_lineage: None,
                    layouts: layouts.clone(),
                    report,
                });
            }
        }
    }
}

/// The name that a stored column has in the contract of its sink.
pub(super) fn current_name<'a>(sink: &'a SinkNode, stored: &'a str) -> &'a str {
    let mut renames = sink.contract.iter().flat_map(|it| &it.contract.renamed);
    let rename = renames.find(|it| it.from == stored);
    rename.map_or(stored, |it| &it.to)
}
