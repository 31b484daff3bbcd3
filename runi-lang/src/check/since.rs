//! Incremental sources (`since=`), which read only what no successful run has read. `since=last`
//! means new files or table versions, and `since=COLUMN` means the rows at or above the
//! checkpoint's low-water mark that it does not list.

use super::api::RequirementKind;
use super::column::{find, names};
use super::scenario::ScenarioChecker;
use super::sink_columns::key_of;
use super::sinks::CheckedSink;
use runi_model::contract::Mask;
use runi_model::diagnostic::DiagnosticSpan;
use runi_model::diagnostics::names::{connector_argument, unknown_column};
use runi_model::ir::{CopyPolicy, CursorLookback, RowRoute, WriteMode};
use runi_model::types::DataType;

/// The value of `since=`.
#[derive(Debug, Clone)]
pub(crate) enum SinceArgument {
    Last,
    Column(SinceColumn),
}

/// A cursor column, whose values increase.
#[derive(Debug, Clone)]
pub(crate) struct SinceColumn {
    pub(crate) name: String,
    pub(crate) lookback: Option<CursorLookback>,
    pub(crate) span: DiagnosticSpan,
}

impl ScenarioChecker<'_, '_> {
    /// Checks that the cursor column of the last source can be stored in a checkpoint.
    pub(super) fn check_cursor(&self, since: &SinceColumn) {
        let Some(view) = self.views.last().filter(|view| !view.is_broken) else {
            return;
        };
        let name = &since.name;
        let Some(column) = find(&view.cols, name) else {
            let known = names(&view.cols);
            self.ctx
                .emit(unknown_column(since.span.clone(), name, "", &known));
            return;
        };

        let ty = &column.column.ty;
        let is_time = matches!(ty, DataType::Date | DataType::Timestamp { .. });
        let (message, help) = match since.lookback {
            _ if *ty == DataType::Unknown => return,
            _ if !is_time && !ty.is_integer() => (
                format!("`since=` needs a column with increasing values, but `{name}` is `{ty}`"),
                "name a date, a timestamp or an integer",
            ),
            Some(CursorLookback::Time(_)) if !is_time => (
                format!("`lookback=` is a time, but `{name}` is `{ty}`"),
                "write a number of values, such as `lookback=1000`",
            ),
            Some(CursorLookback::Values(_)) if is_time => (
                format!("`lookback=` has no unit, but `{name}` is `{ty}`"),
                "write a duration, such as `lookback=1d`",
            ),
            _ if column.is_sensitive() => (
                format!(
                    "`since={name}` would write values of `{name}`, which is sensitive, to the \
                     run log"
                ),
                "name a column that is not sensitive",
            ),
            _ => return,
        };
        self.ctx
            .emit(connector_argument(since.span.clone(), message, help));
    }

    /// Rejects a `copies=` that would have no effect, because only appends look for copies.
    pub(super) fn check_copy_policies(&self, sinks: &[CheckedSink]) {
        // A sink with errors has no node, and must not cause a second error.
        let may_append = |sink: &CheckedSink| {
            let node = sink.node.as_ref();
            node.is_none_or(|it| it.route != RowRoute::Invalid && it.mode == WriteMode::Append)
        };
        // A scenario that reads its own output may add each row to a total.
        let appends = sinks.iter().any(may_append) || self.endpoints.iter().any(|it| it.previous);
        if appends || sinks.is_empty() {
            return;
        }

        let policies = self.endpoints.iter().filter_map(|it| it.copies.as_ref());
        for (policy, span) in policies.filter(|(policy, _)| *policy != CopyPolicy::Load) {
            self.ctx.emit(connector_argument(
                span.clone(),
                format!(
                    "`copies={}` has no effect, because no sink appends",
                    policy.name()
                ),
                "remove it; to keep an old file from replacing newer rows, give the `@key` an \
                 `order=`",
            ));
        }
    }

    /// Requires the mask key if a source with `since=COLUMN` has sensitive columns, and returns its
    /// reference. The checkpoint has fingerprints of rows, which must not confirm a guessed value.
    pub(super) fn require_fingerprint_key(&mut self) -> Option<String> {
        let mut sources = self.endpoints.iter().zip(&self.views);
        let span = sources.find_map(|(source, view)| match &source.since {
            Some(SinceArgument::Column(cursor))
                if view.cols.iter().any(|column| column.is_sensitive()) =>
            {
                Some(cursor.span.clone())
            }
            _ => None,
        })?;

        let reference = key_of(self, &Mask::Hash);
        self.require(RequirementKind::Secret, reference.clone(), span);
        Some(reference)
    }
}
