//! Privacy labels: which sensitive fields influence a column, why they are sensitive, and the path
//! that their values took.

use super::ContractEntry;
use runi_model::contract::{Classification, Contract, Field, PrivacyLabel};
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::sql::ColumnRef;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why a field may not hold a labeled value without a mask. `field` is `Contract.field`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnprotectedField {
    #[error("`{field}` has neither a mask nor the tag `@pii({category})`")]
    MissingPii { field: String, category: String },
    #[error("`{field}` has `@pii({category})`, but neither a mask nor `@access(…)`")]
    PiiWithoutAccess { field: String, category: String },
    #[error("`{field}` has neither a mask nor `@access(…)`")]
    MissingAccess { field: String },
    #[error("`{field}` allows more roles than `{label}`")]
    WiderAccess { field: String, label: String },
    #[error("`{field}` has no mask, and its classification is lower than `{required}`")]
    LowerClassification {
        field: String,
        required: &'static str,
    },
    #[error("the sink has no contract, so the value is not masked")]
    NoContract,
}

/// A sensitive field of a contract, in one view of a scenario.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SensitiveField {
    /// `Contract.field`.
    pub(crate) name: String,
    /// The source that has it, or the step with this contract.
    pub(crate) view: String,
    pub(crate) span: DiagnosticSpan,
    /// Never empty; sorted.
    pub(crate) labels: Vec<PrivacyLabel>,
    /// See [`Contract::is_key_field`].
    is_key: bool,
}

impl SensitiveField {
    /// Whether the field itself is sensitive, not only its whole dataset.
    pub(crate) fn is_own(&self) -> bool {
        self.labels.iter().any(PrivacyLabel::is_own)
    }

    /// Whether `name` is `field` or `Contract.field` of this field.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name == name || self.column() == name
    }

    /// The name without that of the contract.
    pub(crate) fn column(&self) -> &str {
        self.name.rsplit('.').next().unwrap_or_default()
    }

    /// Whether the field has `@pii` or `@access`.
    fn is_personal(&self) -> bool {
        self.labels
            .iter()
            .any(|label| matches!(label, PrivacyLabel::Pii(_) | PrivacyLabel::Access(_)))
    }

    fn classification(&self) -> Option<Classification> {
        self.labels.iter().find_map(|label| match label {
            PrivacyLabel::Classified { level, .. } => Some(*level),
            PrivacyLabel::Pii(_) | PrivacyLabel::Access(_) => None,
        })
    }

    /// Whether everyone who may see this field may also see `other`: both have the same category,
    /// or without one, this field allows no additional roles.
    fn covers(&self, other: &Self) -> bool {
        let categories = |field: &Self| {
            let labels = field.labels.iter();
            let categories = labels.filter(|label| matches!(label, PrivacyLabel::Pii(_)));
            categories.cloned().collect::<Vec<_>>()
        };
        let roles = |field: &Self| {
            let roles = field.labels.iter().find_map(|label| match label {
                PrivacyLabel::Access(roles) => Some(roles.clone()),
                PrivacyLabel::Pii(_) | PrivacyLabel::Classified { .. } => None,
            });
            roles.unwrap_or_default()
        };
        let has_roles = || {
            let (own, others) = (roles(self), roles(other));
            !own.is_empty() && own.iter().all(|role| others.contains(role))
        };
        categories(self) == categories(other) && (!categories(self).is_empty() || has_roles())
    }
}

/// A stage on the path of a sensitive value, from a contract field to a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TrailStage {
    pub(crate) span: DiagnosticSpan,
    /// What happens here, for a diagnostic.
    pub(crate) description: String,
    /// A name for the value here, such as `orders.email`.
    pub(crate) name: String,
}

/// The stages that a value passed, as a linked list from the last to the first. Columns share the
/// beginnings of their trails.
#[derive(Debug, PartialEq, Eq)]
struct LineageTrail {
    previous: Option<Arc<LineageTrail>>,
    stage: TrailStage,
}

/// A sensitive field that influences a column or a relation's rows, with the first path by which it
/// got there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SensitiveInfluence {
    pub(crate) field: Arc<SensitiveField>,
    trail: Option<Arc<LineageTrail>>,
}

impl SensitiveInfluence {
    /// The path of the value, starting at the contract field. `label` is the subject of the
    /// diagnostic.
    pub(crate) fn stages(&self, label: &PrivacyLabel) -> Vec<TrailStage> {
        let trail = std::iter::successors(self.trail.as_deref(), |trail| trail.previous.as_deref());
        let mut stages: Vec<TrailStage> = trail.map(|trail| trail.stage.clone()).collect();
        let SensitiveField { name, span, .. } = &*self.field;
        stages.push(TrailStage {
            span: span.clone(),
            description: format!("`{name}` is `{label}`"),
            name: name.clone(),
        });
        stages.reverse();
        stages
    }
}

/// The sensitive fields that influence a column's value, its presence, or a relation's rows.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct PrivacyLabels {
    /// By `Contract.field@view`.
    fields: BTreeMap<Arc<str>, SensitiveInfluence>,
    /// Fields whose presence is public, unless another scenario has computed them.
    presences: BTreeMap<Arc<str>, FieldPresence>,
}

/// A source's field, of which only the presence is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FieldPresence {
    pub(crate) field: Arc<SensitiveField>,
    /// Whether an empty string counts as null.
    pub(crate) is_blank: bool,
}

impl PrivacyLabels {
    pub(crate) const NONE: &'static Self = &Self {
        fields: BTreeMap::new(),
        presences: BTreeMap::new(),
    };

    /// The labels of a contract's field in a view.
    pub(crate) fn of_field(entry: &ContractEntry, field: &Field, view: &str) -> Self {
        let contract = &entry.binding.contract;
        let labels = contract.labels_of(field);
        if labels.is_empty() {
            return Self::default();
        }
        let name = format!("{}.{}", contract.name, field.name);
        let span = DiagnosticSpan::item(
            &*entry.path,
            format!("{}/field/{}", contract.name, field.name),
        );
        let key: Arc<str> = format!("{name}@{view}").into();
        let field = Arc::new(SensitiveField {
            name,
            view: view.to_owned(),
            span,
            labels,
            is_key: contract.is_key_field(&field.name),
        });
        Self {
            fields: BTreeMap::from([(key, SensitiveInfluence { field, trail: None })]),
            ..Self::default()
        }
    }

    /// The label of a column that stands for any column that a reusable step reads.
    pub(crate) fn of_placeholder(source: &ColumnRef) -> Self {
        let key: Arc<str> = format!("{}@{}", source.column, source.view).into();
        let labels = vec![PrivacyLabel::Pii(key.to_string())];
        let field = SensitiveField {
            name: source.column.clone(),
            view: source.view.clone(),
            span: DiagnosticSpan::file(""),
            labels,
            is_key: false,
        };
        Self {
            fields: BTreeMap::from([(
                key,
                SensitiveInfluence {
                    field: Arc::new(field),
                    trail: None,
                },
            )]),
            ..Self::default()
        }
    }

    /// The labels of the presence of a source's column, from those of its value.
    pub(crate) fn of_presence(value: &Self) -> Self {
        let mut labels = Self::default();
        labels.merge_presences(value, false);
        labels
    }

    /// The source fields whose presence is revealed.
    pub(crate) fn presences(&self) -> impl Iterator<Item = &FieldPresence> {
        self.presences.values()
    }

    /// Adds the presence of the fields whose values `value` has.
    pub(crate) fn merge_presences(&mut self, value: &Self, is_blank: bool) {
        for (key, influencer) in &value.fields {
            self.add_presence(
                key,
                &FieldPresence {
                    field: Arc::clone(&influencer.field),
                    is_blank,
                },
            );
        }
    }

    /// Only the fields that are sensitive themselves, not because of their whole dataset.
    pub(crate) fn own(&self) -> Self {
        let own = self
            .fields
            .iter()
            .filter(|(_, influencer)| influencer.field.is_own());
        Self {
            fields: own
                .map(|(key, influencer)| (Arc::clone(key), influencer.clone()))
                .collect(),
            presences: self.presences.clone(),
        }
    }

    /// Only the presences.
    pub(crate) fn without_values(&self) -> Self {
        Self {
            fields: BTreeMap::new(),
            presences: self.presences.clone(),
        }
    }

    fn add_presence(&mut self, key: &Arc<str>, presence: &FieldPresence) {
        let known = self
            .presences
            .entry(Arc::clone(key))
            .or_insert_with(|| presence.clone());
        known.is_blank |= presence.is_blank;
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &SensitiveInfluence> {
        self.fields.values()
    }

    /// Whether both have the same sensitive fields, with the same paths.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.fields == other.fields
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Whether it has the field `Contract.field`, in any view.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.iter().any(|own| own.field.name == name)
    }

    /// The sources and steps whose contracts have the fields.
    pub(crate) fn views(&self) -> BTreeSet<&str> {
        self.iter()
            .map(|influencer| influencer.field.view.as_str())
            .collect()
    }

    /// The categories of personal data.
    pub(crate) fn pii_categories(&self) -> BTreeSet<&str> {
        let labels = self.iter().flat_map(|influencer| &influencer.field.labels);
        let categories = labels.filter_map(|label| match label {
            PrivacyLabel::Pii(category) => Some(category.as_str()),
            PrivacyLabel::Access(_) | PrivacyLabel::Classified { .. } => None,
        });
        categories.collect()
    }

    /// Adds the fields that this set does not have yet.
    pub(crate) fn merge(&mut self, other: &Self) {
        for (key, influencer) in &other.fields {
            self.fields
                .entry(Arc::clone(key))
                .or_insert_with(|| influencer.clone());
        }
        other
            .presences
            .iter()
            .for_each(|(key, presence)| self.add_presence(key, presence));
    }

    /// Adds the labels of a column that a condition compares with this one for equality. A key that
    /// is only classified does not count, because keys exist to be compared with other datasets.
    /// Neither does a category or a classification that this column has anyway.
    pub(crate) fn merge_equal(&mut self, other: &Self) {
        let is_new = |other: &SensitiveInfluence| {
            let field = &other.field;
            let level = self
                .iter()
                .filter_map(|own| own.field.classification())
                .max();

            field.is_personal() && !self.iter().any(|own| own.field.covers(field))
                || !field.is_key && field.classification() > level
        };
        let fields = other.fields.iter().filter(|(_, other)| is_new(other));
        let new: Vec<(Arc<str>, SensitiveInfluence)> = fields
            .map(|(key, influencer)| (Arc::clone(key), influencer.clone()))
            .collect();
        self.fields.extend(new);
    }

    /// Removes a field, given as `field` or `Contract.field`. Its presence is still tracked.
    pub(crate) fn release(&mut self, field: &str) {
        self.fields
            .retain(|_, influencer| !influencer.field.has_name(field));
    }

    /// Appends a stage to the path of every field.
    pub(crate) fn add_stage(&mut self, span: &DiagnosticSpan, description: &str, name: &str) {
        for influencer in self.fields.values_mut() {
            let stage = TrailStage {
                span: span.clone(),
                description: description.to_owned(),
                name: name.to_owned(),
            };
            influencer.trail = Some(Arc::new(LineageTrail {
                previous: influencer.trail.take(),
                stage,
            }));
        }
    }
}

/// Whether a field with these labels is sensitive only because of its dataset, and may be in other
/// datasets with this classification.
pub(crate) fn is_dataset_level_only(
    labels: &[PrivacyLabel],
    classification: Option<Classification>,
) -> bool {
    labels.iter().all(|label| {
        matches!(
            label,
            PrivacyLabel::Classified { level, own: false } if classification >= Some(*level)
        )
    })
}

/// Whether a field may contain a value with this label unmasked.
///
/// # Errors
/// When the field lacks the protection that the label requires.
pub(crate) fn accepts(
    contract: &Contract,
    field: &Field,
    label: &PrivacyLabel,
) -> Result<(), UnprotectedField> {
    let access = &field.sensitivity.access;
    let name = || format!("{}.{}", contract.name, field.name);

    match label {
        PrivacyLabel::Pii(category) => {
            if !field.pii_categories().any(|own| own == category) {
                Err(UnprotectedField::MissingPii {
                    field: name(),
                    category: category.to_string(),
                })
            } else if access.is_empty() {
                Err(UnprotectedField::PiiWithoutAccess {
                    field: name(),
                    category: category.to_string(),
                })
            } else {
                Ok(())
            }
        }
        PrivacyLabel::Access(roles) => {
            if access.is_empty() {
                Err(UnprotectedField::MissingAccess { field: name() })
            } else if access.iter().all(|role| roles.contains(role)) {
                Ok(())
            } else {
                Err(UnprotectedField::WiderAccess {
                    field: name(),
                    label: label.to_string(),
                })
            }
        }
        PrivacyLabel::Classified {
            level: required, ..
        } => match contract.secret_level(field) {
            Some((found, _)) if found >= *required => Ok(()),
            _ => Err(UnprotectedField::LowerClassification {
                field: name(),
                required: required.as_str(),
            }),
        },
    }
}
