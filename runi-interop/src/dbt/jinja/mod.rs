//! Renders the templates of a project. They cannot reach files, the environment or a warehouse, and
//! their work is limited.

mod context;
mod library;
mod values;

pub(super) use library::{MacroLibrary, blocks};

use super::project::DbtProject;
use super::report::{ImportRejection, ProjectLocation};
use context::JinjaGlobals;
use minijinja::{AutoEscape, Environment, ErrorKind, UndefinedBehavior, Value};
use runi_model::lock;
use runi_model::schema::Schema;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// The schema of the tables that `ref` and `source` print. The name of the table is the id of the
/// resource.
pub(super) const RELATIONS: &str = "dbt_relation";

/// About the number of instructions that one template and its macros may run.
const FUEL: u64 = 500_000;

/// What a template has done, besides printing.
#[derive(Debug, Default)]
pub(super) struct TemplateEffects {
    /// The positions of the resources that it has named.
    pub(super) reads: BTreeSet<usize>,
    pub(super) config: Vec<(String, serde_json::Value)>,
    /// The variables whose values it has used.
    pub(super) variables: BTreeSet<String>,
    /// The environment variables whose defaults it has used.
    pub(super) defaults: BTreeSet<String>,
    pub(super) asks_if_incremental: bool,
    pub(super) asks_for_target: bool,
}

/// The state of one rendering.
#[derive(Debug, Default)]
struct RenderState {
    this: usize,
    effects: TemplateEffects,
    /// The value of `return`, which leaves its macro as an error.
    returned: Option<Value>,
    depth: usize,
    /// The innermost macro of the project that has failed, and where.
    failed_in: Option<String>,
}

#[derive(Debug)]
struct JinjaSession {
    library: MacroLibrary,
    by_name: BTreeMap<String, usize>,
    /// The name and the id of each resource.
    resources: Vec<(String, String)>,
    schemas: Mutex<BTreeMap<usize, Schema>>,
    run: Mutex<RenderState>,
}

pub(super) struct JinjaRenderer {
    environment: Environment<'static>,
    session: Arc<JinjaSession>,
}

impl JinjaRenderer {
    pub(super) fn new(project: &DbtProject) -> Self {
        let session = Arc::new(JinjaSession {
            library: project.library.clone(),
            by_name: project.by_name.clone(),
            resources: project
                .resources
                .iter()
                .map(|resource| (resource.name.clone(), resource.id.clone()))
                .collect(),
            schemas: Mutex::default(),
            run: Mutex::default(),
        });

        let mut environment = Environment::new();
        environment.set_fuel(Some(FUEL));
        // A dbt name that is unknown here must not vanish from the SQL.
        environment.set_undefined_behavior(UndefinedBehavior::SemiStrict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment
            .set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
        for filter in ["as_bool", "as_number", "as_text", "as_native"] {
            environment.add_filter(filter, |value: Value| value);
        }

        let known = Arc::clone(&session);
        environment.set_loader(move |name| Ok(known.library.template(name)));
        Self {
            environment,
            session,
        }
    }

    /// Lets macros such as `dbt_utils.star` see the columns of a resource.
    pub(super) fn define(&self, resource: usize, schema: Schema) {
        lock(&self.session.schemas).insert(resource, schema);
    }

    /// Whether the project replaces a dbt macro.
    pub(super) fn is_overridden(&self, name: &str) -> bool {
        let library = &self.session.library;
        library.find(&library.project, name).is_some()
    }

    /// Renders a template of the resource `this`, which begins at `span`.
    pub(super) fn render(
        &self,
        this: usize,
        location: &ProjectLocation,
        template: &str,
    ) -> (Result<String, ImportRejection>, TemplateEffects) {
        *lock(&self.session.run) = RenderState {
            this,
            ..RenderState::default()
        };
        let scope = JinjaGlobals {
            session: Arc::clone(&self.session),
            package: self.session.library.project.clone(),
        };
        let rendered = self.environment.render_str(
            &library::with_mutable_values(template),
            Value::from_object(scope),
        );

        let run = std::mem::take(&mut *lock(&self.session.run));
        let rendered = rendered.map_err(|error| {
            let reason = match (error.kind(), error.detail()) {
                (ErrorKind::OutOfFuel, _) => {
                    "the template does too much work; it may be an endless loop".to_owned()
                }
                (ErrorKind::UnknownMethod, Some(detail)) if detail.starts_with("undefined") => {
                    format!(
                        "the macro `{}` is unknown; if a package has it, run `dbt deps`",
                        detail.rsplit(' ').next().unwrap_or_default()
                    )
                }
                (ErrorKind::UndefinedError, _) => {
                    "a name or an attribute is unknown; dbt may have more than the import"
                        .to_owned()
                }
                (ErrorKind::InvalidOperation, Some(detail)) => detail.to_owned(),
                (kind, Some(detail)) => format!("{kind}: {detail}"),
                (kind, None) => kind.to_string(),
            };
            let inside = run
                .failed_in
                .map(|location| format!(" (in {location})"))
                .unwrap_or_default();
            ImportRejection::new(
                &location.below(error.line().unwrap_or(1).saturating_sub(1)),
                reason + &inside,
            )
        });

        (rendered, run.effects)
    }
}
