//! Connects PostgreSQL to the shared [two-phase commit](crate::common::transaction).

use super::Databases;
use super::load::Load;
use super::session::{Session, StagedRows};
use crate::common::staged;
use crate::common::transaction::{TransactionDriver, TransactionKey};
use runi_io::StorageError;
use runi_io::sink::Ending;
use std::sync::Arc;

impl TransactionDriver for Databases {
    type Change = Load;
    type Connection = Session;

    fn id(load: &Load) -> String {
        load.id.to_string()
    }

    fn table(load: &Load) -> &str {
        &load.address
    }

    fn key(&self, load: &Load) -> Result<TransactionKey, StorageError> {
        Ok(TransactionKey {
            database: load.connection.clone(),
            run: load.run.clone(),
        })
    }

    fn begin(&self, load: &Load) -> Result<Session, StorageError> {
        let session = self.session(&load.connection, "write", &load.address)?;
        session.execute("begin")?;
        Ok(session)
    }

    fn replay(&self, session: &mut Session, load: &Load) -> Result<Ending, StorageError> {
        load.apply(&session.about(&load.address), || {
            let file = staged::unchanged(&self.root, &load.file, &load.digest)
                .map_err(StorageError::io("read", &load.file))?;
            // Phase two only rolls forward, so no signal stops it.
            Ok(file.map(|file| StagedRows {
                file,
                interrupt: Arc::default(),
            }))
        })
    }

    fn commit(session: Session, _: &Load) -> Result<(), StorageError> {
        session.commit()
    }
}
