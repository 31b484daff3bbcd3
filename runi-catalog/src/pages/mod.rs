//! Renders the dashboard's HTML pages. They work without JavaScript, and use relative links within
//! one directory, so they also work as static files.

mod cluster;
mod cost;
mod dataset;
mod datasets;
mod files;
mod lineage;
mod parts;
mod runs;

pub use cluster::{HerdRow, herds, nodes};
pub use cost::cost;
pub use dataset::{DatasetHistory, columns, dataset};
pub use datasets::{DatasetRow, datasets};
pub use files::write_all;
pub use runs::{quarantine, run, runs};

use crate::web::POLICY;
use crate::{Catalog, Dataset};
use maud::{DOCTYPE, Markup, html};
use parts::{sentence, time};
use std::time::SystemTime;

/// A static file that the pages load.
pub struct Asset {
    pub name: &'static str,
    /// The media type.
    pub kind: &'static str,
    pub text: &'static str,
}

pub const ASSETS: [Asset; 2] = [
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
];

/// The name of a page. Datasets and runs are named by their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageName<'a> {
    Datasets,
    Dataset(&'a str),
    Columns(&'a str),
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
            Self::Runs => "runs.html".to_owned(),
            Self::Run(id) => format!("run-{id}.html"),
            Self::Quarantine => "quarantine.html".to_owned(),
            Self::Herds => "herds.html".to_owned(),
            Self::Nodes => "nodes.html".to_owned(),
            Self::Cost => "cost.html".to_owned(),
        }
    }
}

/// The menu entries. Static pages have only the first three.
const MENU: [(PageName<'static>, &str); 6] = [
    (PageName::Datasets, "Datasets"),
    (PageName::Runs, "Runs"),
    (PageName::Quarantine, "Quarantine"),
    (PageName::Herds, "Herds"),
    (PageName::Nodes, "Nodes"),
    (PageName::Cost, "Cost"),
];

/// The context in which pages are rendered.
#[derive(Clone, Copy)]
pub struct PageContext<'a> {
    /// The signed-in account. `None` for static files, which cannot handle queries.
    pub viewer: Option<&'a str>,
    pub now: SystemTime,
    /// Whether the viewer may see the datasets of a herd.
    pub shows: &'a dyn Fn(&Catalog, &Dataset) -> bool,
}

impl PageContext<'_> {
    /// Wraps content in the page layout. `section` is the active menu entry.
    fn page(&self, section: PageName<'_>, title: &str, content: &Markup) -> String {
        let menu = MENU
            .iter()
            .take(if self.viewer.is_some() { MENU.len() } else { 3 });
        let body = html! {
            a.skip href="#content" { "Skip to the content" }
            header {
                span.brand { "Runi" }
                nav aria-label="Sections" { ul { @for (name, label) in menu {
                    li { a href=(name.file()) aria-current=[(*name == section).then_some("true")] { (label) } }
                } } }
            }
            main #content { h1 { (title) } (content) }
            footer {
                "As of " (time(self.now))
                @if let Some(viewer) = self.viewer { ", for " a href=(SIGN_IN) { (viewer) } }
            }
        };
        document(title, &body)
    }

    /// Renders a page with only a message, such as that a dataset does not exist.
    #[must_use]
    pub fn message(&self, title: &str, text: &str) -> String {
        self.page(PageName::Run(""), title, &html! { p { (sentence(text)) } })
    }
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

/// Renders the sign-in form. `problem` is why the last token was rejected; `is_signed_in` adds a
/// sign-out button.
#[must_use]
pub fn sign_in(problem: Option<&str>, is_signed_in: bool) -> String {
    let body = html! { main.narrow {
        h1 { "Sign in to Runi" }
        @if let Some(problem) = problem { p.verdict.failed role="alert" { (sentence(problem)) } }
        p { (sentence("`runi cluster auth token --for 8h` prints a token that can only read. \
             `runi dashboard` needs none.")) }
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
