//! Splits documentation pages into sections.

use crate::FILES;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::LazyLock;

pub(crate) struct DocPage {
    /// The path relative to `docs`, such as `errors/E0102.md`.
    pub(crate) path: &'static str,
    pub(crate) markdown: String,
    pub(crate) sections: Vec<DocSection>,
}

/// A heading, with the text up to the next one.
#[derive(Debug, Serialize)]
pub struct DocSection {
    /// The link target, such as `guides/streams.md#sources`. A page's first section has no anchor.
    pub address: String,
    /// The title of its page.
    pub page: String,
    pub heading: String,
    /// Plain text on one line.
    pub text: String,
    /// The heading level. 1 is the page title.
    #[serde(skip)]
    pub(crate) level: usize,
    #[serde(skip)]
    pub(crate) anchor: String,
    /// Whether its page is a decision record that later ones have replaced entirely.
    #[serde(skip)]
    pub(crate) is_superseded: bool,
    /// The byte offset in the page's Markdown.
    #[serde(skip)]
    start: usize,
}

pub(crate) static PAGES: LazyLock<Vec<DocPage>> = LazyLock::new(|| {
    let documents = FILES.iter().filter(|(path, _)| path.ends_with(".md"));
    let mut pages: Vec<DocPage> = documents
        .map(|(path, bytes)| DocPage::new(path, String::from_utf8_lossy(bytes).into_owned()))
        .collect();
    // `docs/errors` has no index page of its own.
    let errors = pages.iter().filter_map(|page| {
        Some(format!(
            "- [{}]({})\n",
            page.title(),
            page.path.strip_prefix("errors/")?
        ))
    });
    let list = format!(
        "# Error codes\n\n`runi explain CODE` prints these pages, too.\n\n{}",
        errors.collect::<String>()
    );
    pages.push(DocPage::new("errors/README.md", list));
    pages
});

pub(crate) fn parser(markdown: &str) -> Parser<'_> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES)
}

impl DocPage {
    fn new(path: &'static str, markdown: String) -> Self {
        let is_superseded = path.starts_with("adr/") && markdown.contains("\nStatus: superseded");
        let (mut sections, mut in_heading) = (Vec::<DocSection>::new(), false);
        for (event, range) in parser(&markdown).into_offset_iter() {
            match (event, sections.last_mut()) {
                (Event::Start(Tag::Heading { level, .. }), _) => {
                    let [address, page, heading, text, anchor] = Default::default();
                    sections.push(DocSection {
                        address,
                        page,
                        heading,
                        text,
                        level: level as usize,
                        anchor,
                        is_superseded,
                        start: range.start,
                    });
                    in_heading = true;
                }
                (Event::End(TagEnd::Heading(_)), _) => in_heading = false,
                (Event::Text(text) | Event::Code(text), Some(section)) if in_heading => {
                    section.heading += &text
                }
                (Event::Text(text) | Event::Code(text), Some(section)) => section.text += &text,
                (Event::End(TagEnd::Link | TagEnd::Emphasis | TagEnd::Strong), _) => {}
                (Event::End(_) | Event::SoftBreak | Event::HardBreak, Some(section)) => {
                    section.text.push(' ')
                }
                _ => {}
            }
        }

        let title = sections
            .first()
            .map(|first| first.heading.clone())
            .unwrap_or_default();
        let mut taken = BTreeMap::new();
        for section in &mut sections {
            section.anchor = anchor(&section.heading, &mut taken);
            section.address = if section.level == 1 {
                path.to_owned()
            } else {
                format!("{path}#{}", section.anchor)
            };
            section.page.clone_from(&title);
            section.text = section
                .text
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ");
        }

        Self {
            path,
            markdown,
            sections,
        }
    }

    pub(crate) fn title(&self) -> &str {
        self.sections
            .first()
            .map_or(self.path, |first| &first.heading)
    }
}

/// The GitHub-style anchor for a heading. `taken` counts earlier anchors on the page.
fn anchor(heading: &str, taken: &mut BTreeMap<String, usize>) -> String {
    let anchor = heading
        .to_lowercase()
        .replace(' ', "-")
        .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "");
    match *taken
        .entry(anchor.clone())
        .and_modify(|count| *count += 1)
        .or_default()
    {
        0 => anchor,
        count => format!("{anchor}-{count}"),
    }
}

/// The Markdown of the section at this [`DocSection::address`], including its subsections.
#[must_use]
pub fn read(address: &str) -> Option<&'static str> {
    let page = PAGES
        .iter()
        .find(|page| address.split('#').next() == Some(page.path))?;
    let mut rest = page
        .sections
        .iter()
        .skip_while(|section| section.address != address);
    let first = rest.next()?;
    let end = rest
        .find(|next| next.level <= first.level)
        .map_or(page.markdown.len(), |next| next.start);
    page.markdown.get(first.start..end)
}
