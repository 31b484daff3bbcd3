//! Specializes a pipeline for one data interval.

use super::{DataLocation, NodeKind, Pipeline, StorageFormat};
use crate::interval::Interval;
use crate::sql::SqlBindings;

impl DataLocation {
    /// Replaces `${start}` and `${end}` with wildcards, to match the paths of all intervals.
    #[must_use]
    pub fn of_all_intervals(&self) -> Self {
        Self {
            path: self.path.replace("${start}", "*").replace("${end}", "*"),
            ..self.clone()
        }
    }

    fn narrow_to(&mut self, interval: Interval) {
        self.path = interval.in_path(&self.path);
        if let StorageFormat::Plugin(used) = &mut self.format {
            used.options
                .values_mut()
                .for_each(|value| *value = interval.in_path(value));
        }
    }
}

impl Pipeline {
    /// The pipeline for one hour, day or month, with `start` and `end` bound in its paths and SQL.
    #[must_use]
    pub fn during(&self, interval: Interval) -> Self {
        let mut pipeline = Self {
            during: Some(interval.to_string()),
            ..self.clone()
        };

        let bounds = interval.bindings();
        let bind = |bindings: &mut SqlBindings| {
            for (name, value) in bindings {
                if let Some((_, bound)) = bounds.iter().find(|(bound, _)| bound == name) {
                    value.clone_from(bound);
                }
            }
        };

        bind(&mut pipeline.variables);
        for node in &mut pipeline.nodes {
            match &mut node.kind {
                NodeKind::Source(source) => source.location.narrow_to(interval),
                NodeKind::Rows(rows) if rows.uses.is_none() => bind(&mut rows.bindings),
                NodeKind::Query(query) if query.uses.is_none() => bind(&mut query.bindings),
                NodeKind::Rows(_) | NodeKind::Query(_) => {}
            }
        }

        pipeline
            .sinks
            .iter_mut()
            .for_each(|sink| sink.location.narrow_to(interval));
        pipeline
            .alerts
            .iter_mut()
            .for_each(|alert| alert.target = interval.in_path(&alert.target));

        pipeline
    }
}
