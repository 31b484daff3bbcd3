//! Prints the error of a failed `select` with an excerpt of its source.

use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::render::diagnostic;
use crate::shell::Shell;
use crate::workspace;
use runi_engine::EngineError;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::run::QUERY_FAILED;
use runi_model::ir::SourceOrigin;
use runi_sql::{FailureSite, QueryError};

pub(super) fn print_error(error: &EngineError, global: &GlobalArgs, shell: &Shell) {
    let EngineError::Sql(QueryError::Query {
        site: Some(site), ..
    }) = error
    else {
        shell.error(&error.into());
        return;
    };

    // The logs of a cluster have other readers than its data.
    let values = site.values().filter(|_| global.slice.is_none());
    let label = values.map(|values| format!("fails for {values}"));

    let mut plain = CommandError::from(error);
    let Some((origin, source, range)) = find_source(site, global) else {
        plain
            .hints
            .splice(0..0, label.map(|label| format!("it {label}")));
        shell.error(&plain);
        return;
    };

    let span = DiagnosticSpan::range(&origin.path, range);
    let report = Diagnostic::new(&QUERY_FAILED, span, plain.message)
        .with_label(label.unwrap_or_else(|| "fails here".to_owned()))
        .with_help(plain.hints.join("; "));
    diagnostic::print(&[report], &|_| Some(source.clone()), shell);
}

/// The file of the step, its text, and the bytes of the failing expression in it.
fn find_source<'s>(
    site: &'s FailureSite,
    global: &GlobalArgs,
) -> Option<(&'s SourceOrigin, String, TextRange)> {
    let (Some(origin), [expression], None) =
        (&site.origin, site.expressions.as_slice(), &global.files)
    else {
        return None;
    };
    let source = std::fs::read_to_string(workspace::root(global).ok()?.join(&origin.path)).ok()?;

    // The lines of the SQL are not indented as they are in the file.
    let mut lines = expression.lines().map(str::trim);
    let first = lines.next()?;
    let step = origin.offset as usize;
    let start = step + source.get(step..)?.find(first)?;

    let mut end = start + first.len();
    for line in lines {
        end += source.get(end..)?.find(line)? + line.len();
    }
    let range = TextRange::new(start.try_into().ok()?, end.try_into().ok()?);
    Some((origin, source, range))
}
