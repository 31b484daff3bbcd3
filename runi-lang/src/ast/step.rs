//! Steps of scenarios, and reusable steps.

use super::{ExamplesBlock, ModuleTag, Spanned, SpannedSql, TagArgs, TitledSql};
use rowan::TextRange;
use runi_model::contract::{AcceptedChange, OnFail, PrivacyRelease};
use runi_model::ir::{MinGroup, ResourceRequest};
use runi_model::types::DataType;
use std::fmt;

/// A step of a scenario: an inline step with a body, or a use of a reusable step.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StepUse {
    /// `name=`, without `@version`.
    pub name: Spanned<String>,
    /// `name=X@2`.
    pub version: Option<Spanned<u32>>,
    /// `domain=`.
    pub domain: Option<Spanned<String>>,
    /// `from=`.
    pub from: Option<Spanned<String>>,
    /// `as name`.
    pub alias: Option<Spanned<String>>,
    /// The other arguments: the parameters of a reusable step.
    pub args: TagArgs,
    /// Empty for a use of a reusable step.
    pub body: StepBody,
    pub on_fail: Option<Spanned<OnFail>>,
    /// `@contract(Name)`: the contract that the rows after this step must satisfy.
    pub contract: Option<Spanned<String>>,
    pub releases: Vec<Spanned<PrivacyRelease>>,
    pub min_group: Option<Spanned<MinGroup>>,
    /// The resource request of this step's slice.
    pub resources: Option<Spanned<ResourceRequest>>,
    /// `@materialize(…)`: the arguments of the sink that stores its rows.
    pub materialize: Option<Spanned<TagArgs>>,
    /// The `@step(…)` tag. Without one, the empty range before the body.
    pub range: TextRange,
}

impl StepUse {
    /// The name of its view.
    #[must_use]
    pub fn view(&self) -> &str {
        &self.alias.as_ref().unwrap_or(&self.name).value
    }
}

/// `Step: Name(param: type) needs … gives …`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepDef {
    pub name: Spanned<String>,
    /// `@2`.
    pub version: Option<Spanned<u32>>,
    pub range: TextRange,
    pub doc: String,
    pub module: ModuleTag,
    pub accepted: Vec<Spanned<AcceptedChange>>,
    pub params: Vec<StepParam>,
    /// `needs name type, …`.
    pub needs: Vec<(Spanned<String>, Spanned<DataType>)>,
    /// `gives name type, …`.
    pub gives: Vec<(Spanned<String>, Spanned<DataType>)>,
    pub body: StepBody,
    pub on_fail: Option<Spanned<OnFail>>,
    pub examples: Vec<ExamplesBlock>,
}

impl StepDef {
    /// `Name` or `Name@2`.
    #[must_use]
    pub fn display_name(&self) -> String {
        match &self.version {
            Some(version) => format!("{}@{}", self.name.value, version.value),
            None => self.name.value.clone(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StepParam {
    /// Without `$`.
    pub name: Spanned<String>,
    pub ty: Spanned<ParamType>,
    /// `= value`.
    pub default: Option<Spanned<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParamType {
    Value(DataType),
    /// A column of the input that has this type.
    Column(DataType),
    /// A view that satisfies this contract.
    Table(String),
}

impl fmt::Display for ParamType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value(ty) => write!(f, "{ty}"),
            Self::Column(ty) => write!(f, "column<{ty}>"),
            Self::Table(contract) => write!(f, "table<{contract}>"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StepBody {
    /// The `@when` conditions. A row is chosen if all are true.
    pub when: Vec<TitledSql>,
    /// The `@then` conditions. A row that violates one of them is handled by `on_fail`.
    pub then: Vec<TitledSql>,
    /// The `@do` blocks, in order.
    pub actions: Vec<DoBlock>,
}

impl StepBody {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.when.is_empty() && self.then.is_empty() && self.actions.is_empty()
    }

    pub fn sql(&self) -> impl Iterator<Item = &SpannedSql> {
        let conditions = self
            .when
            .iter()
            .chain(&self.then)
            .map(|condition| &condition.sql);
        conditions.chain(self.actions.iter().flat_map(|block| match &block.action {
            StepAction::Assign(assignments) => assignments.iter().map(|(_, sql)| sql).collect(),
            StepAction::DropWhere(sql) | StepAction::KeepWhere(sql) | StepAction::Query(sql) => {
                vec![sql]
            }
            StepAction::Rename(_)
            | StepAction::DropColumns(_)
            | StepAction::KeepColumns(_)
            | StepAction::Broken => Vec::new(),
        }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DoBlock {
    pub title: Option<Spanned<String>>,
    pub action: StepAction,
    /// The range of the body.
    pub range: TextRange,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepAction {
    /// `column = expression, …`; a target may be `$param`.
    Assign(Vec<(Spanned<String>, SpannedSql)>),
    /// `rename a to b, …`.
    Rename(Vec<(Spanned<String>, Spanned<String>)>),
    /// `drop a, b`.
    DropColumns(Vec<Spanned<String>>),
    /// `keep a, b`.
    KeepColumns(Vec<Spanned<String>>),
    /// `drop where e`.
    DropWhere(SpannedSql),
    /// `keep where e`.
    KeepWhere(SpannedSql),
    /// `select …` or `with …`.
    Query(SpannedSql),
    /// An action that could not be read and was reported.
    Broken,
}
