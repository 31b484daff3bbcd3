//! Selects the sheets of a workbook that a source reads.

use super::WorkbookError;
use super::table::{self, SheetHeader};
use super::workbook::Workbook;
use runi_io::source::SourceSpec;
use runi_model::glob::matcher;
use runi_model::ir::SheetOptions;

/// One sheet of a source.
pub(super) struct SelectedSheet {
    /// The options, with the name of this sheet.
    pub(super) options: SheetOptions,
    pub(super) header: SheetHeader,
}

impl SelectedSheet {
    fn read(
        workbook: &mut Workbook,
        options: &SheetOptions,
        name: String,
        spec: &SourceSpec<'_>,
    ) -> Result<Self, WorkbookError> {
        let options = SheetOptions {
            name: Some(name),
            ..options.clone()
        };
        let header = table::header(workbook, &options, spec)?;
        Ok(Self { options, header })
    }

    pub(super) fn column_names(&self) -> impl Iterator<Item = &String> {
        self.header.columns.iter().map(|(_, name)| name)
    }
}

/// The sheets in the order of their tabs. There is at least one.
pub(super) fn select(
    workbook: &mut Workbook,
    options: &SheetOptions,
    spec: &SourceSpec<'_>,
) -> Result<Vec<SelectedSheet>, WorkbookError> {
    let visible = workbook.visible_sheets()?;
    let names: Vec<String> = match (&options.name, options.pattern()) {
        (_, Some(pattern)) => {
            // A glob would treat a slash as the end of a directory.
            let normalized = |name: &str| name.trim().to_lowercase().replace('/', "_");
            let glob = matcher(&normalized(pattern));
            let is_match = |name: &&String| glob.iter().any(|it| it.is_match(normalized(name)));
            visible.iter().filter(is_match).cloned().collect()
        }
        (Some(name), None) => vec![workbook.find_sheet(Some(name))?],
        (None, None) => vec![workbook.find_sheet(None)?],
    };

    let mut selected = Vec::new();
    for name in names {
        selected.push(SelectedSheet::read(workbook, options, name, spec)?);
    }
    // An empty sheet has no rows, and so needs no header.
    if selected.iter().any(|it| !it.header.columns.is_empty()) {
        selected.retain(|it| !it.header.columns.is_empty());
    }
    let Some(first) = selected.first() else {
        return Err(WorkbookError::NoSheet(visible));
    };

    // The default must not leave out the continuation of a table.
    if options.name.is_none() && options.header > 0 && !first.header.columns.is_empty() {
        for name in visible.into_iter().skip(1) {
            let other = SelectedSheet::read(workbook, options, name, spec)?;
            let has = |name: &String| other.column_names().any(|it| it.eq_ignore_ascii_case(name));
            if first.column_names().all(has) {
                return Err(WorkbookError::SeveralSheets);
            }
        }
    }
    Ok(selected)
}
