//! The `Link` header of [RFC 8288](https://www.rfc-editor.org/rfc/rfc8288).

use ureq::http::HeaderMap;
use ureq::http::header::LINK;

/// The target of the link with the relation `next`. It can be a relative URL.
#[must_use]
pub fn next_link(headers: &HeaderMap) -> Option<String> {
    let is_next = |parameter: &str| {
        let (name, relations) = parameter.split_once('=').unwrap_or_default();
        name.trim().eq_ignore_ascii_case("rel")
            && relations
                .split([' ', '"', '\'', ','])
                .any(|relation| relation.eq_ignore_ascii_case("next"))
    };

    headers.get_all(LINK).iter().find_map(|header| {
        // A target can contain commas and semicolons, but no angle brackets.
        let header = String::from_utf8_lossy(header.as_bytes());
        let mut links = header.split('<').filter_map(|link| link.split_once('>'));
        let (target, _) = links.find(|(_, parameters)| parameters.split(';').any(is_next))?;
        Some(target.trim().to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_relation_next_counts() {
        for (header, expected) in [
            (
                r#"</1>; rel="prev", </3?a=1,2;b>; rel="next""#,
                Some("/3?a=1,2;b"),
            ),
            ("</3>;REL=Next, </9>;rel=last", Some("/3")),
            (r#"</3>; title="x"; rel="last next""#, Some("/3")),
            (r#"</1>; rel="prev"; title="next""#, None),
        ] {
            let headers = HeaderMap::from_iter([(LINK, header.parse().unwrap())]);
            assert_eq!(next_link(&headers).as_deref(), expected, "{header}");
        }
    }
}
