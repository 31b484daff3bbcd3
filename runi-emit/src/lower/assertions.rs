//! `@quality` and `@assert`, which abort the script before it changes an output.

use super::PipelineLowering;
use super::sinks::QUARANTINED;
use crate::EmitResult;
use crate::quote;
use crate::translate::{TranslationScope, TranslationState};
use runi_model::ir::NodeKind;
use runi_sql::resolved::resolve_assertion;

impl PipelineLowering<'_> {
    pub(super) fn assertions(&mut self) -> EmitResult<()> {
        let pipeline = self.pipeline;
        for quality in &pipeline.quality {
            let sources = pipeline.nodes.iter().filter(|node| {
                quality
                    .of
                    .map_or(matches!(node.kind, NodeKind::Source(_)), |id| id == node.id)
            });
            for source in sources.map(|node| &node.name) {
                if let Some(limit) = quality.max_invalid {
                    let all = format!(
                        "(select count(*) from {} where \"source\" = {})",
                        self.qualified(QUARANTINED),
                        quote::text(source)
                    );
                    let read = self.count("read", source);
                    let message = format!("more than {limit} of `{source}` is quarantined");
                    self.require(
                        format!("least({all}, {read}) * 1000000 <= {read} * {}", limit.ppm),
                        &message,
                    );
                }
                if let Some(least) = quality.min_rows {
                    let valid = self.count("valid", source);
                    self.require(
                        format!("{valid} >= {least}"),
                        &format!("`{source}` has fewer than {least} valid rows"),
                    );
                }
            }
        }

        for assert in &pipeline.asserts {
            self.gaps.set_origin(&assert.origin);
            let (condition, counts) = resolve_assertion(&assert.condition.sql)?;
            let counts: Vec<String> = counts
                .iter()
                .map(|(function, view)| self.count(function, view))
                .collect();
            let condition =
                TranslationScope::new(self.dialect, &counts, &TranslationState::default())
                    .scalar(&condition)?;
            self.require(
                condition,
                &format!("the assertion `{}` does not hold", assert.condition.title),
            );
        }

        Ok(())
    }

    /// A subquery that counts rows. `function` is `read`, `valid`, `invalid` or `rows`.
    fn count(&self, function: &str, view: &str) -> String {
        let count = |view: &str| format!("(select count(*) from {})", self.qualified(view));
        match function {
            "read" => count(&format!("{view}:raw")),
            "invalid" => format!("({} - {})", self.count("read", view), count(view)),
            _ => count(view),
        }
    }
}
