//! Adapts the template's GitHub workflows to how this binary was built.

use runi_model::release::TAG;

/// Starts the final steps of the review workflow, which build Runi and then run its action.
const SOURCE_BUILD: &str = "# Build Runi from source.";
/// Starts the steps of the deployment workflow that build Runi. They end before [`UPLOAD`].
const SOURCE_INSTALL: &str = "# Install Runi from source";
const UPLOAD: &str = "- uses: actions/upload-artifact@";

/// Replaces the source build with the released action or binary, if there is a `repository` that
/// has them. Other template files are returned unchanged.
pub(super) fn with_released_action(text: &str, repository: Option<&str>) -> String {
    let Some(repository) = repository else {
        return text.to_owned();
    };

    if let Some((start, _)) = text.split_once(SOURCE_BUILD) {
        return format!("{start}- uses: {repository}/.github/actions/runi@{TAG}\n");
    }
    match (text.split_once(SOURCE_INSTALL), text.split_once(UPLOAD)) {
        (Some((start, _)), Some((_, end))) => format!(
            "{start}- uses: actions/checkout@v4
        with:
          repository: {repository}
          ref: {TAG}
          persist-credentials: false
      - run: RUNI_BIN=~/.cargo/bin sh packaging/install.sh
        env:
          RUNI_REPOSITORY: {repository}
          RUNI_VERSION: {TAG}
      {UPLOAD}{end}"
        ),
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
    fn a_release_deploys_with_its_own_binary() {
        let text = include_str!("../../../../templates/default/.github/workflows/deploy.yml");
        let text = with_released_action(text, Some("acme/runi"));
        let workflow: serde_json::Value = serde_saphyr::from_str(&text).unwrap();

        let steps = workflow["jobs"]["install"]["steps"].as_array().unwrap();
        assert_eq!(steps.len(), 3);
        assert_eq!(steps[1]["env"]["RUNI_VERSION"], TAG);
        assert!(workflow["jobs"]["prod"].is_object());
    }

    #[test]
    fn a_source_build_keeps_the_build_steps() {
        assert_eq!(with_released_action(WORKFLOW, None), WORKFLOW);
    }
}
