//! The parts that need no workbook parser, and also exist without the `xlsx` feature.

use runi_model::ir::SheetOptions;

/// Joins the name of an error and the address of its cell.
pub(super) const IN_CELL: &str = " in cell ";

/// Where the table of a workbook probably is.
#[derive(Debug)]
pub struct DetectedSheet {
    pub sheet: SheetOptions,
    /// The names of the other sheets that are not hidden.
    pub others: Vec<String>,
    /// What the user should check. The remarks never quote cells.
    pub remarks: Vec<String>,
}

/// Whether a string represents a cell error. Errors are kept as text, so that a replay rejects them
/// until they are corrected.
pub(crate) fn is_error(text: &str) -> bool {
    let is_address = |address: &str| {
        let row = address.trim_start_matches(|c: char| c.is_ascii_uppercase());
        row.len() < address.len() && row.parse::<u32>().is_ok()
    };
    text.starts_with('#')
        && text
            .rsplit_once(IN_CELL)
            .is_some_and(|(_, address)| is_address(address))
}
