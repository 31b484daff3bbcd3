//! Points to the group of a subcommand that was used as a top-level command.

use clap::Command;
use clap::error::{ContextKind, ContextValue};
use std::ffi::OsString;

/// If `error` is about an unknown top-level command that some group has, replaces its tips with
/// the full commands.
pub(super) fn suggest_group(
    mut error: clap::Error,
    root: &Command,
    arguments: &[OsString],
) -> clap::Error {
    let Some(ContextValue::String(name)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };

    let is_top_level = arguments
        .iter()
        .skip(1)
        .take_while(|argument| argument.to_str() != Some(name.as_str()))
        .all(|argument| root.find_subcommand(argument).is_none());
    let commands = find_commands(root, root.get_name(), name);
    if !is_top_level || commands.is_empty() {
        return error;
    }

    let tip = format!("did you mean '{}'?", commands.join("' or '"));
    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
    error
}

/// The full commands below `group` that end with `name`. `prefix` is the group's full command.
fn find_commands(group: &Command, prefix: &str, name: &str) -> Vec<String> {
    let mut found = Vec::new();
    for command in group
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
    {
        let full = format!("{prefix} {}", command.get_name());
        found.extend(find_commands(command, &full, name));
        if command.get_name() == name {
            found.push(full);
        }
    }
    found
}
