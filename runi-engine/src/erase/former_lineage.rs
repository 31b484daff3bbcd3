//! Finds the output columns whose stored rows have another lineage than the current code gives them.
//!
//! A scenario can fill `user_ref` from `email` today and from `id` tomorrow, while its table keeps
//! both kinds of rows. The state records the [origins](runi_io::dataset::StoredColumn::origins) of all
//! rows, but not which rows have which. So the affected rows are reported, and not deleted.

use super::ErasureRequest;
use super::datasets::{ErasureDatasets, MaskChain};
use super::roles::{SUBJECT, SubjectRole, SubjectRoles, own_role};
use super::stores::{ErasureStore, predates};
use super::targets::{ErasureTarget, SearchLayout, SearchedColumn, current_name};
use crate::labels::{Lookup, output_layouts, source_origins};
use crate::lineage::{ColumnId, ColumnOrigins, field_origin, referenced_origins, split_origin};
use crate::run::RunOptions;
use runi_io::dataset::{DatasetLayout, StoredColumn};
use runi_model::contract::{ForeignKey, Mask};
use runi_model::ir::SinkNode;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct FormerLineage<'a> {
    roles: &'a SubjectRoles<'a>,
    request: &'a ErasureRequest,
    options: &'a RunOptions,
    /// See [`direct_origins`].
    direct: BTreeMap<ColumnId, BTreeSet<String>>,
}

/// An origin that a column has in its stored rows, but not in the current code.
struct FormerOrigin {
    name: String,
    /// How its values may relate to the subject.
    roles: Vec<SubjectRole>,
    /// Whether a scenario still reads its field. Otherwise, `roles` is an estimate.
    is_known: bool,
}

impl FormerOrigin {
    /// Whether a match with `identifier` in its rows may concern someone or something else. An email
    /// address cannot match by chance, but it can be that of a referrer.
    fn may_mislead(&self, identifier: usize, is_email: bool) -> bool {
        let is_own = self.roles.contains(&own_role(identifier));
        if is_email {
            !is_own && self.roles.iter().any(|it| it.identifier == identifier)
        } else {
            !is_own || !self.is_known
        }
    }
}

impl<'a> FormerLineage<'a> {
    pub(super) fn new(
        roles: &'a SubjectRoles<'a>,
        request: &'a ErasureRequest,
        options: &'a RunOptions,
    ) -> Self {
        Self {
            roles,
            request,
            options,
            direct: direct_origins(&roles.datasets, options),
        }
    }

    /// Adds the [`SearchLayout::former_columns`] of the dataset with the index `at` to its target.
    /// Returns whether it may have the subject's identifiers from earlier code.
    pub(super) fn add_to(&self, target: &mut ErasureTarget<'_>, at: usize) -> bool {
        let Some(sink) = target.sink else {
            return false;
        };

        // The erasure of a related output reports an unreadable state later.
        let stored = output_layouts(&sink.dataset_location(), Lookup::StateOnly, self.options);
        let stored = stored.unwrap_or_default();
        let replaced = self.origins_of_old_versions(target, &stored);
        let Some(layout) = target.layouts.values_mut().next() else {
            return false;
        };

        let mut has_identifiers = false;
        for column in stored.iter().flat_map(|layout| &layout.columns) {
            let former = self.former_origins((at, column.name.clone()), &column.origins);
            self.demote_if_misleading(layout, sink, &column.name, &former);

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
        has_identifiers
    }

    /// Turns a searched column into a mere mention if it used to contain something else, so that a
    /// match in it alone deletes no row. For example, store 7 is not customer 7.
    fn demote_if_misleading(
        &self,
        layout: &mut SearchLayout,
        sink: &SinkNode,
        name: &str,
        former: &[FormerOrigin],
    ) {
        let ErasureRequest { contract, with, .. } = self.request;
        let described = sink
            .contract
            .as_ref()
            .map_or(contract, |it| &it.contract.name);
        // The subject's contract is also named for joins, so it only confirms what may be a rename.
        let is_confirmed = |origin: &FormerOrigin| {
            with.contains(described) || !origin.is_known && with.contains(contract)
        };

        for column in &mut layout.columns {
            if column.name != name || column.role.mentioned_by.is_some() {
                continue;
            }

            let identifier = column.role.identifier;
            let is_email = self.roles.is_email(identifier);
            let mut open = former.iter().filter(|origin| !is_confirmed(origin));
            if let Some(origin) = open.find(|it| it.may_mislead(identifier, is_email)) {
                column.role.mentioned_by = Some(described.clone());
                layout.doubts.push(format!(
                    "earlier loads filled `{name}` from `{}`; add `--with {described}` if all of \
                     its values are the same kind of key, or reload this output with \
                     `--full-refresh`",
                    origin.name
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
            column.extend(origins.map(|(origin, _)| origin.clone()));
        }
        remaining
    }

    fn former_origins(&self, column: ColumnId, stored: &BTreeSet<String>) -> Vec<FormerOrigin> {
        let current = self.current_origins(column);
        let former = stored.difference(&current);
        former
            .map(|origin| self.after_rename(origin))
            .filter(|origin| !current.contains(origin))
            .map(|origin| self.resolve(&origin))
            .collect()
    }

    /// The origins that the current code gives a column.
    fn current_origins(&self, column: ColumnId) -> BTreeSet<String> {
        let mut origins = BTreeSet::new();
        let mut visited = BTreeSet::new();
        let mut pending = vec![column];

        while let Some(id) = pending.pop() {
            if visited.insert(id.clone()) {
                origins.extend(self.direct.get(&id).into_iter().flatten().cloned());
                let inputs = self.roles.datasets.compiled_inputs.get(&id);
                pending.extend(inputs.into_iter().flatten().cloned());
            }
        }
        origins
    }

    /// Follows a `@renamed_from` in the contract of an origin.
    fn after_rename(&self, origin: &str) -> String {
        let (contract, field) = split_origin(origin);
        let renamed = self
            .roles
            .datasets
            .contracts()
            .get(contract)
            .and_then(|contract| {
                let rename = contract.renamed.iter().find(|it| it.from == field)?;
                Some(field_origin(contract, &rename.to))
            });
        renamed.unwrap_or_else(|| origin.to_owned())
    }

    fn resolve(&self, origin: &str) -> FormerOrigin {
        let datasets = &self.roles.datasets;
        let (contract, field) = split_origin(origin);
        let columns = datasets.field_columns(contract, field);
        let is_known = !columns.is_empty();

        // Only the name is left of a removed field. Comparing it with every identifier would report
        // each age that happens to equal an ID.
        let columns: BTreeSet<ColumnId> = if is_known {
            datasets.downstream(BTreeSet::from_iter(columns))
        } else {
            let all = datasets.columns().map(|(id, _)| id);
            all.filter(|(_, name)| name == field).collect()
        };

        let roles = columns.iter().filter_map(|id| self.roles.role(id));
        FormerOrigin {
            name: origin.to_owned(),
            roles: roles.cloned().collect(),
            is_known,
        }
    }
}

fn is_sensitive(column: &StoredColumn) -> bool {
    !column.labels.is_empty() || column.mask.is_some() || column.upstream_masks.is_some()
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
) -> BTreeMap<ColumnId, BTreeSet<String>> {
    let mut direct: BTreeMap<ColumnId, BTreeSet<String>> = BTreeMap::new();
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
                origins.extend(referenced_origins(contract, column));
            }
        }
    }
    direct
}
