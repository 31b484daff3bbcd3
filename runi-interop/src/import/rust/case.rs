//! Converts names for `rename_all`, by the rules of `serde_derive`.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RenameRule {
    Lower,
    Upper,
    Pascal,
    Camel,
    Snake,
    ScreamingSnake,
    Kebab,
    ScreamingKebab,
}

impl RenameRule {
    /// All cases, with their names in `rename_all`.
    pub(super) const ALL: &'static [(&'static str, Self)] = &[
        ("lowercase", Self::Lower),
        ("UPPERCASE", Self::Upper),
        ("PascalCase", Self::Pascal),
        ("camelCase", Self::Camel),
        ("snake_case", Self::Snake),
        ("SCREAMING_SNAKE_CASE", Self::ScreamingSnake),
        ("kebab-case", Self::Kebab),
        ("SCREAMING-KEBAB-CASE", Self::ScreamingKebab),
    ];

    /// Converts the name of a variant, which is in Pascal case.
    pub(super) fn apply_to_variant(self, name: &str) -> String {
        match self {
            Self::Pascal => name.to_owned(),
            Self::Lower => name.to_ascii_lowercase(),
            Self::Upper => name.to_ascii_uppercase(),
            Self::Camel => change_first(name, char::to_ascii_lowercase),
            Self::Snake => {
                let mut out = String::new();
                for (at, c) in name.char_indices() {
                    if at > 0 && c.is_uppercase() {
                        out.push('_');
                    }
                    out.push(c.to_ascii_lowercase());
                }
                out
            }
            Self::ScreamingSnake => Self::Snake.apply_to_variant(name).to_ascii_uppercase(),
            Self::Kebab => Self::Snake.apply_to_variant(name).replace('_', "-"),
            Self::ScreamingKebab => Self::ScreamingSnake
                .apply_to_variant(name)
                .replace('_', "-"),
        }
    }

    /// Converts the name of a field, which is in snake case.
    pub(super) fn apply_to_field(self, name: &str) -> String {
        match self {
            Self::Lower | Self::Snake => name.to_owned(),
            Self::Upper | Self::ScreamingSnake => name.to_ascii_uppercase(),
            Self::Pascal => name
                .split('_')
                .map(|word| change_first(word, char::to_ascii_uppercase))
                .collect(),
            Self::Camel => {
                change_first(&Self::Pascal.apply_to_field(name), char::to_ascii_lowercase)
            }
            Self::Kebab => name.replace('_', "-"),
            Self::ScreamingKebab => name.to_ascii_uppercase().replace('_', "-"),
        }
    }
}

fn change_first(name: &str, change: fn(&char) -> char) -> String {
    let mut chars = name.chars();
    chars.next().map_or_else(String::new, |first| {
        change(&first).to_string() + chars.as_str()
    })
}

#[cfg(test)]
mod tests {
    use super::RenameRule;

    /// The table of serde's own tests.
    #[test]
    fn names_are_converted_like_serde() {
        let all = |of: &dyn Fn(RenameRule) -> String| {
            RenameRule::ALL
                .iter()
                .map(|(_, case)| of(*case))
                .collect::<Vec<_>>()
        };
        let variant = |name: &str| all(&|case| case.apply_to_variant(name));
        let field = |name: &str| all(&|case| case.apply_to_field(name));

        assert_eq!(
            variant("VeryTasty"),
            [
                "verytasty",
                "VERYTASTY",
                "VeryTasty",
                "veryTasty",
                "very_tasty",
                "VERY_TASTY",
                "very-tasty",
                "VERY-TASTY"
            ]
        );
        assert_eq!(
            variant("Z42"),
            ["z42", "Z42", "Z42", "z42", "z42", "Z42", "z42", "Z42"]
        );

        assert_eq!(
            field("very_tasty"),
            [
                "very_tasty",
                "VERY_TASTY",
                "VeryTasty",
                "veryTasty",
                "very_tasty",
                "VERY_TASTY",
                "very-tasty",
                "VERY-TASTY"
            ]
        );
        assert_eq!(
            field("z42"),
            ["z42", "Z42", "Z42", "z42", "z42", "Z42", "z42", "Z42"]
        );
    }
}
