//! Fingerprints each feature's inputs, so that callers rebuild only the pipelines that may have
//! changed.

use super::index::ItemDigest;
use super::links::DiskLinks;
use super::{Workspace, cache};
use crate::check::{ScenarioFacts, SensitiveColumns, StepKey, WorkspaceLookup};
use std::collections::BTreeMap;

impl Workspace {
    /// A digest per feature file. While it is unchanged, so are the file's steps and pipelines,
    /// apart from offsets in other files.
    #[must_use]
    pub fn feature_digests(&self) -> BTreeMap<&str, ItemDigest> {
        let lookup = self.lookup();
        let scenarios: Vec<(&str, &ScenarioFacts)> = self.scenarios().collect();
        let links = DiskLinks::new(self.tree.as_ref(), self.manifest().environments.values());
        let sensitive = SensitiveColumns::new(&scenarios, &links);
        let mut settings = blake3::Hasher::new();
        settings
            .update(&self.world_key())
            .update(blake3::hash(self.settings.text.as_bytes()).as_bytes());

        // A check sees only the signatures of steps, but a pipeline has their bodies.
        let body_digest = |step: &StepKey| {
            let text = self.text(&step.path).unwrap_or_default();
            let body = lookup
                .step_body(step)
                .and_then(|body| text.get(std::ops::Range::<usize>::from(body.range)))
                .unwrap_or(&text);
            let looked_up = self
                .files
                .get(&step.path)
                .map(|file| file.dependency_digests.as_flattened());

            let mut hasher = blake3::Hasher::new();
            hasher
                .update(body.as_bytes())
                .update(looked_up.unwrap_or_default());
            cache::digest(&hasher)
        };

        let mut steps = BTreeMap::new();
        let mut digests = BTreeMap::new();
        for (path, file) in self.files.iter().filter(|(path, _)| path.ends_with(".dsl")) {
            let mut hasher = settings.clone();
            hasher
                .update(&file.hash)
                .update(file.dependency_digests.as_flattened());
            for step in &file.check.checked.used_steps {
                hasher.update(steps.entry(step).or_insert_with(|| body_digest(step)));
            }
            // The contract of another scenario can make a column sensitive.
            for source in file
                .check
                .checked
                .scenarios
                .iter()
                .flat_map(|facts| &facts.sources)
            {
                hasher.update(format!("{:?}", sensitive.of(source)).as_bytes());
            }
            digests.insert(path.as_ref(), cache::digest(&hasher));
        }
        digests
    }
}
