//! Connects these databases to the shared [two-phase commit](crate::common::transaction).

use super::endpoint::TableAddress;
use super::load::{LockedTable, SqlLoad};
use super::session::{SessionAccess, SqlSession};
use super::{SqlConnectorState, read};
use crate::common::transaction::{TransactionDriver, TransactionKey};
use runi_io::StorageError;
use runi_io::sink::CommitOutcome;

impl TransactionDriver for SqlConnectorState {
    type Change = SqlLoad;
    type Connection = Box<dyn SqlSession>;

    fn id(load: &SqlLoad) -> String {
        load.id.clone()
    }

    fn table(load: &SqlLoad) -> &str {
        &load.location.path
    }

    fn key(&self, load: &SqlLoad) -> Result<TransactionKey, StorageError> {
        let endpoint = self.writable(&TableAddress::of(&load.location)?)?;
        Ok(TransactionKey {
            database: endpoint.key,
            run: load.run.clone(),
        })
    }

    fn begin(&self, load: &SqlLoad) -> Result<Self::Connection, StorageError> {
        let endpoint = self.writable(&TableAddress::of(&load.location)?)?;
        self.connect(&endpoint, SessionAccess::Write)
    }

    fn replay(
        &self,
        session: &mut Self::Connection,
        load: &SqlLoad,
    ) -> Result<CommitOutcome, StorageError> {
        let address = TableAddress::of(&load.location)?;
        LockedTable::hold(&mut **session, &address)
            .and_then(|mut table| load.replay(&mut table, &self.root))
            .map_err(address.failed("write"))
    }

    fn commit(mut session: Self::Connection, load: &SqlLoad) -> Result<(), StorageError> {
        let address = TableAddress::of(&load.location)?;
        session.commit().map_err(address.failed("write"))
    }

    fn invalidate(&self, load: &SqlLoad) {
        if let Ok(address) = TableAddress::of(&load.location)
            && let Ok(endpoint) = self.writable(&address)
        {
            read::invalidate(self, &endpoint, &address);
        }
    }
}
