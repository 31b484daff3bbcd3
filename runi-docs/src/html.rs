//! Renders Markdown to HTML, and rewrites links for the site.

use crate::page::{DocPage, parser};
use maud::{Markup, PreEscaped, html};
use pulldown_cmark::{CodeBlockKind, Event, Tag, TagEnd};
use regex::Regex;
use std::sync::LazyLock;

/// Maps a path or link in `docs` to its file in the site.
pub(crate) fn file_of(address: &str) -> String {
    let address = if address.ends_with('/') {
        format!("{address}README.md")
    } else {
        address.to_owned()
    };
    address
        .replacen("README.md", "index.md", 1)
        .replacen(".md", ".html", 1)
}

/// The relative path from a page to the site root.
pub(crate) fn top(page: &DocPage) -> String {
    "../".repeat(page.path.matches('/').count())
}

/// Rewrites a link. One that leaves `docs` points to the repository, or is `None` if this build has
/// no repository URL.
fn target(page: &DocPage, link: &str) -> Option<String> {
    match link.strip_prefix(&format!("../{}", top(page))) {
        _ if link.contains("://") => Some(link.to_owned()),
        Some(path) => runi_model::release::file_url(path),
        None => Some(file_of(link)),
    }
}

pub(crate) fn content(page: &DocPage) -> Markup {
    let mut events = parser(&page.markdown);
    let mut sections = page.sections.iter();
    let mut changed = Vec::new();
    while let Some(event) = events.next() {
        match event {
            Event::Start(Tag::Heading {
                level,
                classes,
                attrs,
                ..
            }) => {
                let id = sections
                    .next()
                    .map(|section| section.anchor.as_str().into());
                changed.push(Event::Start(Tag::Heading {
                    level,
                    id,
                    classes,
                    attrs,
                }));
            }
            Event::Start(Tag::Link {
                link_type,
                dest_url,
                title,
                id,
            }) => {
                let Some(url) = target(page, &dest_url) else {
                    // Keep the text without the link.
                    let is_inside = |event: &Event<'_>| *event != Event::End(TagEnd::Link);
                    changed.extend(events.by_ref().take_while(is_inside));
                    continue;
                };
                changed.push(Event::Start(Tag::Link {
                    link_type,
                    dest_url: url.into(),
                    title,
                    id,
                }));
            }
            Event::Start(Tag::CodeBlock(kind)) => {
                let code: String = events
                    .by_ref()
                    .map_while(|event| {
                        if let Event::Text(text) = event {
                            Some(text.into_string())
                        } else {
                            None
                        }
                    })
                    .collect();
                let info = if let CodeBlockKind::Fenced(info) = &kind {
                    info
                } else {
                    ""
                };
                changed.push(Event::Html(code_block(info, &code).into_string().into()));
            }
            // Wide tables scroll horizontally, also by keyboard.
            Event::Start(Tag::Table(_)) => changed.extend([
                Event::Html("<div class=\"table\" tabindex=\"0\">".into()),
                event,
            ]),
            Event::End(TagEnd::Table) => changed.extend([event, Event::Html("</div>".into())]),
            event => changed.push(event),
        }
    }

    let mut text = String::new();
    pulldown_cmark::html::push_html(&mut text, changed.into_iter());
    // A screen reader would announce an empty header cell.
    PreEscaped(text.replace("<th></th>", "<td></td>"))
}

/// Renders a code block. `info` holds the language and an optional `file=PATH`.
fn code_block(info: &str, code: &str) -> Markup {
    let file = info.split(' ').find_map(|word| {
        word.strip_prefix("file=")
            .map(str::to_owned)
            .or_else(|| Some(format!("at the end of {}", word.strip_prefix("append=")?)))
    });
    html! {
        figure {
            @if let Some(file) = file { figcaption { (file) } }
            pre tabindex="0" { code {
                @for (class, text) in highlighted(info.split(' ').next().unwrap_or_default(), code) {
                    @if let Some(class) = class { span class=(class) { (text) } } @else { (text) }
                }
            } }
        }
    }
}

/// Splits code into spans. The name of each capture group is a CSS class.
fn highlighted<'c>(language: &str, code: &'c str) -> Vec<(Option<&'static str>, &'c str)> {
    const RUNI: &str = concat!(
        r#"(?<text>"""[^"]*"""|"[^"\n]*")"#,
        "|(?<comment>(?:^| )# .*)",
        r"|(?<tag>@\w+)",
        "|(?<word>^ *(?:(?:Feature|Scenario|Contract|Step|Examples):",
        r"|(?:Given|When|Then|And|become)\b))"
    );
    const LANGUAGES: [(&[&str], &str); 4] = [
        (&["dsl", "contract"], RUNI),
        (
            &["toml", "herd", "ini", "sh", "python", "yaml"],
            r#"(?<text>"[^"\n]*")|(?<comment>(?:^| )# .*)|(?<word>^\[.*\]$|^runi\b)"#,
        ),
        (&["console"], r"(?<word>^\$ .*)"),
        (&["diff"], r"(?<text>^\+.*)|(?<tag>^-.*)"),
    ];
    static PATTERNS: LazyLock<[Option<Regex>; 4]> =
        LazyLock::new(|| LANGUAGES.map(|(_, pattern)| Regex::new(&format!("(?m){pattern}")).ok()));

    let pattern = LANGUAGES
        .iter()
        .zip(&*PATTERNS)
        .find(|((names, _), _)| names.contains(&language))
        .and_then(|(_, pattern)| pattern.as_ref());

    let (mut pieces, mut at) = (Vec::new(), 0);
    for groups in pattern
        .into_iter()
        .flat_map(|pattern| pattern.captures_iter(code))
    {
        for (class, found) in ["text", "comment", "tag", "word"]
            .into_iter()
            .filter_map(|class| Some((class, groups.name(class)?)))
        {
            pieces.extend([
                (None, code.get(at..found.start()).unwrap_or_default()),
                (Some(class), found.as_str()),
            ]);
            at = found.end();
        }
    }
    pieces.push((None, code.get(at..).unwrap_or_default()));
    pieces
}
