//! Locates the frames and the peers of the rows of a partition, in one forward pass.
//!
//! The terms are those of [PostgreSQL](https://www.postgresql.org/docs/current/sql-expressions.html#SYNTAX-WINDOW-FUNCTIONS):
//! peers are rows with equal `order by` values, and they form a peer group.

use super::partition::{Batches, Cursor, KeyChanges, Partition};
use arrow::compute::SortOptions;
use datafusion::common::utils::compare_rows;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{WindowFrame, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::PhysicalSortExpr;
use futures::TryStreamExt;
use std::ops::Range;
use std::sync::Arc;

/// The frames of a partition.
pub(super) struct Frames {
    start: Edge,
    end: Edge,
    peers: Peers,
    partition_rows: usize,
}

impl Frames {
    pub(super) fn new(
        frame: &WindowFrame,
        order_by: &[PhysicalSortExpr],
        partition: &Partition,
    ) -> Result<Self> {
        Ok(Self {
            start: Edge::new(&frame.start_bound, false, frame.units, order_by, partition)?,
            end: Edge::new(&frame.end_bound, true, frame.units, order_by, partition)?,
            peers: Peers::new(order_by, partition)?,
            partition_rows: partition.rows,
        })
    }

    /// Whether all rows have the same frame.
    pub(super) fn is_constant(&self) -> bool {
        matches!((&self.start, &self.end), (Edge::Fixed(_), Edge::Fixed(_)))
    }

    /// The frame of `row`. Unless the frame is constant, it must be called for each row in turn.
    pub(super) async fn of(&mut self, row: usize) -> Result<Range<usize>> {
        let rows = self.partition_rows;
        let start = self.start.locate(row, rows, &mut self.peers).await?;
        let end = self.end.locate(row, rows, &mut self.peers).await?;
        Ok(start..end.max(start))
    }
}

/// The first row of a frame, or the first row after it.
enum Edge {
    Fixed(usize),
    /// This many rows after the current row.
    Rows(i128),
    /// The start of the peer group that is this many groups after the current one.
    Groups(i128, Box<PeerGroups>),
    Values(Box<ValueEdge>),
}

impl Edge {
    fn new(
        bound: &WindowFrameBound,
        is_end: bool,
        units: WindowFrameUnits,
        order_by: &[PhysicalSortExpr],
        partition: &Partition,
    ) -> Result<Self> {
        let (offset, is_preceding) = match bound {
            WindowFrameBound::Preceding(offset) => (Some(offset), true),
            WindowFrameBound::CurrentRow => (None, false),
            WindowFrameBound::Following(offset) => (Some(offset), false),
        };
        if bound.is_unbounded() {
            return Ok(Self::Fixed(if is_preceding { 0 } else { partition.rows }));
        }

        if let (WindowFrameUnits::Range, Some(offset)) = (units, offset) {
            let [key] = order_by else {
                return internal_err!("a range with an offset has one sort key");
            };
            return Ok(Self::Values(Box::new(ValueEdge {
                offset: offset.clone(),
                is_preceding,
                is_end,
                order: key.options,
                current: Cursor::of_values(partition, &key.expr, false)?,
                candidates: Cursor::of_values(partition, &key.expr, false)?,
                position: 0,
            })));
        }

        let distance = match offset {
            None => 0,
            Some(ScalarValue::UInt64(Some(count))) if is_preceding => -i128::from(*count),
            Some(ScalarValue::UInt64(Some(count))) => i128::from(*count),
            Some(_) => return internal_err!("the offset of a frame is not a count"),
        };
        let shift = distance + i128::from(is_end);
        Ok(match units {
            WindowFrameUnits::Rows => Self::Rows(shift),
            WindowFrameUnits::Range | WindowFrameUnits::Groups => {
                Self::Groups(shift, Box::new(PeerGroups::new(order_by, partition)?))
            }
        })
    }

    /// `rows` is the size of the partition.
    async fn locate(&mut self, row: usize, rows: usize, peers: &mut Peers) -> Result<usize> {
        match self {
            Self::Fixed(position) => Ok(*position),
            Self::Rows(shift) => Ok(shifted(row, *shift, rows)),
            Self::Groups(shift, groups) => {
                peers.advance(row).await?;
                match *shift {
                    // These edges need no pass of their own.
                    0 => Ok(peers.rows.start),
                    1 => Ok(peers.rows.end),
                    _ => groups.start(shifted(peers.number - 1, *shift, rows)).await,
                }
            }
            Self::Values(edge) => edge.locate(row, rows).await,
        }
    }
}

fn shifted(position: usize, shift: i128, max: usize) -> usize {
    (position as i128 + shift).clamp(0, max as i128) as usize
}

/// An edge such as `range 5 preceding`. It mirrors DataFusion's `WindowFrameStateRange`.
struct ValueEdge {
    offset: ScalarValue,
    is_preceding: bool,
    is_end: bool,
    order: SortOptions,
    current: Cursor,
    candidates: Cursor,
    position: usize,
}

impl ValueEdge {
    async fn locate(&mut self, row: usize, rows: usize) -> Result<usize> {
        let value = self.current.value(row).await?;
        let Some(target) = self.target(value) else {
            if !self.is_preceding {
                self.position = rows;
            }
            return Ok(self.position);
        };

        let target = [target];
        while self.position < rows {
            let candidate = self.candidates.value(self.position).await?;
            let order = compare_rows(&[candidate], &target, &[self.order])?;
            if order.is_gt() || (order.is_eq() && !self.is_end) {
                break;
            }
            self.position += 1;
        }
        Ok(self.position)
    }

    /// The sort key at the edge, or `None` if it overflows.
    fn target(&self, value: ScalarValue) -> Option<ScalarValue> {
        if value.is_null() {
            Some(value)
        } else if self.is_preceding == self.order.descending {
            value.add_checked(&self.offset).ok()
        } else if value.is_unsigned() && value < self.offset {
            ScalarValue::new_zero(&value.data_type()).ok()
        } else {
            value.sub_checked(&self.offset).ok()
        }
    }
}

/// The peer group of the current row.
pub(super) struct Peers {
    groups: PeerGroups,
    /// From 1, like `dense_rank`.
    pub(super) number: usize,
    pub(super) rows: Range<usize>,
}

impl Peers {
    pub(super) fn new(order_by: &[PhysicalSortExpr], partition: &Partition) -> Result<Self> {
        Ok(Self {
            groups: PeerGroups::new(order_by, partition)?,
            number: 0,
            rows: 0..0,
        })
    }

    /// Makes `row` the current row. It must be called for each row in turn.
    pub(super) async fn advance(&mut self, row: usize) -> Result<()> {
        if row >= self.rows.end {
            self.number += 1;
            let end = self.groups.start(self.number).await?;
            self.rows = self.rows.end..end;
        }
        Ok(())
    }
}

/// Finds the first rows of peer groups. It only moves forward.
struct PeerGroups {
    batches: Batches,
    changes: KeyChanges,
    /// The first rows of the groups that start in the current batch.
    starts: Vec<usize>,
    earlier_groups: usize,
    rows_read: usize,
}

impl PeerGroups {
    fn new(order_by: &[PhysicalSortExpr], partition: &Partition) -> Result<Self> {
        let keys = order_by.iter().map(|key| Arc::clone(&key.expr)).collect();
        Ok(Self {
            batches: partition.read()?,
            changes: KeyChanges::new(keys),
            starts: Vec::new(),
            earlier_groups: 0,
            rows_read: 0,
        })
    }

    /// The first row of a group, counted from 0, or the size of the partition if there is none.
    async fn start(&mut self, group: usize) -> Result<usize> {
        loop {
            if let Some(start) = self.starts.get(group - self.earlier_groups) {
                return Ok(*start);
            }
            let Some(batch) = self.batches.try_next().await? else {
                return Ok(self.rows_read);
            };

            self.earlier_groups += self.starts.len();
            self.starts = self.changes.find(&batch)?;
            for start in &mut self.starts {
                *start += self.rows_read;
            }
            self.rows_read += batch.num_rows();
        }
    }
}
