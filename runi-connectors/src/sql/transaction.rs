//! Connects these databases to the shared [two-phase commit](crate::common::transaction).

use super::endpoint::TableAddress;
use super::load::{SqlLoad, SqlWriter};
use super::session::{SessionAccess, SqlSession};
use super::{SqlConnectorState, read};
use crate::common::transaction::{TransactionDriver, TransactionKey};
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;

impl TransactionDriver for SqlConnectorState {
    type Change = SqlLoad;
    type Connection = Box<dyn SqlSession>;

    fn id(change: &SqlLoad) -> String {
        change.load.id.clone()
    }

    fn table(change: &SqlLoad) -> &str {
        &change.location.path
    }

    fn key(&self, change: &SqlLoad) -> Result<TransactionKey, StorageError> {
        let endpoint = self.writable(&TableAddress::of(&change.location)?)?;
        Ok(TransactionKey {
            database: endpoint.key,
            run: change.load.run.clone(),
        })
    }

    fn begin(&self, change: &SqlLoad) -> Result<Self::Connection, StorageError> {
        let endpoint = self.writable(&TableAddress::of(&change.location)?)?;
        self.connect(&endpoint, SessionAccess::Write)
    }

    fn replay(
        &self,
        session: &mut Self::Connection,
        change: &SqlLoad,
    ) -> Result<CommitOutcome, StorageError> {
        let address = TableAddress::of(&change.location)?;
        let mut writer = SqlWriter::lock(&mut **session, &address, &change.changes)
            .map_err(address.failed("write"))?;
        change.load.replay(&mut writer, &self.root)
    }

    fn commit(mut session: Self::Connection, change: &SqlLoad) -> Result<(), StorageError> {
        let address = TableAddress::of(&change.location)?;
        session.commit().map_err(address.failed("write"))
    }

    fn invalidate(&self, change: &SqlLoad) {
        if let Ok(address) = TableAddress::of(&change.location)
            && let Ok(endpoint) = self.writable(&address)
        {
            read::invalidate(self, &endpoint, &address);
        }
    }
}
