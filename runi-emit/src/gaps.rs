//! Collects what a script or a crate lacks of one scenario.

use crate::{EmitGap, EmitResult};
use runi_model::contract::{Contract, DriftPolicy};
use runi_model::diagnostic::DiagnosticCode;
use runi_model::diagnostics::emit::{INEXPRESSIBLE, LEFT_OUT, MASK};
use runi_model::ir::{Pipeline, SourceOrigin};

pub(crate) struct GapCollector<'a> {
    /// `script` or `crate`.
    target: &'static str,
    /// The code and the location for a rejection of the part that is being written.
    context: (&'static DiagnosticCode, &'a SourceOrigin),
    found: Vec<EmitGap>,
}

impl<'a> GapCollector<'a> {
    pub(crate) fn new(target: &'static str, origin: &'a SourceOrigin) -> Self {
        Self {
            target,
            context: (&INEXPRESSIBLE, origin),
            found: Vec::new(),
        }
    }

    pub(crate) fn at(&mut self, origin: &'a SourceOrigin) {
        self.context = (&INEXPRESSIBLE, origin);
    }

    pub(crate) fn at_mask(&mut self, origin: &'a SourceOrigin) {
        self.context = (&MASK, origin);
    }

    pub(crate) fn warn(&mut self, code: &'static DiagnosticCode, message: String) {
        self.found.push(EmitGap {
            code,
            origin: self.context.1.clone(),
            message,
        });
    }

    pub(crate) fn left_out(&mut self, what: &str) {
        self.warn(&LEFT_OUT, format!("the {} leaves out {what}", self.target));
    }

    pub(crate) fn left_out_if(&mut self, cases: &[(bool, &str)]) {
        cases
            .iter()
            .filter(|(applies, _)| *applies)
            .for_each(|(_, what)| self.left_out(what));
    }

    /// Lists the tags of a source's contract that only a run checks.
    pub(crate) fn of_source(&mut self, contract: &Contract) {
        if contract.freshness.is_some() {
            self.left_out(&format!("`@freshness` of `{}`", contract.name));
        }
        if contract.drift != DriftPolicy::default() {
            self.left_out(&format!("`@drift` of `{}`", contract.name));
        }
    }

    /// Lists the tags that are about a whole run, and `more`.
    pub(crate) fn of_run(&mut self, pipeline: &'a Pipeline, more: &[(bool, &str)]) {
        self.at(&pipeline.origin);
        self.left_out_if(&[
            (pipeline.schedule.is_some(), "`@schedule`"),
            (pipeline.retry.is_some(), "`@retry`"),
            (pipeline.timeout.is_some(), "`@timeout`"),
            (
                pipeline.resources.is_some() || !pipeline.step_resources.is_empty(),
                "`@resources`",
            ),
        ]);
        self.left_out_if(more);
        for alert in &pipeline.alerts {
            self.at(&alert.origin);
            self.left_out("`@alert`");
        }
    }

    /// What was left out, or the rejection if the scenario could not be written.
    pub(crate) fn finish(
        self,
        pipeline: &Pipeline,
        written: EmitResult<()>,
    ) -> Result<Vec<EmitGap>, EmitGap> {
        let Err(what) = written else {
            return Ok(self.found);
        };
        let message = format!(
            "`{}` is not emitted, because the {} cannot express {what}",
            pipeline.scenario, self.target
        );
        Err(EmitGap {
            code: self.context.0,
            origin: self.context.1.clone(),
            message,
        })
    }
}
