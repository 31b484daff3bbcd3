//! Connects PostgreSQL to the shared [two-phase commit](crate::common::transaction).

use super::PgDatabases;
use super::load::{PgLoad, PgWriter};
use super::session::PgSession;
use crate::common::transaction::{TransactionDriver, TransactionKey};
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;

impl TransactionDriver for PgDatabases {
    type Change = PgLoad;
    type Connection = PgSession;

    fn id(change: &PgLoad) -> String {
        change.load.id.clone()
    }

    fn table(change: &PgLoad) -> &str {
        &change.load.address
    }

    fn key(&self, change: &PgLoad) -> Result<TransactionKey, StorageError> {
        Ok(TransactionKey {
            database: change.connection.clone(),
            run: change.load.run.clone(),
        })
    }

    fn begin(&self, change: &PgLoad) -> Result<PgSession, StorageError> {
        let session = self.session(&change.connection, "write", &change.load.address)?;
        // Once it holds the lock of its dataset, a load must see all earlier loads.
        session.execute("begin isolation level read committed")?;
        Ok(session)
    }

    fn replay(
        &self,
        session: &mut PgSession,
        change: &PgLoad,
    ) -> Result<CommitOutcome, StorageError> {
        let session = session.for_table(&change.load.address);
        let mut writer = PgWriter::lock(&session, change, change.load.rows)?;
        change.load.replay(&mut writer, &self.root)
    }

    fn commit(session: PgSession, _: &PgLoad) -> Result<(), StorageError> {
        session.commit()
    }
}
