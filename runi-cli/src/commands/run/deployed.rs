//! Keeps a local run from replacing what a cluster has written into the same directory.

use crate::error::CommandError;
use runi_engine::run::RunOptions;
use runi_engine::status::{DatasetWriter, ScenarioState};
use runi_io::dataset::Resolution;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use runi_model::diagnostics::cluster::DEPLOYED_OUTPUTS;
use runi_model::ir::Pipeline;
use runi_model::text::shell_word;
use std::fs;
use std::path::PathBuf;

/// Rejects a local run that would interfere with a deployed scenario.
pub(crate) fn check(pipelines: &[Pipeline], options: &RunOptions) -> Result<(), CommandError> {
    check_no_cluster_keys(pipelines, options)?;
    check_not_deployed(pipelines, options)
}

/// Rejects a run that would change the outputs of a deployed scenario, unless it is that very scenario
/// with the same code, or a flag says that the outputs are to be replaced.
fn check_not_deployed(pipelines: &[Pipeline], options: &RunOptions) -> Result<(), CommandError> {
    if options.force || options.resolution != Resolution::Strict || !has_deployments(options) {
        return Ok(());
    }

    for pipeline in pipelines {
        // The run reports a state that cannot be read.
        let Ok(state) = ScenarioState::load(pipeline, options) else {
            continue;
        };

        let own = DatasetWriter {
            workspace: &options.project,
            environment: &pipeline.environment,
            scenario: &pipeline.slug,
        };
        let affected = if is_deployed(own, options) && state.writers().any(|it| it == own) {
            state.has_load_of_other_code().then_some(own)
        } else {
            state.writers().find(|writer| is_deployed(*writer, options))
        };

        if let Some(deployed) = affected {
            return Err(rejection(own, deployed));
        }
    }
    Ok(())
}

/// Rejects a run that needs a key that the cluster has generated, whatever its flags are. The engine
/// would reject it too, but as a failed run, which would show in the health of its datasets.
fn check_no_cluster_keys(pipelines: &[Pipeline], options: &RunOptions) -> Result<(), CommandError> {
    for pipeline in pipelines {
        let mut references = pipeline.secrets();
        let Some(reference) = references.find(|it| options.cluster_keys.contains(*it)) else {
            continue;
        };

        let Pipeline {
            slug, environment, ..
        } = pipeline;
        let message = format!(
            "a cluster runs `{environment}`, and only the cluster has the key `{reference}`, which \
             `{slug}` needs"
        );
        let hint = format!(
            "once it is deployed, run it with `runi runs trigger {slug} --env {}`",
            shell_word(environment)
        );
        return Err(CommandError::problems(message)
            .hint(hint)
            .explained(DEPLOYED_OUTPUTS.id));
    }
    Ok(())
}

/// Whether a cluster has run scenarios here outside of `dev`. It saves reading the states.
fn has_deployments(options: &RunOptions) -> bool {
    let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();

    entries(options.root.join(runi_state::DIRECTORY).join("cluster"))
        .flat_map(|workspace| entries(workspace.path()))
        .any(|environment| environment.file_name() != DEFAULT_ENVIRONMENT)
}

/// A cluster and its users share `dev` on purpose.
fn is_deployed(writer: DatasetWriter<'_>, options: &RunOptions) -> bool {
    let states = options.root.join(runi_state::DIRECTORY);
    let state = Pipeline::cluster_state_of(writer.workspace, writer.environment, writer.scenario);

    writer.environment != DEFAULT_ENVIRONMENT && states.join(state).is_dir()
}

fn rejection(own: DatasetWriter<'_>, deployed: DatasetWriter<'_>) -> CommandError {
    let DatasetWriter {
        scenario,
        environment,
        ..
    } = deployed;

    let effect = if own == deployed {
        "this run would replace its outputs with those of other code".to_owned()
    } else {
        format!(
            "`{}` in `{}` would write to the same outputs",
            own.scenario, own.environment
        )
    };
    let hint = format!(
        "review the change with `runi plan --env {}`, or run it in an environment with its own \
         `outputs`",
        shell_word(environment)
    );

    CommandError::problems(format!(
        "a cluster runs `{scenario}` in `{environment}`, and {effect}"
    ))
    .hint(hint)
    .explained(DEPLOYED_OUTPUTS.id)
}
