//! Finds columns by name.

use std::cell::Cell;

thread_local! {
    static LAST: Cell<usize> = const { Cell::new(0) };
}

/// The position of the item that `matches`, which must be the only one.
///
/// Most callers look up all columns of one list in another with nearly the same order, so the
/// search resumes at the thread's previous hit. This avoids quadratic time in the number of
/// columns.
pub fn position<T>(items: &[T], matches: impl Fn(&T) -> bool) -> Option<usize> {
    let start = LAST.get().min(items.len());
    let (before, after) = items.split_at(start);
    let found = after
        .iter()
        .position(&matches)
        .map(|at| start + at)
        .or_else(|| before.iter().position(&matches));
    found.inspect(|at| LAST.set(*at))
}

#[cfg(test)]
mod tests {
    use super::position;

    #[test]
    fn items_are_found_in_any_order() {
        let items: Vec<usize> = (0..10).collect();
        for wanted in [0, 1, 9, 3, 3, 10, 2] {
            assert_eq!(
                position(&items, |item| *item == wanted),
                (wanted < 10).then_some(wanted)
            );
        }
        assert_eq!(position(&items[..2], |item| *item == 1), Some(1));
    }
}
