//! Translates the dashboard's forms to API requests.
//!
//! The dashboard has no privileges of its own. Its host sends the request with the viewer's token,
//! so RBAC and the audit log apply as for any other client.

use crate::pages::{PageName, parameter};
use runi_api::v1::{
    ApproveRequest, CancelRunRequest, PauseSchedulesRequest, Run, StartRunsRequest,
};

/// A request that a form stands for.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Also a retry or a backfill.
    Start(StartRunsRequest),
    Cancel(CancelRunRequest),
    Pause(PauseSchedulesRequest),
    Approve(ApproveRequest),
}

/// A submitted form.
#[derive(Debug, Clone, PartialEq)]
pub struct ActionForm {
    pub action: Action,
    /// The file name of the page with the form.
    pub back: String,
}

impl ActionForm {
    /// The file name to which forms are posted.
    pub const PATH: &str = "action.html";
    /// In bytes.
    pub const MAX_SIZE: usize = 16 << 10;

    /// Parses a URL-encoded body. `None` if the dashboard has no such form.
    #[must_use]
    pub fn parse(body: &str) -> Option<Self> {
        let field = |name: &str| parameter(body, name).trim().to_owned();
        let is_set = |name: &str| !field(name).is_empty();
        // Without a scenario, the API would apply the request to all of them.
        let scenario = Some(field("scenario")).filter(|name| !name.is_empty());

        let action = match field("action").as_str() {
            "start" => Action::Start(StartRunsRequest {
                workspace: field("workspace"),
                environment: field("environment"),
                scenarios: vec![scenario? + if is_set("downstream") { "+" } else { "" }],
                start: field("start"),
                end: field("end"),
                force: is_set("force"),
                ..StartRunsRequest::default()
            }),
            "cancel" => Action::Cancel(CancelRunRequest { id: field("id") }),
            verb @ ("pause" | "resume") => Action::Pause(PauseSchedulesRequest {
                workspace: field("workspace"),
                environment: field("environment"),
                scenarios: vec![scenario?],
                resume: verb == "resume",
            }),
            verb @ ("approve" | "withdraw") => Action::Approve(ApproveRequest {
                id: field("id"),
                undo: verb == "withdraw",
            }),
            _ => return None,
        };

        // The name is rebuilt, so that a form cannot redirect to another site.
        let back = PageName::parse(&field("back"))?.file();
        Some(Self { action, back })
    }

    /// The relative URL to open after the request has succeeded, and has `started` these runs.
    #[must_use]
    pub fn next_page(&self, started: &[Run]) -> String {
        let retried = match (&self.action, PageName::parse(&self.back)) {
            (Action::Start(request), Some(PageName::Run(_))) => {
                let name = request.scenarios.concat();
                started
                    .iter()
                    .find(|run| run.scenario == name.trim_end_matches('+'))
            }
            _ => None,
        };
        retried.map_or_else(|| self.back.clone(), |run| PageName::Run(&run.id).file())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_cannot_select_all_scenarios_or_redirect_elsewhere() {
        assert!(ActionForm::parse("action=start&scenario=a&back=runs.html").is_some());
        for body in [
            "action=start&scenario=+&back=runs.html",
            "action=pause&back=runs.html",
            "action=start&scenario=a&back=//example.com/index.html",
            "action=apply&back=runs.html",
        ] {
            assert_eq!(ActionForm::parse(body), None, "{body}");
        }
    }
}
