//! `runi explain`: prints the page of an error code or a compatibility rule.

use crate::error::{CommandError, Exit};
use crate::render::text::table;
use crate::shell::Shell;
use clap::Args;
use runi_model::compatibility::{RuleLevel, rules};
use runi_model::diagnostic::Severity;
use runi_model::diagnostics;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi explain E0102
  runi explain F004
  runi explain --list")]
pub(crate) struct ExplainArgs {
    /// Code or rule, such as E0102 or F004
    #[arg(value_name = "CODE", required_unless_present = "list")]
    pub code: Option<String>,
    /// List all codes and rules
    #[arg(long)]
    pub list: bool,
}

pub(super) fn exec(args: &ExplainArgs, shell: &Shell) -> Result<Exit, CommandError> {
    match args.code.as_deref() {
        Some(code) => shell.print(page(code)?),
        None => shell.print(&list()),
    }
    Ok(Exit::Ok)
}

/// A table of all codes and rules.
fn list() -> String {
    let codes = diagnostics::all().map(|code| {
        let severity = match code.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
            Severity::Note => "note",
        };
        vec![
            code.id.to_owned(),
            severity.to_owned(),
            code.name.to_owned(),
        ]
    });
    let rules = rules::all().map(|rule| {
        let level = match rule.level {
            RuleLevel::Deny => "deny",
            RuleLevel::Warn => "warn",
            RuleLevel::Allow => "allow",
        };
        vec![rule.id.to_owned(), level.to_owned(), rule.name.to_owned()]
    });
    let rows: Vec<Vec<String>> = codes.chain(rules).collect();
    table(&["code", "severity", "name"], &[], &rows)
}

/// The documentation of a code or a rule.
fn page(code: &str) -> Result<&'static str, CommandError> {
    if let Some(page) = diagnostics::find(code)
        .map(|code| code.page)
        .or_else(|| rules::find(code).map(rules::page))
    {
        return Ok(page);
    }
    let known: Vec<&str> = diagnostics::all()
        .map(|code| code.id)
        .chain(rules::all().flat_map(|rule| [rule.id, rule.name]))
        .collect();
    let near = |text: &str| diagnostics::nearest(text, known.iter().copied());
    let hint = match near(code).or_else(|| near(&code.to_ascii_uppercase())) {
        Some(near) => {
            format!("did you mean `{near}`? `runi explain --list` lists all codes and rules")
        }
        None => "`runi explain --list` lists all codes and rules".to_owned(),
    };
    Err(CommandError::usage(format!("unknown code `{code}`")).hint(hint))
}
