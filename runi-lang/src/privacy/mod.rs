//! The privacy report: where sensitive fields go, and the record of processing activities.
//!
//! GDPR (Regulation (EU) 2016/679) Article 30 requires this record. Runi derives the data
//! categories, recipients, retention limits and masks. Purposes and data subjects are declared in
//! the `[privacy]` table of `Runi.toml` and of herds.

mod activity;
mod flow;

pub use activity::{DatasetRetention, ProcessingActivity, ReaderRole};
pub use flow::{FieldExposure, FieldOutput, FieldReport};

use crate::workspace::{CheckReport, Workspace};
use runi_model::diagnostics::privacy::ROWS_CHOSEN_BY_SENSITIVE;
use runi_model::ir::Pipeline;
use runi_model::scalar::Date;
use serde::Serialize;

/// Where a workspace's sensitive fields flow, and its record of processing activities.
#[derive(Debug, Serialize)]
pub struct PrivacyReport {
    pub workspace: String,
    pub environment: String,
    pub date: Date,
    /// One for each herd, and one for the scenarios without a herd.
    pub activities: Vec<ProcessingActivity>,
    /// The sensitive fields that scenarios read or write.
    pub fields: Vec<FieldReport>,
    /// What readers can infer from which rows an output contains.
    pub inferences: Vec<InferenceRisk>,
}

#[derive(Debug, Serialize)]
pub struct InferenceRisk {
    /// The file of the scenario.
    pub path: String,
    pub message: String,
    pub note: String,
}

impl PrivacyReport {
    /// Builds the report from the pipelines of all valid scenarios and the result of their check.
    #[must_use]
    pub fn new(
        workspace: &Workspace,
        pipelines: &[Pipeline],
        report: &CheckReport,
        date: Date,
    ) -> Self {
        let fields = flow::fields(workspace, pipelines);
        let found = report
            .diagnostics
            .iter()
            .filter(|found| found.code == ROWS_CHOSEN_BY_SENSITIVE.id);
        let inference = |found: &runi_model::diagnostic::Diagnostic| InferenceRisk {
            path: found.span.path.clone(),
            message: found.message.clone(),
            note: found.notes.first().cloned().unwrap_or_default(),
        };
        Self {
            workspace: workspace.manifest().name.clone(),
            environment: workspace.environment().name.clone(),
            date,
            activities: activity::activities(workspace, pipelines, &fields),
            fields,
            inferences: found.map(inference).collect(),
        }
    }
}
