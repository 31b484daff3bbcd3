//! Collects the parts of a scenario that a script omits or cannot express.

use crate::{EmitGap, EmitResult};
use runi_model::contract::{Contract, DriftPolicy};
use runi_model::diagnostic::DiagnosticCode;
use runi_model::diagnostics::emit::{INEXPRESSIBLE, LEFT_OUT, MASK};
use runi_model::ir::{Pipeline, SourceOrigin};

pub(crate) struct GapCollector<'a> {
    /// The diagnostic code and origin to report if the current construct is rejected.
    context: (&'static DiagnosticCode, &'a SourceOrigin),
    found: Vec<EmitGap>,
}

impl<'a> GapCollector<'a> {
    pub(crate) fn new(origin: &'a SourceOrigin) -> Self {
        Self {
            context: (&INEXPRESSIBLE, origin),
            found: Vec::new(),
        }
    }

    pub(crate) fn set_origin(&mut self, origin: &'a SourceOrigin) {
        self.context = (&INEXPRESSIBLE, origin);
    }

    pub(crate) fn set_mask_origin(&mut self, origin: &'a SourceOrigin) {
        self.context = (&MASK, origin);
    }

    pub(crate) fn warn(&mut self, code: &'static DiagnosticCode, message: String) {
        self.found.push(EmitGap {
            code,
            origin: self.context.1.clone(),
            message,
        });
    }

    pub(crate) fn report_omission(&mut self, what: &str) {
        self.warn(&LEFT_OUT, format!("the script leaves out {what}"));
    }

    pub(crate) fn report_omissions(&mut self, cases: &[(bool, &str)]) {
        for (applies, what) in cases {
            if *applies {
                self.report_omission(what);
            }
        }
    }

    /// Reports the tags of a source's contract that only Runi's engine enforces.
    pub(crate) fn report_source_omissions(&mut self, contract: &Contract) {
        if contract.freshness.is_some() {
            self.report_omission(&format!("`@freshness` of `{}`", contract.name));
        }
        if contract.drift != DriftPolicy::default() {
            self.report_omission(&format!("`@drift` of `{}`", contract.name));
        }
    }

    /// Reports the run-level tags, and the cases in `more` that apply.
    pub(crate) fn report_run_omissions(&mut self, pipeline: &'a Pipeline, more: &[(bool, &str)]) {
        self.set_origin(&pipeline.origin);
        self.report_omissions(&[
            (pipeline.schedule.is_some(), "`@schedule`"),
            (pipeline.retry.is_some(), "`@retry`"),
            (pipeline.timeout.is_some(), "`@timeout`"),
            (
                pipeline.resources.is_some() || !pipeline.step_resources.is_empty(),
                "`@resources`",
            ),
        ]);
        self.report_omissions(more);
        for alert in &pipeline.alerts {
            self.set_origin(&alert.origin);
            self.report_omission("`@alert`");
        }
    }

    /// Returns the omissions, or the rejection if the scenario could not be emitted.
    pub(crate) fn finish(
        self,
        pipeline: &Pipeline,
        written: EmitResult<()>,
    ) -> Result<Vec<EmitGap>, EmitGap> {
        let Err(what) = written else {
            return Ok(self.found);
        };
        let message = format!(
            "`{}` is not emitted, because the script cannot express {what}",
            pipeline.scenario
        );
        Err(EmitGap {
            code: self.context.0,
            origin: self.context.1.clone(),
            message,
        })
    }
}
