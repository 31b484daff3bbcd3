//! Checks that a `select` yields the same rows incrementally, over the batches of a stream, as in a
//! single batch. Unknown operators are rejected.

use crate::resolved::{JoinKind, Relation, RelationKind, Scalar, ScalarKind, resolve_query};
use runi_model::ir::{EventTime, QueryNode, WindowKind};
use runi_model::schema::Schema;
use runi_model::sql::{QueryFlow, StreamColumnRole, StreamFlow, UnboundedReason};
use runi_model::types::{DataType, TimeUnit};

/// As [`StreamFlow`], with the roles of the columns by position.
enum RelationFlow {
    Table,
    Stream(Vec<Option<StreamColumnRole>>),
    /// The second stream of an interval join, by view name.
    Partner(String),
}

struct FlowAnalysis<'a> {
    views: &'a [(String, Schema, StreamFlow)],
    window: Option<&'a WindowKind>,
    joined: Vec<(String, EventTime)>,
}

/// See [`SqlEngine::flow`](runi_model::sql::SqlEngine::flow).
pub(crate) fn flow(
    query: &QueryNode,
    views: &[(String, Schema, StreamFlow)],
    window: Option<&WindowKind>,
) -> Result<QueryFlow, UnboundedReason> {
    let schemas: Vec<_> = views
        .iter()
        .map(|(name, schema, _)| (name.clone(), schema.clone()))
        .collect();
    let relation = resolve_query(query, &schemas).map_err(|what| {
        rejected(
            format!("a stream cannot use {what}"),
            "write the rows to a table, and do this in a scenario that reads it",
        )
    })?;

    let mut analysis = FlowAnalysis {
        views,
        window,
        joined: Vec::new(),
    };
    let flow = match analysis.input(&relation)? {
        None => StreamFlow::Table,
        Some(roles) => StreamFlow::Stream(
            relation
                .columns
                .iter()
                .zip(roles)
                .filter_map(|((name, _), role)| Some((name.clone(), role?)))
                .collect(),
        ),
    };

    Ok(QueryFlow {
        flow,
        joined: analysis.joined,
    })
}

fn rejected(why: impl Into<String>, help: impl Into<String>) -> UnboundedReason {
    UnboundedReason {
        why: why.into(),
        help: help.into(),
    }
}

fn unbounded_join_error(view: &str) -> UnboundedReason {
    let help = format!(
        "join `{view}` itself with the rows of the window, and limit its time in both \
         directions: `join {view} b on … and b.at between a.at and a.at + interval '10 \
         minutes'`; only the rows of the window may lack a partner"
    );
    rejected(
        format!("`{view}` is a second stream, and all of its rows would have to be kept"),
        help,
    )
}

fn position(scalar: &Scalar) -> Option<usize> {
    if let ScalarKind::Column { depth: 0, index } = scalar.kind {
        Some(index)
    } else {
        None
    }
}

fn role(roles: &[Option<StreamColumnRole>], scalar: &Scalar) -> Option<StreamColumnRole> {
    *roles.get(position(scalar)?)?
}

impl FlowAnalysis<'_> {
    /// The roles of the columns. `None` for a table.
    fn input(
        &mut self,
        relation: &Relation,
    ) -> Result<Option<Vec<Option<StreamColumnRole>>>, UnboundedReason> {
        match self.rows(relation)? {
            RelationFlow::Table => Ok(None),
            RelationFlow::Stream(roles) => Ok(Some(roles)),
            RelationFlow::Partner(view) => Err(unbounded_join_error(&view)),
        }
    }

    /// Fails unless these columns partition the rows by window. For the message, `what` names the
    /// operator, and `clause` is where the window columns belong.
    fn require_window_bound(
        &self,
        roles: impl Iterator<Item = Option<StreamColumnRole>>,
        what: &str,
        clause: &str,
    ) -> Result<(), UnboundedReason> {
        let help = match self.window {
            Some(window) if window.is_bounded_by(&roles.flatten().collect::<Vec<_>>()) => {
                return Ok(());
            }
            Some(window) => format!("add `{}` to {clause}", window.columns()),
            None => format!(
                "add `@window(1m, on=COLUMN)` to the scenario, and `window_start` to {clause}"
            ),
        };
        Err(rejected(
            format!("{what} would need all rows of the stream"),
            help,
        ))
    }

    fn rows(&mut self, relation: &Relation) -> Result<RelationFlow, UnboundedReason> {
        let (input, scalars): (&Relation, Vec<&Scalar>) = match &relation.kind {
            RelationKind::View(name) => {
                return Ok(
                    match self
                        .views
                        .iter()
                        .find(|(view, ..)| view == name)
                        .map(|(.., flow)| flow)
                    {
                        Some(StreamFlow::Table) => RelationFlow::Table,
                        Some(StreamFlow::Stream(roles)) => RelationFlow::Stream(
                            relation
                                .columns
                                .iter()
                                .map(|(name, _)| roles.get(name).copied())
                                .collect(),
                        ),
                        Some(StreamFlow::Partner) => RelationFlow::Partner(name.clone()),
                        None => {
                            return Err(rejected(
                                format!("a stream cannot use `{name}`"),
                                "read these rows from a source",
                            ));
                        }
                    },
                );
            }
            RelationKind::Values(rows) => {
                return self
                    .subqueries(rows.iter().flatten())
                    .map(|()| RelationFlow::Table);
            }
            RelationKind::Alias(input, _) => return self.rows(input),
            RelationKind::Join(..) => return self.join(relation, None),
            RelationKind::Filter(input, condition)
                if matches!(input.kind, RelationKind::Join(_, JoinKind::Inner, ..)) =>
            {
                return self.join(input, Some(condition));
            }
            RelationKind::UnionAll(parts) => return self.union(parts),
            RelationKind::Filter(input, condition) => (input, vec![condition]),
            RelationKind::Project(input, values) | RelationKind::Window(input, values) => {
                (input, values.iter().collect())
            }
            RelationKind::Group(input, keys, values) => {
                (input, keys.iter().chain(values).collect())
            }
            RelationKind::Sort(input, keys) => (input, keys.iter().map(|key| &key.value).collect()),
            RelationKind::Limit(input, ..) | RelationKind::Distinct(input) => (input, Vec::new()),
        };

        self.subqueries(scalars)?;
        let Some(mut roles) = self.input(input)? else {
            return Ok(RelationFlow::Table);
        };

        match &relation.kind {
            RelationKind::Project(_, values) => {
                roles = values.iter().map(|value| role(&roles, value)).collect()
            }
            RelationKind::Group(_, keys, _) => {
                roles = keys.iter().map(|key| role(&roles, key)).collect();
                self.require_window_bound(
                    roles.iter().copied(),
                    "this aggregate",
                    "the `group by`",
                )?;
            }
            RelationKind::Window(_, functions) => {
                for function in functions {
                    let over = if let ScalarKind::Aggregate(call) = &function.kind {
                        call.over.as_ref()
                    } else {
                        None
                    };
                    let keys = over.into_iter().flat_map(|over| &over.partition);
                    self.require_window_bound(
                        keys.map(|key| role(&roles, key)),
                        "this window function",
                        "its `partition by`",
                    )?;
                }
            }
            RelationKind::Distinct(_) => self.require_window_bound(
                roles.iter().copied(),
                "the search for distinct rows",
                "the columns",
            )?,
            RelationKind::Limit(..) => {
                let help = "keep the first rows of each window: \
                     `qualify row_number() over (partition by window_start order by …) <= 10`";
                return Err(rejected("`limit` would need all rows of the stream", help));
            }
            _ => {}
        }

        roles.resize(relation.columns.len(), None);
        Ok(RelationFlow::Stream(roles))
    }

    fn union(&mut self, parts: &[Relation]) -> Result<RelationFlow, UnboundedReason> {
        let flows = parts
            .iter()
            .map(|part| self.input(part))
            .collect::<Result<Vec<_>, _>>()?;
        if flows.iter().any(Option::is_some) && flows.iter().any(Option::is_none) {
            return Err(rejected(
                "each batch would add the rows of the table to this `union` again",
                "write the table in a scenario of its own",
            ));
        }
        let common = |a: Vec<Option<StreamColumnRole>>, b: Vec<Option<StreamColumnRole>>| {
            a.into_iter()
                .zip(b)
                .map(|(a, b)| a.filter(|_| a == b))
                .collect()
        };
        Ok(flows
            .into_iter()
            .flatten()
            .reduce(common)
            .map_or(RelationFlow::Table, RelationFlow::Stream))
    }

    /// `filter` is the `where` above an inner join.
    fn join(
        &mut self,
        join: &Relation,
        filter: Option<&Scalar>,
    ) -> Result<RelationFlow, UnboundedReason> {
        let RelationKind::Join(left, kind, right, on) = &join.kind else {
            return self.rows(join);
        };

        let mut conditions = Vec::new();
        on.iter()
            .chain(filter)
            .for_each(|condition| conjuncts(condition, &mut conditions));
        self.subqueries(conditions.iter().copied())?;

        let width = left.columns.len();
        let sides = [self.rows(left)?, self.rows(right)?];
        let of_side = |side: &RelationFlow, width: usize| {
            if let RelationFlow::Stream(roles) = side {
                roles.clone()
            } else {
                vec![None; width]
            }
        };
        let mut roles = [
            of_side(&sides[0], width),
            of_side(&sides[1], right.columns.len()),
        ]
        .concat();

        // Whether a side is preserved: its rows are returned without a match, or once for several.
        let keeps_left = !matches!(kind, JoinKind::Inner | JoinKind::Right);
        let keeps_right = matches!(kind, JoinKind::Right | JoinKind::Full);

        match &sides {
            [RelationFlow::Table, RelationFlow::Table] => return Ok(RelationFlow::Table),
            [RelationFlow::Stream(_), RelationFlow::Partner(view)] if !keeps_right => {
                self.within_time(view, right, width, &roles, &conditions)?
            }
            [RelationFlow::Partner(view), RelationFlow::Stream(_)] if !keeps_left => {
                self.within_time(view, left, 0, &roles, &conditions)?
            }
            [RelationFlow::Partner(view), _] | [_, RelationFlow::Partner(view)] => {
                return Err(unbounded_join_error(view));
            }
            [RelationFlow::Stream(_), RelationFlow::Stream(_)] => {
                let equal = conditions.iter().map(|condition| match &condition.kind {
                    ScalarKind::Binary(a, operator, b)
                        if operator == "=" || operator == "is not distinct from" =>
                    {
                        let is_across = (position(a)? < width) != (position(b)? < width);
                        role(&roles, a).filter(|own| is_across && Some(*own) == role(&roles, b))
                    }
                    _ => None,
                });
                self.require_window_bound(
                    equal,
                    "this join",
                    "the columns that `on` compares with `=`",
                )?;
            }
            [RelationFlow::Stream(_), RelationFlow::Table] if !keeps_right => {}
            [RelationFlow::Table, RelationFlow::Stream(_)] if !keeps_left => {}
            _ => {
                let why =
                    "whether a row of the table has a partner depends on all rows of the stream";
                return Err(rejected(
                    why,
                    "use a `join`, or a `left join` with the stream on the left",
                ));
            }
        }

        // The null-padded side of an outer join no longer identifies a window.
        let may_be_null = |at: usize| if at < width { keeps_right } else { keeps_left };
        roles
            .iter_mut()
            .enumerate()
            .filter(|(at, _)| may_be_null(*at))
            .for_each(|(_, role)| *role = None);
        roles.truncate(join.columns.len());
        Ok(RelationFlow::Stream(roles))
    }

    /// Finds the conditions that limit a time of the second stream in both directions. Its columns
    /// start at `first`.
    fn within_time(
        &mut self,
        view: &str,
        partner: &Relation,
        first: usize,
        roles: &[Option<StreamColumnRole>],
        conditions: &[&Scalar],
    ) -> Result<(), UnboundedReason> {
        if !matches!(self.window, Some(WindowKind::Fixed { .. })) {
            return Err(rejected(
                "sessions cannot be joined with a second stream",
                "use a tumbling or a sliding window",
            ));
        }

        let at_most: Vec<_> = conditions
            .iter()
            .flat_map(|condition| at_most(condition))
            .filter_map(|(a, b)| column_with_offset(a).zip(column_with_offset(b)))
            .collect();
        let own = |at: usize| {
            roles
                .get(at)
                .copied()
                .flatten()
                .filter(|role| !matches!(role, StreamColumnRole::By(_)))
        };

        let schema = self
            .views
            .iter()
            .find(|(name, ..)| name == view)
            .map(|(_, schema, _)| schema);

        for (at, (name, _)) in (first..).zip(&partner.columns) {
            let lower = at_most
                .iter()
                .filter(|((a, _), (b, _))| *b == at && own(*a).is_some());
            let from = lower.map(|((_, a), (_, b))| a.saturating_sub(*b)).max();
            // The end of a window is just after its last time.
            let upper = at_most
                .iter()
                .filter(|((a, _), (b, _))| *a == at && own(*b).is_some());
            let to = upper
                .map(|((_, a), (of, b))| {
                    b.saturating_sub(*a)
                        .saturating_add(i64::from(own(*of) == Some(StreamColumnRole::End)))
                })
                .min();

            let Some((from, to)) = from.zip(to) else {
                continue;
            };
            if schema
                .and_then(|schema| schema.get(name))
                .is_none_or(|column| column.nullable)
            {
                return Err(rejected(
                    format!("the time `{name}` of `{view}` may be null"),
                    format!("add `@required` to `{name}` in the contract"),
                ));
            }

            self.joined.push((
                view.to_owned(),
                EventTime {
                    column: name.clone(),
                    from: from.min(to),
                    to,
                },
            ));
            return Ok(());
        }

        Err(unbounded_join_error(view))
    }

    /// Fails if a subquery reads a stream.
    fn subqueries<'s>(
        &mut self,
        scalars: impl IntoIterator<Item = &'s Scalar>,
    ) -> Result<(), UnboundedReason> {
        let mut open: Vec<&Scalar> = scalars.into_iter().collect();
        while let Some(scalar) = open.pop() {
            match &scalar.kind {
                ScalarKind::Column { .. }
                | ScalarKind::Literal(_)
                | ScalarKind::Exists(_)
                | ScalarKind::Subquery(_) => {}
                ScalarKind::Cast(value) | ScalarKind::TryCast(value) | ScalarKind::In(value, _) => {
                    open.push(value)
                }
                ScalarKind::Binary(a, _, b) => open.extend([&**a, &**b]),
                ScalarKind::Call(_, args) => open.extend(args),
                ScalarKind::Case(arms, other) => open.extend(
                    arms.iter()
                        .flat_map(|(a, b)| [a, b])
                        .chain(other.as_deref()),
                ),
                ScalarKind::Aggregate(call) => {
                    let order = call
                        .order
                        .iter()
                        .chain(call.over.iter().flat_map(|over| &over.order))
                        .map(|key| &key.value);
                    open.extend(
                        call.args
                            .iter()
                            .chain(&call.filter)
                            .chain(order)
                            .chain(call.over.iter().flat_map(|over| &over.partition)),
                    );
                }
            }

            if let ScalarKind::Exists(query)
            | ScalarKind::Subquery(query)
            | ScalarKind::In(_, query) = &scalar.kind
                && !matches!(self.rows(query), Ok(RelationFlow::Table))
            {
                return Err(rejected(
                    "this subquery would need all rows of the stream",
                    "write a join that compares `window_start` with `=`",
                ));
            }
        }

        Ok(())
    }
}

fn conjuncts<'s>(condition: &'s Scalar, found: &mut Vec<&'s Scalar>) {
    match &condition.kind {
        ScalarKind::Binary(a, operator, b) if operator == "and" => {
            conjuncts(a, found);
            conjuncts(b, found);
        }
        _ => found.push(condition),
    }
}

/// The pairs `(a, b)` for which a true condition implies `a <= b`.
fn at_most(condition: &Scalar) -> Vec<(&Scalar, &Scalar)> {
    match &condition.kind {
        ScalarKind::Binary(a, operator, b) => match (&**a, operator.as_str(), &**b) {
            (a, "<" | "<=", b) | (b, ">" | ">=", a) => vec![(a, b)],
            (a, "=", b) => vec![(a, b), (b, a)],
            _ => Vec::new(),
        },
        ScalarKind::Call(name, args) => match (name.as_str(), args.as_slice()) {
            ("between", [value, low, high]) => vec![(low, value), (value, high)],
            _ => Vec::new(),
        },
        _ => Vec::new(),
    }
}

/// A timestamp as the position of a column and the microseconds that are added to it.
fn column_with_offset(scalar: &Scalar) -> Option<(usize, i64)> {
    let DataType::Timestamp { unit, zone } = &scalar.ty else {
        return None;
    };

    let digits = |unit: &TimeUnit| {
        [
            TimeUnit::Second,
            TimeUnit::Millisecond,
            TimeUnit::Microsecond,
        ]
        .iter()
        .take_while(|own| *own != unit)
        .count()
    };

    match &scalar.kind {
        ScalarKind::Cast(value) => {
            let is_exact = matches!(
                &value.ty,
                DataType::Timestamp { unit: from, zone: own }
                    if own == zone && digits(from) <= digits(unit)
            );
            column_with_offset(value).filter(|_| is_exact)
        }
        ScalarKind::Binary(value, operator, interval) if interval.ty == DataType::Interval => {
            let ScalarKind::Literal(Some(text)) = &interval.kind else {
                return None;
            };
            let parts: Vec<i64> = text
                .split(' ')
                .filter_map(|part| part.parse().ok())
                .collect();
            // Months vary in length, and so do days across a DST change.
            let &[0, days, micros] = parts.as_slice() else {
                return None;
            };

            let length = days.checked_mul(86_400_000_000)?.checked_add(micros)?;
            let is_exact = (days == 0 || zone.as_deref().is_none_or(|zone| zone == "UTC"))
                && length % [1_000_000, 1_000, 1, 1].get(digits(unit))? == 0;
            let (at, before) = column_with_offset(value).filter(|_| is_exact)?;
            match operator.as_str() {
                "+" => Some((at, before.checked_add(length)?)),
                "-" => Some((at, before.checked_sub(length)?)),
                _ => None,
            }
        }
        _ => Some((position(scalar)?, 0)),
    }
}
