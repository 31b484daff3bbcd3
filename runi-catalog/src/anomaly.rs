//! Compares the counts of a run with the history of its scenario.
//!
//! A value is unusual if fewer than two recent runs came close to it, which is the
//! [distance-based outlier](https://www.vldb.org/conf/1998/p392.pdf) of Knorr and Ng. Unlike a test
//! against the mean, this accepts quiet weekends and steady growth, and adapts to a new level after
//! two runs.

use runi_api::v1::RunSummary;
use runi_model::text::{number, plural};

/// The number of earlier runs that a run is compared with.
pub const BASELINE_RUNS: usize = 30;
/// With fewer earlier runs, nothing is unusual.
const MIN_BASELINE: usize = 8;
const MIN_NEIGHBORS: usize = 2;

/// Values are close if they differ by less than this share, or by less than the usual spread.
const RELATIVE_TOLERANCE: f64 = 0.25;
/// The usual spread in median absolute deviations. It equals 3.5 standard deviations of a normal
/// distribution.
const SPREAD: f64 = 3.5 * 1.4826;
/// Smaller differences never count: in rows, and in the share of quarantined rows.
const MIN_ROWS: f64 = 10.0;
const MIN_RATE: f64 = 0.01;

/// Describes what is unusual about `run`. `earlier` has the runs of its scenario, newest first.
#[must_use]
pub fn find_anomalies<'r>(
    run: &RunSummary,
    earlier: impl IntoIterator<Item = &'r RunSummary>,
) -> Vec<String> {
    let earlier = earlier.into_iter().filter(|other| other.is_comparable);
    let baseline: Vec<&RunSummary> = earlier.take(BASELINE_RUNS).collect();
    if !run.is_comparable || baseline.len() < MIN_BASELINE {
        return Vec::new();
    }

    let usual = |measure: fn(&RunSummary) -> f64, floor: f64| {
        let values: Vec<f64> = baseline.iter().map(|other| measure(other)).collect();
        is_outlier(measure(run), &values, floor).then(|| median(values))
    };
    let volume = |verb: &str, rows: u64, usual: f64| {
        let (rows, usual) = (plural(rows, "row"), number(usual.round() as u64));
        format!("the last run {verb} {rows}, and the median is {usual}")
    };

    // An unusual input explains an unusual output, so only one of them is reported.
    let read = usual(|run| run.rows_read as f64, MIN_ROWS);
    let read = read.map(|usual| volume("read", run.rows_read, usual));
    let published = || {
        let usual = usual(|run| run.rows_published as f64, MIN_ROWS)?;
        Some(volume("published", run.rows_published, usual))
    };

    let rate = usual(quarantine_rate, MIN_RATE).filter(|usual| quarantine_rate(run) > *usual);
    let rate = rate.map(|usual| {
        format!(
            "the last run quarantined {:.1}% of its rows, and the median is {:.1}%",
            quarantine_rate(run) * 100.0,
            usual * 100.0
        )
    });

    rate.into_iter().chain(read.or_else(published)).collect()
}

/// The share of the rows read that were quarantined.
pub(crate) fn quarantine_rate(run: &RunSummary) -> f64 {
    run.rows_quarantined as f64 / run.rows_read.max(1) as f64
}

fn is_outlier(value: f64, earlier: &[f64], floor: f64) -> bool {
    let center = median(earlier.to_vec());
    let deviation = median(earlier.iter().map(|it| (it - center).abs()).collect());
    let tolerance = floor
        .max(SPREAD * deviation)
        .max(RELATIVE_TOLERANCE * value);

    let neighbors = earlier.iter().filter(|it| (*it - value).abs() <= tolerance);
    neighbors.count() < MIN_NEIGHBORS
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(rows: u64, quarantined: u64) -> RunSummary {
        RunSummary {
            rows_read: rows,
            rows_published: rows - quarantined,
            rows_quarantined: quarantined,
            is_comparable: true,
            ..RunSummary::default()
        }
    }

    /// The positions in a series at which a warning is raised.
    fn warnings(series: impl IntoIterator<Item = RunSummary>) -> Vec<usize> {
        let series = Vec::from_iter(series);
        let is_unusual =
            |at: &usize| !find_anomalies(&series[*at], series[..*at].iter().rev()).is_empty();
        (0..series.len()).filter(is_unusual).collect()
    }

    #[test]
    fn weekends_growth_and_tiny_tables_are_normal() {
        let weekly = (0..90).map(|day| {
            if day % 7 < 5 {
                10_000 + day * 37 % 500
            } else {
                900
            }
        });
        assert_eq!(warnings(weekly.map(|rows| run(rows, rows / 200))), [0; 0]);

        let growing = (0..90).map(|day| (1000.0 * 1.05_f64.powi(day)) as u64);
        assert_eq!(warnings(growing.map(|rows| run(rows, 0))), [0; 0]);

        assert_eq!(
            warnings((0..30).map(|day| run(if day == 20 { 9 } else { 2 }, 0))),
            [0; 0]
        );
    }

    #[test]
    fn a_drop_warns_until_it_is_the_new_level() {
        let rows = (0..30).map(|day| if day < 20 { 10_000 + day } else { 6000 });
        assert_eq!(warnings(rows.map(|rows| run(rows, 0))), [20, 21]);
    }

    #[test]
    fn only_a_higher_quarantine_rate_warns() {
        let usual = vec![run(10_000, 300); 10];
        assert_eq!(
            find_anomalies(&run(10_000, 900), &usual),
            ["the last run quarantined 9.0% of its rows, and the median is 3.0%"]
        );
        assert!(find_anomalies(&run(10_000, 0), &usual).is_empty());
    }
}
