//! Specializes a pipeline for one data interval.

use super::{DataLocation, NodeId, NodeKind, Pipeline, StorageFormat, UpstreamSink};
use crate::glob::literal_prefix;
use crate::interval::Interval;
use crate::location_pattern::LocationPattern;
use crate::sql::SqlBindings;
use crate::zone::Zone;

/// Whether a path has `${start}` or `${end}`, and so names another location for each interval.
#[must_use]
pub fn is_interval_template(path: &str) -> bool {
    path.contains("${start}") || path.contains("${end}")
}

impl DataLocation {
    /// Replaces `${start}` and `${end}` with wildcards, to match the paths of all intervals.
    #[must_use]
    pub fn of_all_intervals(&self) -> Self {
        Self {
            path: self.path.replace("${start}", "*").replace("${end}", "*"),
            ..self.clone()
        }
    }

    /// This location with the path from before an interval was bound, if there is one.
    #[must_use]
    pub fn with_template(&self, template: Option<&str>) -> Self {
        Self {
            path: template.unwrap_or(&self.path).to_owned(),
            ..self.clone()
        }
    }

    fn narrow_to(&mut self, interval: Interval) {
        self.path = interval.in_path(&self.path);
        if let Some(request) = &mut self.shape.http {
            request.query = interval.in_path(&request.query);
        }
        if let StorageFormat::Plugin(used) = &mut self.format {
            used.options
                .values_mut()
                .for_each(|value| *value = interval.in_path(value));
        }
    }
}

impl Pipeline {
    /// The [`Pipeline::upstream_sinks`] of one source.
    pub fn sinks_read_by(&self, source: NodeId) -> impl Iterator<Item = &UpstreamSink> {
        self.upstream_sinks
            .iter()
            .filter(move |(reader, _)| *reader == source)
            .map(|(_, sink)| sink)
    }

    /// The paths of the datasets that a source reads, apart from its own path: that path before an
    /// interval was bound, and the [`Pipeline::upstream_paths`].
    #[must_use]
    pub fn dataset_paths(&self, source: NodeId) -> Vec<String> {
        let mut sources = self.sources().enumerate();
        let Some((index, (_, found))) = sources.find(|(_, (node, _))| node.id == source) else {
            return Vec::new();
        };
        let own = &found.location.path;

        let template = self.unbound_locations.get(index);
        let upstream = self
            .upstream_paths
            .iter()
            .filter(|(reader, _)| *reader == source);

        // A test or a replay may have pointed the source at other rows.
        let prefix = |path: &str| {
            let path = LocationPattern::new(path).canonical();
            literal_prefix(&path).trim_end_matches('$').to_owned()
        };
        let is_related = |path: &str| {
            let (dataset, read) = (prefix(path), prefix(own));
            dataset.starts_with(&read) || read.starts_with(&dataset)
        };

        template
            .map(|location| &location.path)
            .into_iter()
            .chain(upstream.map(|(_, path)| path))
            .filter(|path| *path != own && is_related(path))
            .cloned()
            .collect()
    }

    /// The sources with `${start}` or `${end}` in their path that no scenario of the workspace writes.
    pub fn external_interval_sources(&self) -> impl Iterator<Item = NodeId> {
        let sources = self.sources().enumerate();
        sources.filter_map(move |(index, (node, source))| {
            let unbound = self.unbound_locations.get(index);
            let path = &unbound.unwrap_or(&source.location).path;
            let is_external = self.sinks_read_by(node.id).next().is_none();
            (is_external && is_interval_template(path)).then_some(node.id)
        })
    }

    /// The interval that [`Pipeline::during`] has bound, if any.
    #[must_use]
    pub fn bound_interval(&self) -> Option<Interval> {
        self.during.as_ref()?.parse().ok()
    }

    /// The time zone of its days or months.
    #[must_use]
    pub fn zone(&self) -> Zone {
        self.interval_zone.unwrap_or_default()
    }

    /// The pipeline for one hour, day or month, with `start` and `end` bound in its paths and SQL.
    #[must_use]
    pub fn during(&self, interval: Interval) -> Self {
        let mut pipeline = Self {
            during: Some(interval.to_string()),
            unbound_locations: self.locations().cloned().collect(),
            ..self.clone()
        };

        let bounds = interval.bindings(self.interval_zone);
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

        for sink in &mut pipeline.sinks {
            let template = sink.location.path.clone();
            sink.location.narrow_to(interval);
            sink.path_template = (template != sink.location.path).then_some(template);
        }
        pipeline
            .alerts
            .iter_mut()
            .for_each(|alert| alert.target = interval.in_path(&alert.target));

        pipeline
    }
}
