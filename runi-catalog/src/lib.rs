//! The datasets of a workspace, their lineage, and the pages that show them. A cluster serves these pages, and `runi dashboard --out` writes
//! them to files.
//!
//! ```text
//! catalog   the datasets that scenarios read and write, and which are made from which
//! summary   what is kept of a run
//! health    whether a dataset is good, and why not
//! pages     HTML
//! web       what each server of the pages has to check and to send
//! ```

mod catalog;
mod health;
pub mod pages;
mod summary;
pub mod web;

pub use catalog::{Catalog, Column, Dataset, Writer, place};
pub use health::{Health, Outcome};
pub use summary::summarize;
