//! Generates the static site, which works from any web server or from disk.

use crate::FILES;
use crate::html::{content, file_of, top};
use crate::page::{DocPage, PAGES, parser};
use crate::search::weight;
use maud::{DOCTYPE, html};
use pulldown_cmark::{Event, Tag, TagEnd};
use serde_json::{Value, json};

/// The site's index page.
pub const START: &str = "index.html";

/// A heading of `docs/README.md`, with the first link of each item below it.
struct NavChapter {
    title: String,
    /// The target file and label of each link.
    links: Vec<(String, String)>,
}

/// Renders the site, and returns the path and contents of each file. The output is deterministic.
#[must_use]
pub fn site() -> Vec<(String, Vec<u8>)> {
    let chapters = chapters();
    let pages = PAGES
        .iter()
        .map(|page| (file_of(page.path), render(page, &chapters).into_bytes()));
    let others = FILES
        .iter()
        .filter(|(path, _)| !path.ends_with(".md"))
        .map(|(path, bytes)| ((*path).to_owned(), bytes.to_vec()));
    let assets = [
        ("site.css", include_str!("site.css").to_owned()),
        ("site.js", include_str!("site.js").to_owned()),
        ("sections.js", sections()),
    ];
    assets
        .into_iter()
        .map(|(name, text)| (name.to_owned(), text.into_bytes()))
        .chain(pages)
        .chain(others)
        .collect()
}

/// The search index. It is a script, because `file:` pages cannot fetch other files.
fn sections() -> String {
    let all = PAGES.iter().flat_map(|page| &page.sections);
    let all: Value = all
        .map(|section| {
            json!([
                file_of(&section.address),
                section.page,
                section.heading,
                section.text,
                weight(section),
                section.is_superseded
            ])
        })
        .collect();
    format!("window.sections = {all};\n")
}

fn chapters() -> Vec<NavChapter> {
    let markdown = PAGES
        .iter()
        .find(|page| page.path == "README.md")
        .map_or("", |page| &page.markdown);
    let mut events = parser(markdown).peekable();
    let mut chapters = Vec::<NavChapter>::new();
    let text = |events: &mut dyn Iterator<Item = Event<'_>>| -> String {
        let inside = events
            .take_while(|event| !matches!(event, Event::End(TagEnd::Link | TagEnd::Heading(_))));
        inside
            .filter_map(|event| {
                if let Event::Text(text) | Event::Code(text) = event {
                    Some(text.into_string())
                } else {
                    None
                }
            })
            .collect()
    };

    while let Some(event) = events.next() {
        match (event, events.peek(), chapters.last_mut()) {
            (Event::Start(Tag::Heading { .. }), ..) => chapters.push(NavChapter {
                title: text(&mut events),
                links: Vec::new(),
            }),
            (
                Event::Start(Tag::Item),
                Some(Event::Start(Tag::Link { dest_url, .. })),
                Some(chapter),
            ) if !dest_url.starts_with("../") => {
                chapter.links.push((file_of(dest_url), text(&mut events)));
            }
            _ => {}
        }
    }

    chapters.retain(|chapter| !chapter.links.is_empty());
    chapters
}

fn render(page: &DocPage, chapters: &[NavChapter]) -> String {
    let top = top(page);
    let own = file_of(page.path);
    // The navigation lists error codes and decisions only by their index.
    let listed = match page.path.split_once('/') {
        Some((directory @ ("errors" | "adr"), _)) => format!("{directory}/{START}"),
        _ => own.clone(),
    };

    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (page.title()) " · Runi" }
                link rel="stylesheet" href={ (top) "site.css" };
                script defer src={ (top) "site.js" } {}
            }
            body {
                header {
                    a.brand href={ (top) (START) } { "Runi" }
                    small { (env!("CARGO_PKG_VERSION")) }
                    a.contents href="#all-pages" { "All pages" }
                    form role="search" hidden { input type="search" aria-label="Search the documentation" placeholder="Search (press /)"; }
                }
                main { section #results aria-live="polite" hidden {} article { (content(page)) } }
                nav #all-pages aria-label="All pages" {
                    @for chapter in chapters {
                        details open[chapter.links.iter().any(|(file, _)| *file == listed)] {
                            summary { (chapter.title) }
                            ul { @for (file, text) in &chapter.links {
                                li {
                                    a href={ (top) (file) } aria-current=[(*file == own).then_some("page")] { (text) }
                                    @if *file == own {
                                        ul { @for section in page.sections.iter().filter(|section| section.level == 2) {
                                            li { a href={ "#" (section.anchor) } { (section.heading) } }
                                        } }
                                    }
                                }
                            } }
                        }
                    }
                }
            }
        }
    };
    markup.into_string()
}
