//! Tests normal forms and guards in SQL: expressions with the same form must have the same result
//! in every row, also for nulls and failures.

mod forms;
mod guards;
mod random;
mod support;
