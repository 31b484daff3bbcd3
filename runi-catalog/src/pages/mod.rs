//! Renders the dashboard's HTML pages. They use relative links within one directory, so they also
//! work as static files. Scripts only add live updates and navigation in the graph.

mod charts;
mod cluster;
mod cost;
mod dataset;
mod datasets;
mod forms;
mod graph;
mod intervals;
mod lineage;
mod parts;
mod plans;
mod run;
mod runs;

pub use cluster::{HerdRow, herds, nodes};
pub use cost::cost;
pub use dataset::{DatasetHistory, PauseState, dataset};
pub use plans::{PendingPlan, plans};
pub use run::{LogTail, RunDetails, run};
pub use runs::{RunFilter, runs};

use crate::action::{Action, ActionForm};
use crate::status::{Allows, DatasetRow, RatedCatalog};
use crate::web::POLICY;
use maud::{DOCTYPE, Markup, html};
use parts::{sentence, time};
use runi_lang::workspace::Permission;
use std::time::SystemTime;

/// The number of runs that the page of a dataset needs.
pub const RUNS_IN_CHARTS: usize = 60;
/// A larger graph is only shown by group.
pub(crate) const MAX_GRAPH_NODES: usize = 2000;

/// A static file that the pages load.
pub struct Asset {
    pub name: &'static str,
    /// The media type.
    pub kind: &'static str,
    pub text: &'static str,
}

pub const ASSETS: [Asset; 3] = [
    Asset {
        name: "runi.css",
        kind: "text/css; charset=utf-8",
        text: include_str!("runi.css"),
    },
    Asset {
        name: "runi.js",
        kind: "text/javascript; charset=utf-8",
        text: include_str!("runi.js"),
    },
    Asset {
        name: "graph.js",
        kind: "text/javascript; charset=utf-8",
        text: include_str!("graph.js"),
    },
];

/// The name of a page. Datasets and runs are named by their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageName<'a> {
    Datasets,
    Dataset(&'a str),
    Columns(&'a str),
    /// The lineage of a catalog or of one group. An empty id means the first catalog.
    Graph(&'a str),
    /// The lineage between the groups of a catalog.
    Groups(&'a str),
    Intervals,
    Plans,
    Runs,
    Run(&'a str),
    Quarantine,
    Herds,
    Nodes,
    Cost,
}

impl<'a> PageName<'a> {
    /// Parses a file name such as `runs.html`. An empty name means the index page.
    #[must_use]
    pub fn parse(file: &'a str) -> Option<Self> {
        let stem = if file.is_empty() {
            "index"
        } else {
            file.strip_suffix(".html")?
        };
        let is_id = |id: &str| {
            id.len() >= 16
                && id
                    .bytes()
                    .all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        };

        Some(match stem.split_once('-').unwrap_or((stem, "")) {
            ("index", "") => Self::Datasets,
            ("graph", id) if id.is_empty() || is_id(id) => Self::Graph(id),
            ("groups", id) if is_id(id) => Self::Groups(id),
            ("intervals", "") => Self::Intervals,
            ("plans", "") => Self::Plans,
            ("runs", "") => Self::Runs,
            ("quarantine", "") => Self::Quarantine,
            ("herds", "") => Self::Herds,
            ("nodes", "") => Self::Nodes,
            ("cost", "") => Self::Cost,
            ("dataset", id) if is_id(id) => Self::Dataset(id),
            ("columns", id) if is_id(id) => Self::Columns(id),
            ("run", id) if is_id(id) => Self::Run(id),
            _ => return None,
        })
    }

    #[must_use]
    pub fn file(self) -> String {
        match self {
            Self::Datasets => "index.html".to_owned(),
            Self::Dataset(id) => format!("dataset-{id}.html"),
            Self::Columns(id) => format!("columns-{id}.html"),
            Self::Graph("") => "graph.html".to_owned(),
            Self::Graph(id) => format!("graph-{id}.html"),
            Self::Groups(id) => format!("groups-{id}.html"),
            Self::Intervals => "intervals.html".to_owned(),
            Self::Plans => "plans.html".to_owned(),
            Self::Runs => "runs.html".to_owned(),
            Self::Run(id) => format!("run-{id}.html"),
            Self::Quarantine => "quarantine.html".to_owned(),
            Self::Herds => "herds.html".to_owned(),
            Self::Nodes => "nodes.html".to_owned(),
            Self::Cost => "cost.html".to_owned(),
        }
    }
}

/// The menu entries that every dashboard has, and those of a cluster.
const MENU: [(PageName<'static>, &str); 5] = [
    (PageName::Datasets, "Datasets"),
    (PageName::Graph(""), "Lineage"),
    (PageName::Intervals, "Intervals"),
    (PageName::Runs, "Runs"),
    (PageName::Quarantine, "Quarantine"),
];
const CLUSTER_MENU: [(PageName<'static>, &str); 4] = [
    (PageName::Plans, "Plans"),
    (PageName::Herds, "Herds"),
    (PageName::Nodes, "Nodes"),
    (PageName::Cost, "Cost"),
];

/// How the pages reach a browser.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosting<'a> {
    /// Static files, which can neither answer queries nor change.
    Files,
    /// `runi dashboard` in a workspace. `problem` says why the pages may be out of date.
    Local {
        problem: Option<&'a str>,
    },
    Cluster {
        account: &'a str,
    },
}

/// The context in which pages are rendered.
#[derive(Clone, Copy)]
pub struct PageContext<'a> {
    pub hosting: Hosting<'a>,
    pub now: SystemTime,
    pub allows: Allows<'a>,
}

/// How often an open page reloads its content.
#[derive(Debug, Clone, Copy)]
enum Refresh {
    Never,
    Slow,
    /// For a page that shows an active run.
    Fast,
}

impl Refresh {
    fn fast_if(is_active: bool) -> Self {
        if is_active { Self::Fast } else { Self::Slow }
    }

    fn seconds(self) -> Option<u32> {
        match self {
            Self::Never => None,
            Self::Slow => Some(4),
            Self::Fast => Some(1),
        }
    }
}

impl PageContext<'_> {
    fn is_served(&self) -> bool {
        self.hosting != Hosting::Files
    }

    fn is_cluster(&self) -> bool {
        matches!(self.hosting, Hosting::Cluster { .. })
    }

    fn shows(&self, row: &DatasetRow<'_>) -> bool {
        row.allows(self.allows, Permission::ReadCatalog)
    }

    fn shows_runs(&self, row: &DatasetRow<'_>) -> bool {
        row.allows(self.allows, Permission::ReadRuns)
    }

    /// Wraps content in the page layout. `section` is the active menu entry.
    fn page(
        &self,
        section: PageName<'_>,
        title: &str,
        refresh: Refresh,
        content: &Markup,
    ) -> String {
        let menu = MENU
            .iter()
            .chain(CLUSTER_MENU.iter().filter(|_| self.is_cluster()));
        let refresh = refresh.seconds().filter(|_| self.is_served());

        let body = html! {
            a.skip href="#content" { "Skip to the content" }
            header {
                span.brand { "Runi" }
                nav aria-label="Sections" { ul { @for (name, label) in menu {
                    li { a href=(name.file()) aria-current=[(*name == section).then_some("true")] { (label) } }
                } } }
                @if refresh.is_some() { p #connection.badge.failed role="alert" hidden {} }
            }
            main #content data-refresh=[refresh] {
                h1 { (title) }
                @if let Hosting::Local { problem: Some(problem) } = self.hosting {
                    p.verdict.warning { (sentence(problem)) }
                }
                (content)
            }
            footer {
                "As of " (time(self.now))
                @if let Hosting::Cluster { account } = self.hosting { ", for " a href=(SIGN_IN) { (account) } }
            }
        };
        document(title, &body)
    }

    /// Renders a page with only a message, such as that a dataset does not exist.
    #[must_use]
    pub fn message(&self, title: &str, text: &str) -> String {
        self.page(
            PageName::Run(""),
            title,
            Refresh::Never,
            &html! { p { (sentence(text)) } },
        )
    }
}

/// Renders a page that needs nothing but the catalogs. `None` for other pages, and for an id that
/// does not exist or that the viewer may not see.
#[must_use]
pub fn of_catalogs(
    site: &PageContext<'_>,
    name: PageName<'_>,
    query: &str,
    catalogs: &[RatedCatalog],
) -> Option<String> {
    let rows = || -> Vec<DatasetRow<'_>> {
        let all = catalogs.iter().flat_map(RatedCatalog::rows);
        all.filter(|row| site.shows(row)).collect()
    };

    match name {
        PageName::Datasets => Some(datasets::datasets(site, &rows(), query)),
        PageName::Quarantine => Some(runs::quarantine(site, &rows())),
        PageName::Intervals => Some(intervals::overview(site, &rows(), query)),
        PageName::Graph(id) => graph::datasets(site, catalogs, id),
        PageName::Groups(id) => graph::groups(site, catalogs, id),
        PageName::Columns(id) => {
            let row = catalogs.iter().find_map(|rated| rated.find(id))?;
            site.shows(&row).then(|| dataset::columns(site, row))
        }
        _ => None,
    }
}

/// The file names of the pages that describe a catalog and its datasets.
pub(crate) fn catalog_files(site: &PageContext<'_>, rated: &RatedCatalog) -> Vec<String> {
    let lists = [
        PageName::Datasets,
        PageName::Intervals,
        PageName::Quarantine,
    ];
    let ids = rated.catalog.datasets.iter().map(|dataset| &dataset.id);
    let of_datasets = ids.flat_map(|id| [PageName::Dataset(id), PageName::Columns(id)]);

    let files = lists.into_iter().chain(of_datasets).map(PageName::file);
    files.chain(graph::files(site, rated)).collect()
}

/// The file name of the sign-in page.
pub const SIGN_IN: &str = "account.html";

fn document(title: &str, body: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta http-equiv="Content-Security-Policy" content=(POLICY);
                title { (title) " · Runi" }
                link rel="icon" href="data:,";
                link rel="stylesheet" href="runi.css";
                script src="runi.js" defer {}
                script src="graph.js" defer {}
            }
            body { (body) }
        }
    };
    page.into_string()
}

/// Renders a message page without a menu, for viewers who lack access.
#[must_use]
pub fn notice(title: &str, text: &str) -> String {
    document(
        title,
        &html! { main.narrow { h1 { (title) } p { (sentence(text)) } } },
    )
}

/// Renders the error of an action, with a link to the page of its form.
#[must_use]
pub fn action_failed(text: &str, form: &ActionForm) -> String {
    let includes_downstream =
        matches!(&form.action, Action::Start(request) if request.scenarios.concat().ends_with('+'));
    let body = html! { main.narrow {
        h1 { "The request failed" }
        p.verdict.failed role="alert" { (sentence(text)) }
        @if includes_downstream { p { "If this is about a downstream scenario, clear “Include downstream” and try again." } }
        p { a href=(form.back) { "Go back" } }
    } };
    document("The request failed", &body)
}

/// Renders the sign-in form. `problem` is why the last token was rejected; `is_signed_in` adds a
/// sign-out button.
#[must_use]
pub fn sign_in(problem: Option<&str>, is_signed_in: bool) -> String {
    let body = html! { main.narrow {
        h1 { "Sign in to Runi" }
        @if let Some(problem) = problem { p.verdict.failed role="alert" { (sentence(problem)) } }
        p { (sentence("`runi cluster auth token --for 8h` prints a read-only token. To use the \
             actions too, add `--can read --can start:runs --can cancel:runs --can pause:schedules \
             --can approve:plans`. `runi dashboard` needs no token.")) }
        form method="post" action=(SIGN_IN) {
            label for="token" { "Token" }
            input #token name="token" type="password" autocomplete="off" required;
            button { "Sign in" }
        }
        @if is_signed_in {
            form method="post" action=(SIGN_IN) { button { "Sign out" } a href=(PageName::Datasets.file()) { "Back to the datasets" } }
        }
    } };
    document("Sign in", &body)
}

/// Extracts a parameter from a query string such as `find=orders&page=2`. Empty if it is missing.
#[must_use]
pub fn parameter(query: &str, name: &str) -> String {
    url::form_urlencoded::parse(query.as_bytes())
        .find(|(key, _)| key == name)
        .map(|(_, value)| value.into_owned())
        .unwrap_or_default()
}
