//! Determines which columns identify the subject of a row.
//!
//! The subject field is the first identifier. The keys of the subject's rows are identifiers too,
//! as are the keys of rows that reference them. When in doubt, a column counts as a mere mention:
//! its rows are reported, but not deleted.

use super::ErasureRequest;
use super::datasets::{ErasureColumn, ErasureDatasets};
use crate::lineage::ColumnId;
use runi_model::contract::{Contract, Field, ForeignKey};
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet};

/// The index of the identifier whose value is given in the request.
pub(super) const SUBJECT: usize = 0;

/// A field that identifies the subject or one of their rows.
#[derive(Debug)]
pub(super) struct SubjectIdentifier {
    /// `Contract.field`.
    pub(super) name: String,
    pub(super) ty: DataType,
    pub(super) is_email: bool,
    /// 0 for the subject, 1 for the keys of its rows, and one more for each reference.
    pub(super) depth: usize,
}

/// How a column relates to the subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SubjectRole {
    pub(super) identifier: usize,
    /// The contract whose rows only mention the subject. `None` if the rows are the subject's own.
    pub(super) mentioned_by: Option<String>,
}

#[derive(Debug)]
pub(super) struct SubjectRoles<'a> {
    pub(super) datasets: ErasureDatasets<'a>,
    pub(super) identifiers: Vec<SubjectIdentifier>,
    roles: BTreeMap<ColumnId, SubjectRole>,
    /// Columns that only match an identifier after trimming or case conversion.
    pub(super) unnormalized: BTreeSet<ColumnId>,
    /// Columns with other people's data, by contract name.
    pub(super) other_people_columns: BTreeMap<String, BTreeSet<ColumnId>>,
    /// The subject's contract, unless the request declares all of its rows to be the subject's own
    /// regardless of joins.
    pub(super) joined: Option<String>,
}

impl<'a> SubjectRoles<'a> {
    pub(super) fn new(
        datasets: ErasureDatasets<'a>,
        contract: &'a Contract,
        field: &Field,
        request: &ErasureRequest,
    ) -> Self {
        let contracts = datasets.contracts();
        let joined = Some(request.contract.clone()).filter(|name| !request.with.contains(name));
        let mut roles = Self {
            datasets,
            identifiers: Vec::new(),
            roles: BTreeMap::new(),
            unnormalized: BTreeSet::new(),
            other_people_columns: BTreeMap::new(),
            joined,
        };
        roles.add_identifier(contract, field, 0);

        let mut mentions = Vec::new();
        let mut owners = BTreeSet::from([contract.name.as_str()]);
        for other in contracts.values() {
            for similar in other.fields.iter().filter(|own| {
                own.sensitivity.pii.is_some() && own.sensitivity.pii == field.sensitivity.pii
            }) {
                if other.name != contract.name && request.with.contains(&other.name) {
                    roles.propagate(&other.name, &similar.name, &own_role(SUBJECT));
                } else {
                    mentions.push((&other.name, &similar.name, SUBJECT));
                }
            }
        }

        // A report may be keyed by something else, such as a product listed with its top buyer.
        let is_referenced = |name: &str| {
            contracts
                .values()
                .flat_map(|other| &other.references)
                .any(|reference| reference.contract == name)
        };
        for dataset in roles
            .roles
            .keys()
            .filter_map(|(at, _)| roles.datasets.all.get(*at))
        {
            let described = dataset
                .contracts
                .iter()
                .copied()
                .map(|contract| contract.name.as_str());
            owners.extend(described.filter(|name| dataset.sink.is_none() || is_referenced(name)));
        }
        owners
            .iter()
            .filter_map(|name| contracts.get(name))
            .for_each(|owner| roles.add_keys(owner, 1));

        let mut open: Vec<(&Contract, &ForeignKey)> = contracts
            .values()
            .flat_map(|from| {
                from.references
                    .iter()
                    .map(move |reference| (*from, reference))
            })
            .collect();
        while let Some((at, identifier)) = open
            .iter()
            .enumerate()
            .find_map(|(at, (_, to))| Some((at, roles.identifier_of(&to.contract, &to.target)?)))
        {
            let (from, reference) = open.remove(at);
            let is_own = request.with.contains(&from.name)
                || !roles.may_describe_others(from, reference, &contracts, &owners);
            if is_own && from.name != reference.contract {
                roles.propagate(&from.name, &reference.column, &own_role(identifier));
                roles.add_keys(
                    from,
                    roles
                        .identifiers
                        .get(identifier)
                        .map_or(1, |known| known.depth.max(1))
                        + 1,
                );
                owners.insert(&from.name);
            } else {
                mentions.push((&from.name, &reference.column, identifier));
            }
        }

        for (contract, field, identifier) in mentions {
            roles.propagate(
                contract,
                field,
                &SubjectRole {
                    identifier,
                    mentioned_by: Some(contract.clone()),
                },
            );
        }

        roles.find_others(request);
        roles
    }

    pub(super) fn role(&self, column: &ColumnId) -> Option<&SubjectRole> {
        self.roles.get(column)
    }

    /// Whether an identifier is an email address, which no other cell has by chance.
    pub(super) fn is_email(&self, identifier: usize) -> bool {
        let identifier = self.identifiers.get(identifier);
        identifier.is_some_and(|identifier| identifier.is_email)
    }

    /// The role that all origins of a copied column have.
    pub(super) fn inherited(&self, column: &ErasureColumn) -> Option<&SubjectRole> {
        let mut origins = column.flow.origins.iter().map(|origin| self.role(origin));
        let first = origins.next()??;
        (!column.flow.is_computed && origins.all(|role| role == Some(first))).then_some(first)
    }

    /// The datasets with a column that identifies the subject's own rows.
    pub(super) fn datasets_with_own_rows(&self) -> BTreeSet<usize> {
        self.roles
            .iter()
            .filter(|(_, role)| role.mentioned_by.is_none())
            .map(|((at, _), _)| *at)
            .collect()
    }

    fn identifier_of(&self, contract: &str, field: &str) -> Option<usize> {
        let columns = self.datasets.field_columns(contract, field);
        columns
            .iter()
            .filter_map(|column| self.role(column))
            .find(|role| role.mentioned_by.is_none())
            .map(|role| role.identifier)
    }

    fn add_keys(&mut self, contract: &Contract, depth: usize) {
        for columns in contract.unique_columns() {
            if let [name] = columns
                && let Some(field) = contract.field(name)
                && self.identifier_of(&contract.name, name).is_none()
            {
                self.add_identifier(contract, field, depth);
            }
        }
    }

    fn add_identifier(&mut self, contract: &Contract, field: &Field, depth: usize) {
        let format = field
            .rules
            .format
            .as_ref()
            .map(|(format, _)| format.as_str());
        let is_email = [field.sensitivity.pii.as_deref(), format].contains(&Some("email"));
        let role = SubjectRole {
            identifier: self.identifiers.len(),
            mentioned_by: None,
        };
        self.identifiers.push(SubjectIdentifier {
            name: format!("{}.{}", contract.name, field.name),
            ty: field.ty.clone(),
            is_email,
            depth,
        });
        self.propagate(&contract.name, &field.name, &role);
    }

    /// Propagates a role from a field to the columns it is copied from, and to all of their copies.
    fn propagate(&mut self, contract: &str, field: &str, role: &SubjectRole) {
        let mut upstream = self.datasets.field_columns(contract, field);
        while let Some(id) = upstream.pop() {
            let Some(column) = self
                .datasets
                .column(&id)
                .filter(|_| !self.roles.contains_key(&id))
            else {
                continue;
            };
            if !column.flow.is_computed {
                upstream.extend(column.flow.origins.iter().cloned());
                if column.flow.is_cleaned || self.unnormalized.contains(&id) {
                    self.unnormalized
                        .extend(column.flow.origins.iter().cloned());
                }
            }
            self.roles.insert(id, role.clone());
        }

        loop {
            let open = self
                .datasets
                .columns()
                .filter(|(id, _)| !self.roles.contains_key(id));
            let copies: Vec<_> = open
                .filter_map(|(id, column)| Some((id, self.inherited(column)?.clone())))
                .collect();
            if copies.is_empty() {
                return;
            }
            self.roles.extend(copies);
        }
    }

    /// Whether a row that references the subject may describe another person: a customer references
    /// their adviser, and a payment references two people.
    fn may_describe_others(
        &self,
        from: &Contract,
        by: &ForeignKey,
        contracts: &BTreeMap<&str, &Contract>,
        owners: &BTreeSet<&str>,
    ) -> bool {
        let is_personal = |field: &Field| field.sensitivity.pii.is_some();
        if from.fields.iter().any(|field| {
            is_personal(field)
                && field.name != by.column
                && self.identifier_of(&from.name, &field.name).is_none()
        }) {
            return true;
        }

        let others = || {
            from.references
                .iter()
                .filter(|other| other.column != by.column)
                .map(|other| other.contract.as_str())
        };
        let mut next: Vec<&str> = others().filter(|name| !owners.contains(name)).collect();
        let mut visited = BTreeSet::new();
        while let Some(name) = next.pop() {
            let Some(contract) = contracts.get(name).filter(|_| visited.insert(name)) else {
                continue;
            };
            if contract.fields.iter().any(is_personal) {
                return true;
            }
            next.extend(
                contract
                    .references
                    .iter()
                    .map(|reference| reference.contract.as_str()),
            );
        }

        others().any(|name| name == by.contract)
    }

    /// Finds the sources that describe other people, whose data a join can combine with the
    /// subject's.
    fn find_others(&mut self, request: &ErasureRequest) {
        let own = self.datasets_with_own_rows();
        for (at, dataset) in self
            .datasets
            .all
            .iter()
            .enumerate()
            .filter(|(at, dataset)| dataset.sink.is_none() && !own.contains(at))
        {
            let mentions = dataset
                .columns
                .keys()
                .any(|name| self.roles.contains_key(&(at, name.clone())));

            for contract in dataset
                .contracts
                .iter()
                .filter(|contract| !request.with.contains(&contract.name))
            {
                let fields = contract
                    .fields
                    .iter()
                    .filter(|field| mentions || field.sensitivity.pii.is_some());
                let columns = self
                    .datasets
                    .downstream(fields.map(|field| (at, field.name.clone())).collect());
                self.other_people_columns
                    .entry(contract.name.clone())
                    .or_default()
                    .extend(columns);
            }
        }
    }
}

/// The role of a column that identifies the subject's own rows, as opposed to a mention.
pub(super) fn own_role(identifier: usize) -> SubjectRole {
    SubjectRole {
        identifier,
        mentioned_by: None,
    }
}
