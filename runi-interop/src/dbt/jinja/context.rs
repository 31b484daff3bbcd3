//! The names that dbt gives to a template: `ref`, `var`, `adapter`, packages and macros.
//!
//! See the [dbt Jinja functions](https://docs.getdbt.com/reference/dbt-jinja-functions).

use super::library::ENTRY;
use super::values::{self, DbtRelation, error};
use super::{JinjaSession, lock};
use minijinja::value::{Enumerator, Object, ObjectRepr};
use minijinja::{Error, State, Value};
use runi_model::sql::quote_name;
use std::sync::Arc;

/// How deeply macros may call each other.
const MAX_DEPTH: usize = 40;

pub(super) const FUNCTIONS: &[&str] = &[
    "ref",
    "source",
    "config",
    "var",
    "env_var",
    "doc",
    "is_incremental",
    "return",
    "render",
    "log",
    "print",
    "run_query",
    "statement",
    "load_result",
    "load_relation",
    "__mutable",
    "__relation",
];

/// The global names of a template in a package.
#[derive(Debug, Clone)]
pub(super) struct JinjaGlobals {
    pub(super) session: Arc<JinjaSession>,
    pub(super) package: String,
}

impl Object for JinjaGlobals {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let name = key.as_str()?;
        let library = &self.session.library;
        let named = |what| Some(self.named(what));

        match name {
            _ if FUNCTIONS.contains(&name) => named(CallableKind::Function(name.to_owned())),
            "execute" => Some(Value::from(true)),
            "project_name" => Some(Value::from(&library.project)),
            "target" => Some(Value::from_object(JinjaTarget(Arc::clone(&self.session)))),
            "this" => {
                let this = lock(&self.session.run).this;
                self.relation(this)
            }
            "adapter" | "exceptions" => named(CallableKind::Namespace(name.to_owned())),
            _ => match [self.package.as_str(), &library.project, "dbt"]
                .into_iter()
                .find(|package| library.find(package, name).is_some())
            {
                Some(package) => named(CallableKind::Macro(package.to_owned(), name.to_owned())),
                None if library.has_package(name) => {
                    named(CallableKind::Namespace(name.to_owned()))
                }
                None => None,
            },
        }
    }
}

/// Notes when a template depends on the target, because the rows of `dev` are often not those of
/// production.
#[derive(Debug)]
struct JinjaTarget(Arc<JinjaSession>);

impl Object for JinjaTarget {
    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["name", "type"])
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let key = key.as_str()?;
        let library = &self.0.library;
        if key == "type" {
            return Some(Value::from(library.dialect.name()));
        }
        lock(&self.0.run).effects.asks_for_target = true;
        (key == "name").then(|| Value::from(library.target.as_str()))
    }
}

#[derive(Debug)]
enum CallableKind {
    Function(String),
    /// A package and a name.
    Macro(String, String),
    Namespace(String),
}

#[derive(Debug)]
struct JinjaCallable(JinjaGlobals, CallableKind);

impl Object for JinjaCallable {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn call(self: &Arc<Self>, state: &mut State<'_, '_>, args: &[Value]) -> Result<Value, Error> {
        match &self.1 {
            CallableKind::Function(name) | CallableKind::Namespace(name) => {
                self.0.function(state, name, args)
            }
            CallableKind::Macro(package, name) => self.0.call_macro(state, package, name, args),
        }
    }

    fn call_method(
        self: &Arc<Self>,
        state: &mut State<'_, '_>,
        method: &str,
        args: &[Value],
    ) -> Result<Value, Error> {
        match &self.1 {
            CallableKind::Namespace(package) if self.0.session.library.has_package(package) => {
                self.0.call_macro(state, package, method, args)
            }
            CallableKind::Function(name)
            | CallableKind::Namespace(name)
            | CallableKind::Macro(_, name) => {
                self.0.function(state, &format!("{name}.{method}"), args)
            }
        }
    }
}

impl JinjaGlobals {
    fn named(&self, what: CallableKind) -> Value {
        Value::from_object(JinjaCallable(self.clone(), what))
    }

    fn relation(&self, position: usize) -> Option<Value> {
        let (name, id) = self.session.resources.get(position).cloned()?;
        Some(Value::from_object(DbtRelation { position, name, id }))
    }

    fn read(&self, position: Option<usize>, name: &str) -> Result<Value, Error> {
        lock(&self.session.run).effects.reads.extend(position);
        position
            .and_then(|position| self.relation(position))
            .ok_or_else(|| error(format!("the project does not define `{name}`")))
    }

    fn function(
        &self,
        state: &mut State<'_, '_>,
        name: &str,
        all: &[Value],
    ) -> Result<Value, Error> {
        let (keywords, args) = match all.split_last() {
            Some((last, args)) if last.is_kwargs() => (values::pairs(last), args),
            _ => (Vec::new(), all),
        };
        let keyword = |name: &str| {
            keywords
                .iter()
                .find(|(key, _)| key.as_str() == Some(name))
                .map(|(_, value)| value.clone())
        };
        let second = |name: &str| args.get(1).cloned().or_else(|| keyword(name));
        let library = &self.session.library;
        let run = || lock(&self.session.run);
        let read = |name: String| self.read(self.session.by_name.get(&name).copied(), &name);

        match (name, args) {
            ("ref", [package, model]) if package.as_str() != Some(library.project.as_str()) => {
                Err(error(format!(
                    "`{model}` is a model of `{package}`; copy it into the project"
                )))
            }
            ("ref", [.., model]) => read(match keyword("v").or_else(|| keyword("version")) {
                Some(version) => format!("{model}_v{version}"),
                None => model.to_string(),
            }),
            ("source", [source, table]) => read(format!("{source}.{table}")),
            ("__relation", [position]) => self.read(position.as_usize(), name),
            ("__mutable", [value]) => values::mutable(state, value),
            ("config", _) => {
                for (key, value) in args
                    .iter()
                    .flat_map(values::pairs)
                    .chain(keywords.iter().cloned())
                {
                    let value = values::to_json(&values::copy(state, &value, 0)?);
                    run().effects.config.push((key.to_string(), value));
                }
                Ok(Value::from(""))
            }
            ("var", [name, ..]) => {
                let name = name.to_string();
                run().effects.variables.insert(name.clone());
                match library.variables.get(&name) {
                    Some(serde_json::Value::String(text)) if text.contains("{{") => {
                        self.render(state, text)
                    }
                    Some(value) => Ok(values::from_json(value)),
                    None => second("default").ok_or_else(|| {
                        error(format!(
                            "the variable `{name}` has no value; add `--var {name}=VALUE`"
                        ))
                    }),
                }
            }
            ("env_var", [name, ..]) if name.to_string().starts_with("DBT_ENV_SECRET") => {
                Err(error(format!(
                    "`{name}` is a secret, so its default is not written into a file"
                )))
            }
            // The environment is never read: its values would end up in files that are committed.
            ("env_var", [name, ..]) => {
                run().effects.defaults.insert(name.to_string());
                second("default").ok_or_else(|| {
                    error(format!(
                        "the import does not read the environment; give \
                         `env_var('{name}')` a default"
                    ))
                })
            }
            ("doc", [.., name]) => library
                .docs
                .get(&name.to_string())
                .map(Value::from)
                .ok_or_else(|| error(format!("the project does not document `{name}`"))),
            ("is_incremental", []) => {
                run().effects.asks_if_incremental = true;
                Ok(Value::from(false))
            }
            ("return", [value]) => {
                run().returned = Some(value.clone());
                Err(error("`return` is outside of a macro"))
            }
            ("render", [text]) => self.render(state, &text.to_string()),
            ("log" | "print" | "exceptions.warn", _) => Ok(Value::from("")),
            ("exceptions.raise_compiler_error", [reason, ..]) => Err(error(reason.to_string())),
            ("adapter.type", []) => Ok(Value::from(library.dialect.name())),
            ("adapter.quote", [name]) if library.dialect == crate::dbt::DbtDialect::BigQuery => {
                Ok(Value::from(format!("`{name}`")))
            }
            ("adapter.quote", [name]) => Ok(Value::from(quote_name(&name.to_string()))),
            ("adapter.dispatch", [name, ..]) => {
                self.dispatch(&name.to_string(), second("macro_namespace"))
            }
            ("adapter.get_columns_in_relation", [relation]) => self.columns(relation),
            ("run_query" | "statement" | "load_result" | "load_relation", _) => Err(error(
                format!("`{name}` needs the warehouse; write its result into the model"),
            )),
            _ => Err(error(format!(
                "the import does not support this call of `{name}`"
            ))),
        }
    }

    fn dispatch(&self, name: &str, namespace: Option<Value>) -> Result<Value, Error> {
        let library = &self.session.library;
        let package = namespace
            .as_ref()
            .and_then(Value::as_str)
            .unwrap_or(&self.package);
        let names = [
            format!("{}__{name}", library.dialect.name()),
            format!("default__{name}"),
        ];
        // A macro that names its package lets the project replace it.
        let order = if namespace.is_some() {
            [library.project.as_str(), package]
        } else {
            [package, library.project.as_str()]
        };
        let mut candidates = order
            .into_iter()
            .flat_map(|package| names.iter().map(move |name| (package, name)));
        let found = candidates.find(|(package, name)| library.find(package, name).is_some());
        let (package, name) =
            found.ok_or_else(|| error(format!("`{package}` does not define `default__{name}`")))?;
        Ok(self.named(CallableKind::Macro(package.to_owned(), name.clone())))
    }

    fn columns(&self, relation: &Value) -> Result<Value, Error> {
        let schemas = lock(&self.session.schemas);
        let schema = relation
            .downcast_object_ref::<DbtRelation>()
            .and_then(|relation| schemas.get(&relation.position));
        let schema = schema.ok_or_else(|| error("the columns of the relation are not known"))?;
        Ok(schema
            .names()
            .map(|name| Value::from_pairs([("name", name), ("column", name)]))
            .collect())
    }

    fn render(&self, state: &State<'_, '_>, template: &str) -> Result<Value, Error> {
        self.nested(state, || {
            let captured = state
                .env()
                .template_from_str(template)?
                .render_captured(Value::from_object(self.clone()))?;
            Ok((
                Ok(Value::from(captured.output())),
                captured.state().fuel_levels(),
            ))
        })
    }

    fn call_macro(
        &self,
        state: &State<'_, '_>,
        package: &str,
        name: &str,
        args: &[Value],
    ) -> Result<Value, Error> {
        let found = self.session.library.find(package, name);
        let found = found.ok_or_else(|| {
            error(format!(
                "the macro `{package}.{name}` is unknown; if a package has it, run `dbt deps`"
            ))
        })?;

        let scope = Self {
            session: Arc::clone(&self.session),
            package: package.to_owned(),
        };
        let result = self.nested(state, || {
            let mut captured = state
                .env()
                .get_template(&format!("{package}.{name}"))?
                .render_captured(Value::from_object(scope))?;
            let result = captured
                .with_state_mut(|inner| inner.lookup(ENTRY).unwrap_or_default().call(inner, args));
            let returned = lock(&self.session.run).returned.take();
            Ok((returned.map_or(result, Ok), captured.state().fuel_levels()))
        });

        result.map_err(|failure| {
            if let Some(line) = failure.line().filter(|_| !found.file.is_empty()) {
                let location = format!("`{name}`, {}:{}", found.file, found.line + line);
                lock(&self.session.run).failed_in.get_or_insert(location);
            }
            // A new error gets the line of the call.
            failure.detail().map_or_else(
                || failure.kind().into(),
                |detail| Error::new(failure.kind(), detail.to_owned()),
            )
        })
    }

    /// Runs another template, and lets the caller pay for its fuel.
    fn nested(
        &self,
        state: &State<'_, '_>,
        work: impl FnOnce() -> Result<RenderOutcome, Error>,
    ) -> Result<Value, Error> {
        let depth = lock(&self.session.run).depth;
        if depth >= MAX_DEPTH {
            return Err(error(format!(
                "macros call each other more than {MAX_DEPTH} levels deep"
            )));
        }
        lock(&self.session.run).depth = depth + 1;
        let outcome = work();
        lock(&self.session.run).depth = depth;
        let (result, fuel) = outcome?;
        let value = result?;
        state.consume_fuel(10 + fuel.map_or(0, |(used, _)| used))?;
        Ok(value)
    }
}

/// The result of a template, and the fuel that it has used and left.
type RenderOutcome = (Result<Value, Error>, Option<(u64, u64)>);
