//! The place of staged objects, and the removal of those that killed runs have left.

use super::write::remove_object;
use super::{ObjectStores, wait};
use crate::common::state_file::shared_directory;
use chrono::TimeDelta;
use object_store::ObjectMeta;
use runi_io::StorageError;
use runi_io::sink::SinkSpec;
use uuid::Uuid;

/// The commit journal of another node may need a staged object, so it gets this long to recover.
pub(crate) const STAGED_RETENTION: TimeDelta = TimeDelta::days(7);

/// The address below which a sink stages its objects. All intervals share it, so that any later run
/// finds the objects of a killed one.
pub(super) fn staging_directory(spec: &SinkSpec<'_>) -> String {
    format!("{}/.runi", output_directory(spec))
}

/// The address of the directory that has the objects of all intervals, without a trailing `/`.
pub(super) fn output_directory(spec: &SinkSpec<'_>) -> String {
    let path = spec.location.path.as_str();
    let directory = match &spec.path_template {
        Some(template) => shared_directory(template),
        None if spec.partition.is_empty() => path.rsplit_once('/').map_or("", |(parent, _)| parent),
        None => path,
    };
    directory.trim_end_matches('/').to_owned()
}

/// Deletes the abandoned objects in a [`staging_directory`], to which the caller has just uploaded
/// one. A load does not depend on this, and may lack the permission, so errors are only logged.
pub(super) fn remove_abandoned(stores: &ObjectStores, directory: &str) {
    if let Err(error) = try_remove_abandoned(stores, directory) {
        tracing::debug!(directory, %error, "cannot remove the staged objects of killed runs");
    }
}

fn try_remove_abandoned(stores: &ObjectStores, directory: &str) -> Result<(), StorageError> {
    let (store, prefix) = stores.get(directory)?;
    let listed = wait(async move { store.list_with_delimiter(Some(&prefix)).await })
        .map_err(StorageError::io("read", directory))?;

    for object in abandoned(listed.objects) {
        remove_object(stores, directory, object.location)?;
    }
    Ok(())
}

/// Ages are relative to the newest object, so that a wrong clock on this node deletes nothing.
fn abandoned(mut objects: Vec<ObjectMeta>) -> Vec<ObjectMeta> {
    let is_staged = |name: &str| Uuid::try_parse(name).is_ok();
    objects.retain(|object| object.location.filename().is_some_and(is_staged));

    let newest = objects.iter().map(|object| object.last_modified).max();
    objects
        .retain(|object| newest.is_some_and(|now| now - object.last_modified > STAGED_RETENTION));
    objects
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::DateTime;

    #[test]
    fn only_old_staged_objects_are_abandoned() {
        let object = |name: &str, day: i64| ObjectMeta {
            location: format!("out/.runi/{name}").into(),
            last_modified: DateTime::UNIX_EPOCH + TimeDelta::days(day),
            size: 1,
            e_tag: None,
            version: None,
        };
        let staged = |day: i64| object(&Uuid::now_v7().to_string(), day);

        let old = staged(0);
        let objects = vec![old.clone(), staged(2), staged(8), object("notes", 0)];
        assert_eq!(abandoned(objects), [old]);
    }
}
