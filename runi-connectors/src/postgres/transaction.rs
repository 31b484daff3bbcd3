//! Connects PostgreSQL to the shared [two-phase commit](crate::common::transaction).

use super::PgDatabases;
use super::load::PgLoad;
use super::session::{PgSession, PgStagedRows};
use crate::common::staged;
use crate::common::transaction::{TransactionDriver, TransactionKey};
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;
use std::sync::Arc;

impl TransactionDriver for PgDatabases {
    type Change = PgLoad;
    type Connection = PgSession;

    fn id(load: &PgLoad) -> String {
        load.id.to_string()
    }

    fn table(load: &PgLoad) -> &str {
        &load.address
    }

    fn key(&self, load: &PgLoad) -> Result<TransactionKey, StorageError> {
        Ok(TransactionKey {
            database: load.connection.clone(),
            run: load.run.clone(),
        })
    }

    fn begin(&self, load: &PgLoad) -> Result<PgSession, StorageError> {
        let session = self.session(&load.connection, "write", &load.address)?;
        session.execute("begin")?;
        Ok(session)
    }

    fn replay(
        &self,
        session: &mut PgSession,
        load: &PgLoad,
    ) -> Result<CommitOutcome, StorageError> {
        load.apply(&session.for_table(&load.address), || {
            let file = staged::unchanged(&self.root, &load.file, &load.digest)
                .map_err(StorageError::io("read", &load.file))?;
            // Phase two only rolls forward, so no signal stops it.
            Ok(file.map(|file| PgStagedRows {
                file,
                interrupt: Arc::default(),
            }))
        })
    }

    fn commit(session: PgSession, _: &PgLoad) -> Result<(), StorageError> {
        session.commit()
    }
}
