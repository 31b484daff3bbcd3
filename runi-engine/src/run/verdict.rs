//! Checks the row counts of a run against thresholds and assertions.

use crate::error::EngineError;
use runi_model::ir::{NodeKind, Pipeline};
use runi_model::record::VerdictRecord;
use runi_sql::eval_assertion;

/// The row counts of a node. Those of a source include its pruned rows.
pub(crate) struct NodeCounts {
    pub(crate) read: u64,
    pub(crate) valid: u64,
    pub(crate) invalid: u64,
    /// The output rows, after the contract.
    pub(crate) rows: u64,
    /// The quarantined rows in all stages of the tree.
    pub(crate) quarantined: u64,
}

impl NodeCounts {
    /// Evaluates a function of an assertion: `read(x)`, `valid(x)` and `invalid(x)` for a source,
    /// or `rows(x)` for any view.
    fn value(&self, function: &str) -> Option<u64> {
        match function {
            "read" => Some(self.read),
            "valid" => Some(self.valid),
            "invalid" => Some(self.invalid),
            "rows" => Some(self.rows),
            _ => None,
        }
    }
}

/// Evaluates the thresholds and assertions. `counts` is indexed by node.
///
/// # Errors
///
/// If an assertion cannot be evaluated.
pub(crate) fn verdicts(
    pipeline: &Pipeline,
    counts: &[NodeCounts],
) -> Result<Vec<VerdictRecord>, EngineError> {
    let mut verdicts = Vec::new();
    for quality in &pipeline.quality {
        let sources = pipeline.nodes.iter().filter(|node| match quality.of {
            Some(id) => node.id == id,
            None => matches!(node.kind, NodeKind::Source(_)),
        });
        for source in sources {
            let Some(&NodeCounts {
                read,
                valid,
                quarantined,
                ..
            }) = counts.get(source.id.index())
            else {
                continue;
            };
            if let Some(limit) = quality.max_invalid {
                let invalid = quarantined.min(read);
                // Compare without a division, which would need rounding.
                let holds =
                    u128::from(invalid) * 1_000_000 <= u128::from(limit.ppm) * u128::from(read);
                verdicts.push(VerdictRecord {
                    kind: "quality".to_owned(),
                    title: format!("at most {limit} of `{}` is quarantined", source.name),
                    holds,
                    observed: format!("{invalid} of {read}{}", share(invalid, read)),
                });
            }

            if let Some(least) = quality.min_rows {
                verdicts.push(VerdictRecord {
                    kind: "quality".to_owned(),
                    title: format!("`{}` has at least {least} valid rows", source.name),
                    holds: valid >= least,
                    observed: format!("{valid}"),
                });
            }
        }
    }

    let count = |function: &str, view: &str| {
        let node = pipeline.nodes.iter().find(|node| node.name == view)?;
        counts.get(node.id.index())?.value(function)
    };
    for assert in &pipeline.asserts {
        let value = eval_assertion(&assert.condition.sql, &count)?;
        verdicts.push(VerdictRecord {
            kind: "assert".to_owned(),
            title: assert.condition.title.clone(),
            holds: value == Some(true),
            observed: match value {
                Some(true) => "holds".to_owned(),
                Some(false) => format!("`{}` is false", assert.condition.sql),
                None => format!("`{}` is null", assert.condition.sql),
            },
        });
    }
    Ok(verdicts)
}

fn share(part: u64, whole: u64) -> String {
    if whole == 0 {
        String::new()
    } else {
        format!(", {}%", (part as f64 * 1e6 / whole as f64).round() / 1e4)
    }
}
