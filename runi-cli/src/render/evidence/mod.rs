//! Renders compliance evidence as text, JSON and OSCAL.

mod controls;
mod oscal;

pub(crate) use controls::ComplianceFramework;
pub(crate) use oscal::oscal;

use super::cluster::time;
use super::text::{indent, plural, table};
use controls::ComplianceControl;
use runi_api::v1::{self as api, CollectEvidenceRequest, Evidence};
use serde::Serialize;
use std::fmt::Write as _;

const NOTICE: &str = "This is what one Runi cluster has recorded. It is evidence, and does \
     not say that a control is met or that anybody complies. Controls that are not listed have \
     no evidence here. Let your auditor review which evidence belongs to which control.";

#[derive(Debug, Serialize)]
pub(crate) struct EvidenceReport {
    title: String,
    notice: &'static str,
    /// `None` for the whole cluster.
    herd: Option<String>,
    start: String,
    /// The first moment after the period.
    end: String,
    collected: String,
    collected_by: String,
    audit_hash: String,
    /// The number of audit records that break the hash chain.
    pub damaged: u32,
    pub controls: &'static [ComplianceControl],
    exhibits: Vec<EvidenceExhibit>,
}

#[derive(Debug, Serialize)]
struct EvidenceExhibit {
    topic: String,
    title: String,
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
    gaps: Vec<String>,
}

impl EvidenceExhibit {
    fn table(&self) -> String {
        let columns: Vec<&str> = self.columns.iter().map(String::as_str).collect();
        if self.rows.is_empty() {
            "There are no rows.\n".to_owned()
        } else {
            table(&columns, &[], &self.rows)
        }
    }

    fn summary(&self) -> String {
        format!("{} ({})", self.title, plural(self.rows.len() as u64, "row"))
    }
}

impl EvidenceReport {
    pub(crate) fn new(
        framework: ComplianceFramework,
        request: &CollectEvidenceRequest,
        evidence: Evidence,
    ) -> Self {
        let exhibit = |api::Exhibit {
                           topic,
                           title,
                           columns,
                           rows,
                           gaps,
                       }| EvidenceExhibit {
            topic,
            title,
            columns,
            rows: rows.into_iter().map(|row| row.cells).collect(),
            gaps,
        };

        Self {
            title: format!("Evidence for {}", framework.title()),
            notice: NOTICE,
            herd: Some(request.herd.clone()).filter(|herd| !herd.is_empty()),
            start: time(request.start),
            end: time(request.end),
            collected: time(evidence.collected),
            collected_by: evidence.collected_by,
            audit_hash: evidence.audit_hash,
            damaged: evidence.damaged,
            controls: framework.controls(),
            exhibits: evidence
                .exhibits
                .into_iter()
                .filter(|exhibit| framework.needs(&exhibit.topic))
                .map(exhibit)
                .collect(),
        }
    }

    /// What the report covers, as sentences.
    fn scope(&self) -> String {
        let Self {
            start,
            end,
            collected,
            collected_by,
            audit_hash,
            ..
        } = self;
        let of = self.herd.as_ref().map_or_else(
            || "the whole cluster".to_owned(),
            |herd| format!("the herd `{herd}`"),
        );
        let log = match self.damaged {
            0 => "The audit log is intact.".to_owned(),
            damaged => format!(
                "SOMEBODY HAS CHANGED {} of the audit log.",
                plural(u64::from(damaged), "record")
            ),
        };
        format!(
            "It covers {of} from {start} until {end}.\n\
             `{collected_by}` exported it at {collected}.\n\
             {log} Its last hash is {audit_hash}."
        )
    }

    fn exhibits_of(
        &self,
        control: &ComplianceControl,
    ) -> impl Iterator<Item = (usize, &EvidenceExhibit)> {
        self.exhibits
            .iter()
            .enumerate()
            .filter(|(_, exhibit)| control.topics.contains(&exhibit.topic.as_str()))
    }

    pub(crate) fn to_text(&self) -> String {
        let mut text = format!(
            "{}\n\n{}\n\n{}\n",
            self.title,
            NOTICE.replace(". ", ".\n"),
            self.scope()
        );

        for control in self.controls {
            let _ = writeln!(text, "\n{}  {}", control.id, control.title);
            for (at, exhibit) in self.exhibits_of(control) {
                let _ = writeln!(text, "  Exhibit {}: {}", at + 1, exhibit.summary());
            }
            let _ = writeln!(text, "  Runi cannot see {}.", control.unseen);
        }

        for (at, exhibit) in self.exhibits.iter().enumerate() {
            let gaps = indent(&exhibit.gaps.join("\n"), 2);
            let table = indent(&exhibit.table(), 2);
            let _ = writeln!(
                text,
                "\nExhibit {}: {}\n{}\n\n{}",
                at + 1,
                exhibit.title,
                gaps.trim_end(),
                table.trim_end()
            );
        }
        text
    }
}
