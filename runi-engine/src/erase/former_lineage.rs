//! Finds the output columns whose stored rows have another lineage than the current code gives them.
//!
//! A scenario can fill `user_ref` from `email` today and from `id` tomorrow, while its table keeps
//! both kinds of rows. The state records the [origins](runi_io::dataset::StoredColumn::origins) of all
//! rows, but not which rows have which. So the affected rows are reported, and not deleted.

use super::ErasureRequest;
use super::datasets::{ErasureDatasets, MaskChain};
use super::roles::{SUBJECT, SubjectRole, SubjectRoles, own_role};
use super::stores::{ErasureStore, predates};
use super::targets::{ErasureTarget, SearchLayout, SearchLayouts, SearchedColumn, current_name};
use crate::labels::{Lookup, output_layouts, source_origins};
use crate::lineage::{
    ColumnId, ColumnOrigins, Derivation, Origin, ValueFlow, ValueFlows, quarantined_columns,
};
use crate::run::RunOptions;
use runi_io::dataset::{DatasetLayout, StoredColumn};
use runi_model::contract::{ForeignKey, Mask};
use runi_model::glob::{parents, trim_path};
use runi_model::ir::{Pipeline, SinkNode};
use runi_model::text::shell_word;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct FormerLineage<'a> {
    roles: &'a SubjectRoles<'a>,
    /// The columns whose values come from the subject's identifiers or sensitive fields.
    revealing: &'a BTreeSet<ColumnId>,
    request: &'a ErasureRequest,
    options: &'a RunOptions,
    /// See [`direct_origins`].
    direct: BTreeMap<ColumnId, BTreeSet<Origin>>,
    /// The layouts in the state of each output, by dataset index. `None` if it cannot be read.
    stored: Vec<Option<Vec<DatasetLayout>>>,
}

/// An origin that a column has in its stored rows, but not in the current code.
struct FormerOrigin {
    /// `Contract.field`.
    name: String,
    derivation: Derivation,
    /// How the values of its field may relate to the subject.
    roles: Vec<SubjectRole>,
    /// Whether its field is an identifier or a sensitive field of the subject.
    is_revealing: bool,
    /// Whether it is a copy of an identifier, so that a search finds the subject's values.
    is_identifier: bool,
    /// Whether a scenario still reads its field. Otherwise, `roles` is an estimate.
    is_known: bool,
    /// See [`Origin::none`].
    is_none: bool,
}

impl FormerOrigin {
    /// Whether a match with `identifier` in its rows may concern someone or something else. An email
    /// address cannot match by chance, but it can be that of a referrer.
    fn may_mislead(&self, identifier: usize, is_email: bool) -> bool {
        let is_own = self.roles.contains(&own_role(identifier));
        if self.is_none {
            false
        } else if is_email {
            !is_own && self.roles.iter().any(|it| it.identifier == identifier)
        } else {
            !is_own || !self.is_known || self.derivation != Derivation::Copied
        }
    }

    /// Whether a search for the subject's identifiers finds the subject's rows by its values.
    fn identifies_rows(&self) -> bool {
        self.derivation == Derivation::Copied
            && self.roles.iter().any(|role| role.mentioned_by.is_none())
    }

    /// Whether its values may reveal the subject in rows that no search finds. It follows the rules for
    /// the current code: identifiers are searched for, numeric totals identify no one, and any other
    /// value from a single row is deleted with that row.
    fn may_remain(&self, is_numeric: bool, are_rows_identified: bool) -> bool {
        self.is_revealing
            && match self.derivation {
                Derivation::Copied if self.is_identifier => false,
                Derivation::Copied | Derivation::Computed => !are_rows_identified,
                Derivation::Aggregated => !is_numeric,
            }
    }

    /// How a column got its values, as in "filled `a` from `b`".
    fn verb(&self) -> &'static str {
        match self.derivation {
            Derivation::Copied => "filled",
            Derivation::Computed | Derivation::Aggregated => "computed",
        }
    }
}

impl<'a> FormerLineage<'a> {
    pub(super) fn new(
        roles: &'a SubjectRoles<'a>,
        revealing: &'a BTreeSet<ColumnId>,
        request: &'a ErasureRequest,
        options: &'a RunOptions,
    ) -> Self {
        // The erasure of a related output reports an unreadable state later.
        let read = |sink: &SinkNode| {
            output_layouts(&sink.dataset_location(), Lookup::StateOnly, options).ok()
        };
        let stored = roles.datasets.all.iter();

        Self {
            stored: stored.map(|it| it.sink.and_then(read)).collect(),
            roles,
            revealing,
            request,
            options,
            direct: direct_origins(&roles.datasets, options),
        }
    }

    /// Adds the [`SearchLayout::former_columns`] of the dataset with the index `at` to its target, and
    /// reports the values that cannot be searched. Returns whether it may have the subject's data from
    /// earlier code.
    pub(super) fn add_to(&self, target: &mut ErasureTarget<'_>, at: usize) -> bool {
        let Some(sink) = target.sink else {
            return false;
        };

        let stored = self.stored_layouts(at);
        let replaced = self.origins_of_old_versions(target, stored);
        let is_readable = self.stored.get(at).is_some_and(Option::is_some);
        if is_readable && !self.is_confirmed(at) && !target.location.only_appends() {
            target.unknown_lineage = describe_unknown(stored, &replaced, &target.report.path);
        }

        let Some(layout) = target.layouts.values_mut().next() else {
            return false;
        };

        // Otherwise, the personal data of the current code is reported already.
        let has_owners = layout.columns.iter().any(is_owner);

        let mut has_identifiers = false;
        for column in stored.iter().flat_map(|layout| &layout.columns) {
            let former = self.former_origins_of(at, column);
            self.demote_if_misleading(layout, at, &column.name, &former);

            let identifiers = self.identifiers(&former, is_sensitive(column));
            let form = self.current_form(sink, at, &column.name);
            let is_unreadable = column.mask == Some(Mask::Encrypt) && form.encrypted.is_none();
            if is_unreadable && !identifiers.is_empty() {
                target.report.problems.push(format!(
                    "older rows have encrypted identifiers in `{}`, which the scenario no longer \
                     encrypts; undo that change and erase again, or remove the person from the \
                     sources, and reload this output with `--full-refresh`",
                    column.name
                ));
            }

            add_former_columns(layout, &column.name, &identifiers, &form);
            has_identifiers |= !identifiers.is_empty();
        }

        for (name, origins) in &replaced {
            let former = self.former_origins((at, name.clone()), origins);
            let identifiers = self.identifiers(&former, false);

            let form = self.current_form(sink, at, name);
            add_former_columns(layout, name, &identifiers, &form);
            has_identifiers |= !identifiers.is_empty();
        }

        let mut problems = self.describe_unsearchable(layout, sink, at, stored, has_owners);
        let path = &target.report.path;
        problems.extend(self.describe_replaced(layout, sink, at, &replaced, path));
        let has_unsearchable = !problems.is_empty();
        target.report.problems.extend(problems);

        // Whatever its scenario reads now, an earlier version may have read the subject's data.
        has_identifiers || has_unsearchable || target.unknown_lineage.is_some()
    }

    /// Adds the former identifiers of a scenario's outputs to the layouts of its quarantine, whose
    /// records outlive even an overwrite. Returns whether there are any.
    pub(super) fn add_to_quarantine(
        &self,
        layouts: &mut SearchLayouts,
        pipeline: &Pipeline,
        traced: &[ValueFlows],
    ) -> bool {
        let stages = quarantined_columns(pipeline, traced);

        let mut has_identifiers = false;
        for sink in &pipeline.sinks {
            let Some(at) = self.roles.datasets.written_by(sink) else {
                continue;
            };

            for (name, origins) in all_origins(self.stored_layouts(at)) {
                let former = self.former_origins((at, name.clone()), &origins);
                let identifiers = self.identifiers(&former, false);
                if identifiers.is_empty() {
                    continue;
                }
                has_identifiers = true;

                let written = traced.get(sink.input.index()).and_then(|it| it.get(&name));
                for ((_, stage), layout) in layouts.iter_mut() {
                    let flow = stages.get(stage).and_then(|flows| flows.get(&name));
                    if !is_other_column(flow, written) {
                        // A record has the masks of its sources, but not those of its sink.
                        let form = flow.and_then(|it| self.roles.datasets.resolve(it).form);
                        add_former_columns(layout, &name, &identifiers, &form.unwrap_or_default());
                    }
                }

                if let Some(layout) = layouts.values_mut().next() {
                    layout.doubts.push(format!(
                        "`{name}` used to contain an identifier; delete the quarantined records \
                         in which it has the person's value"
                    ));
                }
            }
        }
        has_identifiers
    }

    fn stored_layouts(&self, at: usize) -> &[DatasetLayout] {
        self.stored
            .get(at)
            .and_then(Option::as_deref)
            .unwrap_or_default()
    }

    /// Reports the columns with personal data that is no identifier, such as a name or `md5(email)`, in
    /// rows that cannot be found. `has_owners` is whether the current code identifies its rows.
    fn describe_unsearchable(
        &self,
        search: &SearchLayout,
        sink: &SinkNode,
        at: usize,
        stored: &[DatasetLayout],
        has_owners: bool,
    ) -> BTreeSet<String> {
        let has_keyless_writer = self.has_keyless_writer(search, at);

        let mut problems = BTreeSet::new();
        for DatasetLayout { columns, .. } in stored {
            let is_key = |column: &StoredColumn| {
                let mut owners = search.columns.iter().filter(|it| is_owner(it));
                owners.any(|owner| {
                    [column.name.as_str(), current_name(sink, &column.name)]
                        .contains(&owner.name.as_str())
                        && self.is_reliable(owner, at, &self.former_origins_of(at, column))
                })
            };
            let are_rows_identified = !has_keyless_writer && columns.iter().any(is_key);

            for column in columns {
                let mut origins = self.former_origins_of(at, column);
                if has_owners && !are_rows_identified {
                    origins.extend(self.per_row_origins(at, column));
                }

                let mut remaining = origins
                    .iter()
                    .filter(|it| it.may_remain(column.ty.is_numeric(), are_rows_identified));
                problems.extend(remaining.next().map(|origin| {
                    format!(
                        "earlier loads {} `{}` from `{}`, so Runi cannot find the person's \
                         values in it; remove the person from the sources, and reload this output \
                         with `--full-refresh`",
                        origin.verb(),
                        column.name,
                        origin.name
                    )
                }));
            }
        }
        problems
    }

    /// The origins of a column, including the current ones, whose values come from a single row.
    fn per_row_origins(&self, at: usize, column: &StoredColumn) -> Vec<FormerOrigin> {
        let current = self.current_origins((at, column.name.clone()));

        let stored = Origin::of_stored(column).into_iter();
        stored
            .filter(|origin| origin.derivation != Derivation::Aggregated && !origin.is_unknown())
            .map(|origin| self.resolve(&self.after_rename(&origin), &current))
            .collect()
    }

    /// Whether one of several sinks writes personal data that is not searched for, but none of the
    /// identifiers that the others write.
    fn has_keyless_writer(&self, search: &SearchLayout, at: usize) -> bool {
        let is_unsearchable = |(name, flow): (&String, &ValueFlow)| {
            !flow.origins.is_disjoint(self.revealing)
                && match Derivation::of(flow) {
                    Derivation::Copied => search.columns.iter().all(|it| it.name != *name),
                    Derivation::Computed => true,
                    Derivation::Aggregated => false,
                }
        };
        let is_keyless = |writer: &ValueFlows| {
            let mut owners = search.columns.iter().filter(|it| is_owner(it));
            !owners.any(|it| writer.contains_key(&it.name)) && writer.iter().any(is_unsearchable)
        };

        let writers = self.writers(at);
        writers.len() > 1 && writers.iter().any(is_keyless)
    }

    /// Whether a search of the column `owner` also finds the subject's rows of its `former` origins.
    fn is_reliable(&self, owner: &SearchedColumn, at: usize, former: &[FormerOrigin]) -> bool {
        // An address needs no confirmation, so that says nothing about values computed from it.
        let is_confirmed = self.is_confirmed(at) && !self.roles.is_email(owner.role.identifier);

        let mut former = former.iter();
        former.all(|origin| is_confirmed && !origin.is_none || origin.identifies_rows())
    }

    /// Like [`Self::describe_unsearchable`], for the old versions of the table at `path`.
    fn describe_replaced(
        &self,
        search: &SearchLayout,
        sink: &SinkNode,
        at: usize,
        replaced: &ColumnOrigins,
        path: &str,
    ) -> Vec<String> {
        let is_key = |owner: &SearchedColumn| {
            let origins = replaced.get(&owner.name).cloned().unwrap_or_default();
            let former = self.former_origins((at, owner.name.clone()), &origins);
            self.is_reliable(owner, at, &former)
        };
        let owners = Vec::from_iter(search.columns.iter().filter(|it| is_owner(it)));
        let are_rows_identified = owners.iter().copied().any(is_key);

        let mut origins: BTreeMap<&String, Vec<FormerOrigin>> = replaced
            .iter()
            .map(|(name, origins)| (name, self.former_origins((at, name.clone()), origins)))
            .collect();

        // The versions from before the key also have the columns that have not changed.
        if !owners.is_empty() && !are_rows_identified {
            for column in self.stored_layouts(at).iter().flat_map(|it| &it.columns) {
                let of_column = origins.entry(&column.name).or_default();
                of_column.extend(self.per_row_origins(at, column));
            }
        }

        let describe = |(name, origins): (&String, Vec<FormerOrigin>)| {
            let (mut columns, current) = (sink.columns.iter(), current_name(sink, name));
            let is_numeric = columns.any(|it| it.name == current && it.ty.is_numeric());

            let mut origins = origins.iter();
            let origin = origins.find(|it| it.may_remain(is_numeric, are_rows_identified))?;
            Some(format!(
                "earlier versions {} `{name}` from `{}`, so Runi cannot find the person's \
                 values in them; `runi table vacuum {} --keep 0s` shows how to delete those versions",
                origin.verb(),
                origin.name,
                shell_word(path)
            ))
        };
        origins.into_iter().filter_map(describe).collect()
    }

    /// Whether [`ErasureRequest::assumed_same_lineage`] covers the dataset with the index `at`.
    fn is_confirmed(&self, at: usize) -> bool {
        let path = trim_path(self.path(at));
        let mut prefixes = self.request.assumed_same_lineage.iter();

        prefixes.any(|prefix| {
            let prefix = trim_path(prefix);
            // An unset shell variable must not confirm every absolute path or every bucket.
            let names_location = !prefix.is_empty() && !prefix.ends_with(':');
            names_location && (path == prefix || parents(path).any(|parent| parent == prefix))
        })
    }

    fn path(&self, at: usize) -> &str {
        let dataset = self.roles.datasets.all.get(at);
        dataset.map_or("", |it| &it.location.path)
    }

    /// Turns a searched column into a mere mention if it used to contain something else, so that a
    /// match in it alone deletes no row. For example, store 7 is not customer 7.
    fn demote_if_misleading(
        &self,
        layout: &mut SearchLayout,
        at: usize,
        name: &str,
        former: &[FormerOrigin],
    ) {
        if self.is_confirmed(at) {
            return;
        }

        for column in &mut layout.columns {
            if column.name != name || column.role.mentioned_by.is_some() {
                continue;
            }

            let identifier = column.role.identifier;
            let is_email = self.roles.is_email(identifier);
            let mut origins = former.iter();
            if let Some(origin) = origins.find(|it| it.may_mislead(identifier, is_email)) {
                // No `--with` applies to these rows, and the subject's contract is never suggested.
                column.role.mentioned_by = Some(self.request.contract.clone());
                layout.doubts.push(format!(
                    "earlier loads {} `{name}` from `{}`; add `--assume-same-lineage {}` if all of \
                     its values are the same kind of key, or reload this output with \
                     `--full-refresh`",
                    origin.verb(),
                    origin.name,
                    shell_word(self.path(at))
                ));
            }
        }
    }

    /// The identifiers that the `former` origins of a column may have put there. A sensitive field that
    /// is gone may have been the subject's address.
    fn identifiers(&self, former: &[FormerOrigin], is_sensitive: bool) -> BTreeSet<usize> {
        let roles = former.iter().flat_map(|origin| &origin.roles);
        let mut identifiers: BTreeSet<usize> = roles.map(|role| role.identifier).collect();

        if is_sensitive && self.roles.is_email(SUBJECT) && former.iter().any(|it| !it.is_known) {
            identifiers.insert(SUBJECT);
        }
        identifiers
    }

    /// The masks of a stored column. Those of its older rows are verified by their hash schemes.
    fn current_form(&self, sink: &SinkNode, at: usize, name: &str) -> MaskChain {
        let id = (at, current_name(sink, name).to_owned());
        let column = self.roles.datasets.column(&id);
        column.and_then(|it| it.form.clone()).unwrap_or_default()
    }

    /// The replaced origins of each column that the data files of a versioned table may still have.
    fn origins_of_old_versions(
        &self,
        target: &ErasureTarget<'_>,
        stored: &[DatasetLayout],
    ) -> ColumnOrigins {
        let mut remaining = ColumnOrigins::new();
        let replaced = Vec::from_iter(stored.iter().flat_map(|it| &it.replaced_origins));
        if replaced.is_empty() || !target.location.format.is_versioned() {
            return remaining;
        }

        let oldest_files = ErasureStore::all(target, self.options).and_then(|stores| {
            let files = stores.iter().map(ErasureStore::oldest_data_file);
            files.collect::<Result<Vec<_>, _>>()
        });
        let may_remain = |replaced_at| match &oldest_files {
            Ok(files) => files.iter().any(|file| predates(*file, replaced_at)),
            Err(_) => true,
        };

        for (name, origins) in replaced {
            let origins = origins.iter().filter(|(_, time)| may_remain(**time));
            let column = remaining.entry(name.clone()).or_default();
            column.extend(origins.map(|(origin, _)| Origin::parse(origin)));
        }
        remaining
    }

    fn former_origins_of(&self, at: usize, column: &StoredColumn) -> Vec<FormerOrigin> {
        self.former_origins((at, column.name.clone()), &Origin::of_stored(column))
    }

    fn former_origins(&self, column: ColumnId, stored: &BTreeSet<Origin>) -> Vec<FormerOrigin> {
        let current = self.current_origins(column);
        let is_former = |origin: &Origin| !current.iter().any(|it| it.has_same_values(origin));

        let former = stored.iter().filter(|origin| is_former(origin));
        former
            .filter(|origin| !origin.is_unknown())
            .map(|origin| self.after_rename(origin))
            .filter(is_former)
            .map(|origin| self.resolve(&origin, &current))
            .collect()
    }

    /// The origins that the current code gives a column.
    fn current_origins(&self, column: ColumnId) -> BTreeSet<Origin> {
        let mut origins = BTreeSet::new();
        let mut visited = BTreeSet::new();
        let mut pending = vec![(column, Derivation::Copied)];

        while let Some((id, derivation)) = pending.pop() {
            if !visited.insert((id.clone(), derivation)) {
                continue;
            }

            let direct = self.direct.get(&id).into_iter().flatten();
            origins.extend(direct.map(|origin| origin.through(derivation)));

            for writer in self.writers(id.0) {
                let Some(flow) = writer.get(&id.1) else {
                    origins.insert(Origin::none());
                    continue;
                };
                let derivation = derivation.max(Derivation::of(flow));
                pending.extend(flow.origins.iter().map(|it| (it.clone(), derivation)));
            }
        }
        origins
    }

    fn writers(&self, at: usize) -> &[ValueFlows] {
        let dataset = self.roles.datasets.all.get(at);
        dataset.map_or(&[], |it| &it.writers)
    }

    /// Follows a `@renamed_from` in the contract of an origin.
    fn after_rename(&self, origin: &Origin) -> Origin {
        let contracts = self.roles.datasets.contracts();
        let contract = contracts.get(origin.contract.as_str());
        let rename = contract.and_then(|it| it.renamed.iter().find(|it| it.from == origin.field));

        Origin {
            field: rename.map_or(&origin.field, |it| &it.to).clone(),
            ..origin.clone()
        }
    }

    /// Whether the rows of an origin may belong to the subject. If its contract is gone, one of the
    /// column's `current` origins may have the new name. Otherwise, it may have been the subject's.
    fn may_describe_subject(&self, origin: &Origin, current: &BTreeSet<Origin>) -> bool {
        let datasets_of = |origin: &Origin| -> BTreeSet<usize> {
            let datasets = self.roles.datasets.all.iter().enumerate();
            datasets
                .filter(|(_, it)| it.contracts.iter().any(|it| it.name == origin.contract))
                .map(|(at, _)| at)
                .collect()
        };

        let successors = current
            .iter()
            .filter(|it| it.field == origin.field && it.is_sensitive);
        let mut candidates = std::iter::once(origin).chain(successors).map(datasets_of);
        let datasets = candidates.find(|it| !it.is_empty());
        datasets.is_none_or(|it| !it.is_disjoint(&self.roles.datasets_with_own_rows()))
    }

    /// Relates a stored origin to the subject. `current` are the origins that its column has now.
    fn resolve(&self, origin: &Origin, current: &BTreeSet<Origin>) -> FormerOrigin {
        let datasets = &self.roles.datasets;
        let columns = BTreeSet::from_iter(datasets.field_columns(&origin.contract, &origin.field));
        let is_known = !columns.is_empty() || origin.is_none();

        // Only the name is left of a removed field. Comparing it with every identifier would report
        // each age that happens to equal an ID.
        let columns: BTreeSet<ColumnId> = if is_known {
            columns
        } else {
            let all = datasets.columns().map(|(id, _)| id);
            all.filter(|(_, name)| *name == origin.field).collect()
        };

        // A product has a `name`, too, so a copy is judged by the label that it had.
        let is_copied = origin.derivation == Derivation::Copied;
        let is_revealing = (is_known || !is_copied) && !columns.is_disjoint(self.revealing)
            || origin.is_sensitive && self.may_describe_subject(origin, current);

        // A second address may mention the subject, but is also personal data in itself.
        let mut own_roles = columns.iter().filter_map(|id| self.roles.role(id));
        let is_identifier =
            is_copied && own_roles.any(|it| it.mentioned_by.is_none() || !origin.is_sensitive);

        let related = if is_known {
            datasets.downstream(columns)
        } else {
            columns
        };
        let roles = related.iter().filter_map(|id| self.roles.role(id));
        FormerOrigin {
            name: origin.field_name(),
            derivation: origin.derivation,
            is_revealing,
            is_identifier,
            is_none: origin.is_none(),
            roles: roles.cloned().collect(),
            is_known,
        }
    }
}

/// Explains why the lineage of some rows of the output at `path` is unknown, if it has any rows.
/// `replaced` are the origins of its old versions.
fn describe_unknown(
    stored: &[DatasetLayout],
    replaced: &ColumnOrigins,
    path: &str,
) -> Option<String> {
    let columns = stored.iter().flat_map(|layout| &layout.columns);
    let mut origins = columns.flat_map(Origin::of_stored);
    let path = shell_word(path);

    let (cause, remedy) = if stored.is_empty() {
        let remedy = "restore the state, or reload this output with `--full-refresh`";
        ("its state is missing or damaged", remedy.to_owned())
    } else if origins.any(|origin| origin.is_unknown()) {
        let remedy = "reload this output and its upstream outputs with `--full-refresh`";
        ("some rows predate a lost state", remedy.to_owned())
    } else if replaced.values().flatten().any(Origin::is_unknown) {
        let remedy = format!("see `runi table vacuum {path} --keep 0s`");
        ("earlier versions predate a lost state", remedy)
    } else {
        return None;
    };

    Some(format!(
        "{cause}, so earlier code may have stored the person in other columns; add \
         `--assume-same-lineage {path}` if its columns have always had the same sources; \
         otherwise, {remedy}"
    ))
}

fn is_owner(column: &SearchedColumn) -> bool {
    column.role.mentioned_by.is_none()
}

fn is_sensitive(column: &StoredColumn) -> bool {
    !column.labels.is_empty() || column.mask.is_some() || column.upstream_masks.is_some()
}

/// Whether the column of a stage only shares its name with the `written` column of an output, like the
/// `id` of another source.
fn is_other_column(stage: Option<&ValueFlow>, written: Option<&ValueFlow>) -> bool {
    stage.zip(written).is_some_and(|(stage, written)| {
        !written.origins.is_empty() && stage.origins.is_disjoint(&written.origins)
    })
}

/// The origins that the columns of a dataset have had in any load.
fn all_origins(stored: &[DatasetLayout]) -> ColumnOrigins {
    let mut all = ColumnOrigins::new();
    for layout in stored {
        for column in &layout.columns {
            let origins = all.entry(column.name.clone()).or_default();
            origins.extend(Origin::of_stored(column));
        }

        for (name, replaced) in &layout.replaced_origins {
            let origins = all.entry(name.clone()).or_default();
            origins.extend(replaced.keys().map(|text| Origin::parse(text)));
        }
    }
    all
}

fn add_former_columns(
    layout: &mut SearchLayout,
    name: &str,
    identifiers: &BTreeSet<usize>,
    form: &MaskChain,
) {
    for &identifier in identifiers {
        let is_same = |it: &SearchedColumn| it.name == name && it.role.identifier == identifier;
        if !layout.compared_columns().any(is_same) {
            let former = SearchedColumn::former(name, identifier, form.clone());
            layout.former_columns.push(former);
        }
    }
}

/// The origins that columns have apart from their upstream columns in `datasets`. A source that another
/// herd writes passes on the origins in its state.
fn direct_origins(
    datasets: &ErasureDatasets<'_>,
    options: &RunOptions,
) -> BTreeMap<ColumnId, BTreeSet<Origin>> {
    let mut direct: BTreeMap<ColumnId, BTreeSet<Origin>> = BTreeMap::new();
    let is_source = |(at, _): &&ColumnId| datasets.all.get(*at).is_some_and(|it| it.sink.is_none());

    for (pipeline, traced) in &datasets.scenarios {
        for (node, source) in pipeline.sources() {
            let flows = traced.get(node.id.index()).into_iter().flatten();
            let read = flows.flat_map(|(_, flow)| &flow.origins);
            let external: Vec<&ColumnId> = read.filter(is_source).collect();
            if external.is_empty() {
                continue;
            }

            let origins = source_origins(pipeline, (node, source), options);
            for id in external {
                let of_column = origins.get(&id.1).into_iter().flatten().cloned();
                direct.entry(id.clone()).or_default().extend(of_column);
            }
        }
    }

    for (at, dataset) in datasets.all.iter().enumerate() {
        for contract in &dataset.contracts {
            for ForeignKey { column, .. } in &contract.references {
                let origins = direct.entry((at, column.clone())).or_default();
                origins.extend(Origin::referenced_by(contract, column));
            }
        }
    }
    direct
}
