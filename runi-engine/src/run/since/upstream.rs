//! Asks the datasets that a cursor reads what has been written to them since its checkpoint.

use super::position::{CursorType, NULL, Position, START};
use runi_io::dataset::{DatasetState, UNKNOWN_VALUE, WritePosition};
use runi_model::types::DataType;

/// The writes to the datasets of one source.
#[derive(Debug, Default)]
pub(super) struct UpstreamWrites {
    /// For the next checkpoint. Empty if Runi does not write the source.
    pub(super) positions: Vec<WritePosition>,
    /// No row was written below it since the checkpoint. It is [`START`] if that is unknown, and
    /// [`NULL`] if nothing was written. `None` if Runi has never written the source.
    pub(super) lowest: Option<Position>,
}

impl UpstreamWrites {
    /// `stored` has the positions of the checkpoint. The `states` must have been read before the
    /// source is opened, so that a concurrent commit counts as unread.
    pub(super) fn since(
        stored: &[WritePosition],
        states: &[DatasetState],
        column: &str,
        ty: &CursorType,
    ) -> Self {
        let lowest_in = |state: &DatasetState| {
            let Some(position) = stored.iter().find(|known| known.dataset == state.id) else {
                return START;
            };
            let stored_type = state.layout.column(column).map(|column| &column.ty);
            state
                .lowest_written_since(position, column)
                .map_or(NULL, |value| to_position(value, stored_type, ty))
        };
        let lost = stored
            .iter()
            .filter(|known| states.iter().all(|state| state.id != known.dataset));

        let positions = states.iter().map(|state| state.write_position(column));
        Self {
            positions: positions.collect(),
            lowest: states
                .iter()
                .map(lowest_in)
                .chain(lost.map(|_| START))
                .min(),
        }
    }
}

/// Converts a [`ValueRange`](runi_io::dataset::ValueRange) bound of a `stored` column. Returns
/// [`START`] if the reader may see another value.
fn to_position(value: i64, stored: Option<&DataType>, ty: &CursorType) -> Position {
    let stored = match stored {
        _ if value == UNKNOWN_VALUE => return START,
        Some(stored) if stored.is_integer() => CursorType::Integer,
        Some(DataType::Date) => CursorType::Date,
        Some(DataType::Timestamp { zone: None, .. }) => CursorType::LocalTime,
        Some(DataType::Timestamp {
            zone: Some(zone), ..
        }) => CursorType::Instant { zone: zone.clone() },
        _ => return START,
    };

    match (&stored, ty) {
        (CursorType::Integer, CursorType::Integer) => value.into(),
        (CursorType::Instant { .. }, CursorType::Instant { .. }) => Position::from(value) * 1_000,
        _ if stored.is_compatible(ty) => Position::from(value) * 1_000,
        _ => START,
    }
}
