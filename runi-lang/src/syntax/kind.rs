//! The kinds of tokens and nodes, and the rowan language.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RuniLanguage {}

pub type SyntaxNode = rowan::SyntaxNode<RuniLanguage>;
pub type SyntaxToken = rowan::SyntaxToken<RuniLanguage>;

macro_rules! kinds {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u16)]
        pub enum SyntaxKind { $($(#[$doc])* $name,)* }

        const ALL: &[SyntaxKind] = &[$(SyntaxKind::$name,)*];
    };
}

kinds! {
    /// Spaces, tabs, a byte order mark.
    Whitespace,
    Newline,
    /// `# …` up to the end of the line.
    Comment,
    /// `-- …` or `/* … */` inside SQL.
    SqlComment,
    /// `"""…"""` at the start of a line.
    Docstring,
    /// `Contract:`.
    ContractKw,
    /// `Feature:`.
    FeatureKw,
    /// `Scenario:`.
    ScenarioKw,
    /// `Step:`.
    StepKw,
    /// `Examples:`.
    ExamplesKw,
    /// `become`, alone on a line of an `Examples:` block.
    BecomeKw,
    /// `Given`, `When`, `Then`, `And` or `But` at the start of a line.
    NarrationKw,
    /// Text that the compiler ignores: titles and narration.
    Prose,
    /// `` `…` `` inside narration.
    CodeSpan,
    /// `@name`.
    TagName,
    /// A name or an SQL word.
    Ident,
    /// `$name`.
    Param,
    /// A number with its suffix: `15m`, `1.2.0`.
    Number,
    /// `"…"`.
    DoubleQuoted,
    /// `'…'`.
    SingleQuoted,
    /// `(`.
    LParen,
    /// `)`.
    RParen,
    /// `[` or `{`.
    LBracket,
    /// `]` or `}`.
    RBracket,
    /// `,`.
    Comma,
    /// `:`.
    Colon,
    /// `=`.
    Eq,
    /// `<`.
    Less,
    /// `>`.
    Greater,
    /// `|` of a table row.
    Pipe,
    /// The trimmed text between two pipes.
    Cell,
    Punct,

    Root,
    /// `Feature:` and its docstring.
    Feature,
    /// `Contract:` with its tags and fields.
    Contract,
    /// `Scenario:` with its lines and the tags above it.
    Scenario,
    /// `Step:` with its lines and the tags above it.
    StepDef,
    /// An `Examples:` block.
    Examples,
    /// The prose after a keyword.
    Title,
    /// A name that is declared or used.
    Name,
    /// `@2` after a step's name.
    VersionSuffix,
    /// `(a: t, …)` of a step.
    ParamList,
    /// `a: t = default`.
    ParamDecl,
    /// The default of a parameter.
    Default,
    /// `needs a t, …`.
    Needs,
    /// `gives a t, …`.
    Gives,
    /// `a t` of `needs` and `gives`.
    ColumnDecl,
    Field,
    /// A path into a column, with tags: `address.zip @required`.
    NestedField,
    /// `.name` or `[]` in the path of a nested field.
    PathSegment,
    Type,
    /// The quoted text at the end of a field's line.
    Description,
    /// A tag with its arguments, title and body.
    Tag,
    /// `(…)` after a tag.
    ArgList,
    Arg,
    /// The part of an argument after `=`, or all of it.
    Value,
    /// The quoted title of a tag.
    TagTitle,
    /// An expression, a `select` or an action.
    Body,
    /// `as name`.
    Alias,
    /// `when …` or `otherwise` of a sink.
    Route,
    /// A line of narration.
    Narration,
    /// `Given name` above a table.
    TableName,
    Table,
    TableRow,
    /// Text that could not be parsed.
    Error,
}

impl SyntaxKind {
    /// Whitespace, line ends and comments.
    #[must_use]
    pub fn is_trivia(self) -> bool {
        matches!(self, Self::Whitespace | Self::Newline | Self::Comment)
    }

    /// Whether the token begins an item.
    #[must_use]
    pub fn is_keyword(self) -> bool {
        matches!(
            self,
            Self::ContractKw | Self::FeatureKw | Self::ScenarioKw | Self::StepKw | Self::ExamplesKw
        )
    }
}

impl From<SyntaxKind> for rowan::SyntaxKind {
    fn from(kind: SyntaxKind) -> Self {
        Self(kind as u16)
    }
}

impl rowan::Language for RuniLanguage {
    type Kind = SyntaxKind;

    fn kind_from_raw(raw: rowan::SyntaxKind) -> SyntaxKind {
        ALL.get(usize::from(raw.0))
            .copied()
            .unwrap_or(SyntaxKind::Error)
    }

    fn kind_to_raw(kind: SyntaxKind) -> rowan::SyntaxKind {
        kind.into()
    }
}
