//! Adapts the template's GitHub workflow to how this binary was built.

use runi_model::release::TAG;

/// Starts the final steps of the workflow, which build Runi and then run its action.
const SOURCE_BUILD: &str = "# Build Runi from source.";

/// Replaces the source build with the released action, if there is a `repository` that has one.
/// Other template files are returned unchanged.
pub(super) fn with_released_action(text: &str, repository: Option<&str>) -> String {
    match (text.split_once(SOURCE_BUILD), repository) {
        (Some((start, _)), Some(repository)) => {
            format!("{start}- uses: {repository}/.github/actions/runi@{TAG}\n")
        }
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKFLOW: &str = include_str!("../../../../templates/default/.github/workflows/runi.yml");

    #[test]
    fn a_release_uses_its_own_action() {
        let text = with_released_action(WORKFLOW, Some("acme/runi"));
        let workflow: serde_json::Value = serde_saphyr::from_str(&text).unwrap();

        let steps = workflow["jobs"]["review"]["steps"].as_array().unwrap();
        assert_eq!(steps.len(), 2);
        assert_eq!(
            steps[1]["uses"],
            format!("acme/runi/.github/actions/runi@{TAG}")
        );
    }

    #[test]
    fn a_source_build_keeps_the_build_steps() {
        assert_eq!(with_released_action(WORKFLOW, None), WORKFLOW);
    }
}
