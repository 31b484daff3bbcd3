//! Keeps a local run from replacing what a cluster has written into the same directory.

use crate::error::CommandError;
use runi_engine::run::RunOptions;
use runi_engine::status::ScenarioState;
use runi_io::dataset::Resolution;
use runi_lang::workspace::manifest::DEFAULT_ENVIRONMENT;
use runi_model::diagnostics::cluster::DEPLOYED_OUTPUTS;
use runi_model::ir::Pipeline;
use runi_model::text::shell_word;

/// Rejects a scenario that a cluster runs here with other code, unless a flag says that the outputs
/// are to be replaced. A cluster and its users share `dev` on purpose.
pub(super) fn check_not_deployed(
    pipelines: &[Pipeline],
    options: &RunOptions,
) -> Result<(), CommandError> {
    if options.force || options.resolution != Resolution::Strict {
        return Ok(());
    }

    let states = options.root.join(runi_state::DIRECTORY);
    let deployed = pipelines.iter().filter(|pipeline| {
        pipeline.environment != DEFAULT_ENVIRONMENT
            && states
                .join(pipeline.cluster_state(&options.project))
                .is_dir()
    });

    for pipeline in deployed {
        // The run reports a state that cannot be read.
        if ScenarioState::load(pipeline, options).is_ok_and(|it| it.has_load_of_other_code()) {
            let Pipeline {
                slug, environment, ..
            } = pipeline;
            let message = format!(
                "a cluster runs `{slug}` in `{environment}`, and this run would replace its outputs \
                 with those of other code"
            );
            let hint = format!(
                "review the change with `runi plan --env {}`, or run it in an environment with its \
                 own `outputs`",
                shell_word(environment)
            );
            return Err(CommandError::problems(message)
                .hint(hint)
                .explained(DEPLOYED_OUTPUTS.id));
        }
    }
    Ok(())
}
