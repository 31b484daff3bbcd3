//! `runi test --properties` and `--write-examples`, which run scenarios on synthetic rows.

use super::update::{ask, can_prompt};
use super::{TestArgs, with_suite};
use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_test::coverage::{CoverageItem, CoverageReport};
use runi_test::properties::{ExampleProposals, PropertySettings};
use runi_test::runs::RepeatPolicy;
use runi_test::suite::{SuiteTest, TestDefinition, TestSelection, TestSuite};

pub(crate) const DEFAULT_PROPERTIES: PropertySettings = PropertySettings { rows: 100, seed: 0 };

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct PropertyArgs {
    /// Also run property tests on synthetic rows
    #[arg(long, group = "synthetic", conflicts_with_all = ["mutants", "update", "review"])]
    pub properties: bool,
    /// Generate `Examples:` tables for uncovered code, and add them after confirmation
    #[arg(long, groups = ["synthetic", "writes"])]
    #[arg(conflicts_with_all = [
        "artifact", "review", "format", "changed_since", "partition", "repeat", "coverage",
        "mutants",
    ])]
    pub write_examples: bool,
    /// Random seed for --properties and --write-examples (default: 0)
    #[arg(long, value_name = "N", conflicts_with = "mutants")]
    pub seed: Option<u64>,
    /// Rows of each source for --properties and --write-examples (default: 100)
    #[arg(
        long,
        value_name = "N",
        conflicts_with = "mutants",
        value_parser = clap::value_parser!(u64).range(1..=10_000)
    )]
    pub rows: Option<u64>,
}

impl PropertyArgs {
    pub(super) fn check(self) -> Result<(), CommandError> {
        if self.seed.or(self.rows).is_some() && !self.properties && !self.write_examples {
            return Err(CommandError::usage(
                "`--seed` and `--rows` need `--properties` or `--write-examples`",
            )
            .hint(
                "the rows of `@synthetic` are set in the scenario, as in \
                     `@synthetic(rows=200, seed=7)`",
            ));
        }
        Ok(())
    }

    fn settings(self) -> PropertySettings {
        PropertySettings {
            rows: self.rows.unwrap_or(DEFAULT_PROPERTIES.rows),
            seed: self.seed.unwrap_or(DEFAULT_PROPERTIES.seed),
        }
    }

    /// `None` without `--properties`.
    pub(super) fn requested(self) -> Option<PropertySettings> {
        self.properties.then(|| self.settings())
    }
}

pub(super) fn write_examples(
    args: &TestArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    with_suite(None, args.format, global, shell, |suite| {
        write(suite, args, shell)
    })
}

fn describe(item: &CoverageItem) -> String {
    let subject = item
        .subject
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    let outcome = if item.outcome.is_empty() {
        String::new()
    } else {
        format!(": {}", item.outcome)
    };
    format!(
        "{} `{subject}`{outcome} ({}:{})",
        item.kind.as_str(),
        item.path,
        item.line
    )
}

fn write(suite: &TestSuite<'_>, args: &TestArgs, shell: &Shell) -> Result<Exit, CommandError> {
    let selection = TestSelection::select(suite.workspace, &args.selectors())?;
    let tests = suite.tests(&selection);
    let results = suite.run_all(&tests, RepeatPolicy::Times(1));
    let passed: Vec<&SuiteTest<'_>> = tests
        .iter()
        .zip(&results)
        .filter(|(_, runs)| runs.result.is_ok())
        .map(|(test, _)| test)
        .collect();

    if passed.len() < tests.len() {
        // The outputs of a scenario that is known to be wrong must not become expectations.
        let failed = plural((tests.len() - passed.len()) as u64, "test");
        return Err(CommandError::problems(format!(
            "no examples were proposed, because {failed} did not pass"
        ))
        .hint("`runi test` shows why"));
    }

    // Synthetic tests derive their expectations from the contracts, so they cannot catch a mistake
    // in a contract or a step.
    let passed: Vec<&SuiteTest<'_>> = passed
        .into_iter()
        .filter(|test| !matches!(test.definition, TestDefinition::Synthetic(..)))
        .collect();
    let proposals = ExampleProposals::find(
        suite,
        &selection,
        &CoverageReport::measure(suite, &selection, &passed),
        args.synthetic.settings(),
    );

    print_proposals(&proposals, shell);

    let count = plural(proposals.examples.len() as u64, "example");
    if proposals.examples.is_empty() {
        let why = if proposals.unreached.is_empty() {
            "the tests cover everything"
        } else {
            "no synthetic row covers anything new"
        };
        shell.note(why);
        return Ok(Exit::Ok);
    }

    if !args.goldens.yes && !can_prompt() {
        shell.note(&format!(
            "nothing was written, because Runi can only ask in a terminal; add \
             `--yes` to write {count}"
        ));
        return Ok(Exit::Differences);
    }
    if !args.goldens.yes
        && !matches!(
            ask(&format!("Add {count}? [y/N]"), shell)?.as_deref(),
            Some("y" | "yes")
        )
    {
        return Ok(Exit::Differences);
    }

    let mut changes = Vec::new();
    let texts = proposals.files(suite).map_err(|error| {
        CommandError::problems(format!("nothing was written, because {error}"))
            .hint("move some scenarios to another file, or paste the examples yourself")
    })?;
    for (path, (old, new)) in texts {
        let file = runi_state::path_without_links(suite.root, path)
            .map_err(CommandError::io("write", path))?;
        if files::read(&file)? != old {
            return Err(CommandError::environment(format!(
                "`{path}` was changed meanwhile, so nothing was written"
            ))
            .hint("run the command again"));
        }
        changes.push((file, new));
    }

    changes
        .iter()
        .try_for_each(|(file, new)| files::write(file, new))?;
    shell.status(
        StatusTone::Good,
        "Added",
        &format!(
            "{count}; they expect what the scenarios write today, so check that this is right"
        ),
    );
    Ok(Exit::Ok)
}

fn print_proposals(proposals: &ExampleProposals, shell: &Shell) {
    for example in &proposals.examples {
        let covers: String = example
            .covers
            .iter()
            .map(|item| format!("# covers {}\n", describe(item)))
            .collect();
        shell.print(&format!(
            "# {} ({})\n{covers}{}\n",
            example.scenario, example.path, example.text
        ));
    }

    proposals.skipped.iter().for_each(|(scenario, reason)| {
        shell.status(
            StatusTone::Warn,
            "Skipped",
            &format!("{scenario}: {reason}"),
        )
    });
    proposals
        .unreached
        .iter()
        .for_each(|item| shell.note(&format!("no example reaches {}", describe(item))));
}
