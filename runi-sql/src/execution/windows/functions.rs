//! Recognizes DataFusion's window expressions.
//!
//! DataFusion 55 has no accessors for `filter`, `ignore nulls` or the direction of a function, so
//! they are read from the last fields of its `Debug` output. An expression with unexpected output
//! is not recognized.

use crate::aggregates::corrected::has_constant_state;
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{WindowFrame, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::window::{
    PlainAggregateWindowExpr, SlidingAggregateWindowExpr, StandardWindowExpr,
};
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::WindowExpr;
use datafusion::physical_plan::windows::WindowUDFExpr;
use std::sync::Arc;

/// Up to this offset, the rows of a frame need about as much memory as a batch.
const SHORT_OFFSET: u64 = 8192;

/// A window function that can be evaluated by replaying a partition.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) kind: FunctionKind,
    pub(super) frame: Arc<WindowFrame>,
    pub(super) order_by: Vec<PhysicalSortExpr>,
}

#[derive(Debug)]
pub(super) enum FunctionKind {
    Ranking(Ranking),
    Aggregate {
        aggregate: Arc<AggregateFunctionExpr>,
        is_sliding: bool,
    },
    NthValue(NthValue),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumeDist,
    /// The number of buckets, which is not zero.
    Ntile(usize),
}

/// One value of the frame. `lag` and `lead` use the frame of all preceding or all following rows.
#[derive(Debug, Clone)]
pub(super) struct NthValue {
    pub(super) value: Arc<dyn PhysicalExpr>,
    /// 1 is the first value, and -1 the last. It is not zero.
    pub(super) position: i64,
    pub(super) ignores_nulls: bool,
    /// The result if the frame has too few values.
    pub(super) default: ScalarValue,
}

impl Function {
    pub(super) fn of(expr: &Arc<dyn WindowExpr>) -> Option<Self> {
        // Each cursor evaluates the arguments again.
        if expr.expressions().iter().any(is_volatile) {
            return None;
        }

        let (kind, frame) = match expr.as_any().downcast_ref::<StandardWindowExpr>() {
            Some(standard) => {
                let call = standard.get_standard_func_expr().as_any();
                builtin(expr.as_ref(), call.downcast_ref::<WindowUDFExpr>()?)?
            }
            None => (
                aggregate(expr.as_ref())?,
                Arc::clone(expr.get_window_frame()),
            ),
        };
        Some(Self {
            kind,
            frame,
            order_by: expr.order_by().to_vec(),
        })
    }

    /// Whether `BoundedWindowAggExec` keeps only a few rows for this function, whatever the data.
    /// A `range` or `groups` frame can have any number of peers, and `ignore nulls` can skip any
    /// number of rows.
    pub(super) fn needs_few_rows(&self) -> bool {
        let bounds = [&self.frame.start_bound, &self.frame.end_bound];
        let is_open = bounds.iter().any(|bound| bound.is_unbounded());
        let has_short_offsets =
            self.frame.units == WindowFrameUnits::Rows && bounds.into_iter().all(is_short);

        match &self.kind {
            FunctionKind::Ranking(_) => true,
            FunctionKind::Aggregate { aggregate, .. } => {
                let grows = aggregate.is_distinct() || !has_constant_state(aggregate.fun().name());
                has_short_offsets && !(is_open && grows)
            }
            FunctionKind::NthValue(nth) => {
                let looks_far = nth.ignores_nulls || nth.position.unsigned_abs() > SHORT_OFFSET;
                has_short_offsets && !(is_open && looks_far)
            }
        }
    }
}

fn is_short(bound: &WindowFrameBound) -> bool {
    match bound {
        WindowFrameBound::Preceding(ScalarValue::UInt64(Some(rows)))
        | WindowFrameBound::Following(ScalarValue::UInt64(Some(rows))) => *rows <= SHORT_OFFSET,
        _ => true,
    }
}

fn aggregate(expr: &dyn WindowExpr) -> Option<FunctionKind> {
    if !format!("{expr:?}").ends_with("filter: None }") {
        return None;
    }

    let (aggregate, is_sliding) = match expr.as_any().downcast_ref::<PlainAggregateWindowExpr>() {
        Some(plain) => (plain.get_aggregate_expr(), false),
        None => {
            let sliding = expr.as_any().downcast_ref::<SlidingAggregateWindowExpr>()?;
            (sliding.get_aggregate_expr(), true)
        }
    };
    Some(FunctionKind::Aggregate {
        aggregate: Arc::new(aggregate.clone()),
        is_sliding,
    })
}

fn builtin(
    expr: &dyn WindowExpr,
    call: &WindowUDFExpr,
) -> Option<(FunctionKind, Arc<WindowFrame>)> {
    let ranking = match call.fun().name() {
        "row_number" => Ranking::RowNumber,
        "rank" => Ranking::Rank,
        "dense_rank" => Ranking::DenseRank,
        "percent_rank" => Ranking::PercentRank,
        "cume_dist" => Ranking::CumeDist,
        "ntile" => {
            let buckets = integer(call.args().first()?).filter(|buckets| *buckets > 0)?;
            Ranking::Ntile(usize::try_from(buckets).ok()?)
        }
        _ => return nth_value(expr, call),
    };
    Some((
        FunctionKind::Ranking(ranking),
        Arc::clone(expr.get_window_frame()),
    ))
}

fn nth_value(
    expr: &dyn WindowExpr,
    call: &WindowUDFExpr,
) -> Option<(FunctionKind, Arc<WindowFrame>)> {
    let text = format!("{call:?}");
    let (_, flags) = text.strip_suffix(" }")?.rsplit_once("is_reversed: ")?;
    let (is_reversed, ignores_nulls) = flags.split_once(", ignore_nulls: ")?;
    let direction: i64 = if is_reversed.parse::<bool>().ok()? {
        -1
    } else {
        1
    };

    let name = call.fun().name();
    let offset = call.args().get(1).map_or(Some(1), integer)?;
    let position = match name {
        "first_value" => 1,
        "last_value" => -1,
        "nth_value" | "lead" => offset.checked_mul(direction)?,
        "lag" => offset.checked_mul(-direction)?,
        _ => return None,
    };
    if position == 0 {
        return None;
    }
    let frame = match name {
        "lag" | "lead" => Arc::new(other_rows(position > 0)),
        _ => Arc::clone(expr.get_window_frame()),
    };

    let field = expr.field().ok()?;
    let default = match call.args().get(2) {
        Some(default) => literal(default, field.data_type())?,
        None => ScalarValue::try_new_null(field.data_type()).ok()?,
    };
    let nth = NthValue {
        value: expr.expressions().into_iter().next()?,
        position,
        ignores_nulls: ignores_nulls.parse().ok()?,
        default,
    };
    Some((FunctionKind::NthValue(nth), frame))
}

/// All rows after the current one, or all rows before it.
fn other_rows(follows: bool) -> WindowFrame {
    let (next, unbounded) = (ScalarValue::UInt64(Some(1)), ScalarValue::UInt64(None));
    let (start, end) = if follows {
        (
            WindowFrameBound::Following(next),
            WindowFrameBound::Following(unbounded),
        )
    } else {
        (
            WindowFrameBound::Preceding(unbounded),
            WindowFrameBound::Preceding(next),
        )
    };
    WindowFrame::new_bounds(WindowFrameUnits::Rows, start, end)
}

fn literal(arg: &Arc<dyn PhysicalExpr>, ty: &DataType) -> Option<ScalarValue> {
    arg.downcast_ref::<Literal>()?.value().cast_to(ty).ok()
}

fn integer(arg: &Arc<dyn PhysicalExpr>) -> Option<i64> {
    match literal(arg, &DataType::Int64)? {
        ScalarValue::Int64(value) => value,
        _ => None,
    }
}
