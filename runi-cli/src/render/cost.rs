//! Renders usage and cost as a table, or as [FOCUS 1.0](https://focus.finops.org) CSV.

use super::text::{bytes, table};
use runi_api::v1::get_cost_request::Level;
use runi_api::v1::{CostLine, CostReport, Prices};
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::scalar::Date;
use serde_json::Value;

/// Formats an amount with four decimals, since many runs cost less than a cent.
pub(crate) fn money(amount: f64) -> String {
    format!("{amount:.4}")
}

/// Renders the report as a table, most expensive first.
pub(crate) fn to_text(report: &CostReport, by: Level) -> String {
    let names = match by {
        Level::Herd => 1,
        Level::Scenario => 4,
        Level::Dataset => 5,
    };
    let mut lines: Vec<&CostLine> = report.lines.iter().collect();
    lines.sort_by(|a, b| {
        b.cost
            .total_cmp(&a.cost)
            .then(b.cpu_seconds.total_cmp(&a.cpu_seconds))
    });

    let mut total = CostLine {
        herd: "total".to_owned(),
        ..CostLine::default()
    };
    for line in &lines {
        total.cpu_seconds += line.cpu_seconds;
        total.memory_gb_seconds += line.memory_gb_seconds;
        total.bytes_read = total.bytes_read.saturating_add(line.bytes_read);
        total.bytes_written = total.bytes_written.saturating_add(line.bytes_written);
        total.cost += line.cost;
    }

    let has_prices = !report.currency.is_empty();
    let row = |line: &CostLine| {
        let own = [
            &line.herd,
            &line.workspace,
            &line.environment,
            &line.scenario,
            &line.dataset,
        ]
        .into_iter()
        .take(names)
        .cloned();
        let amounts = [
            format!("{:.1}", line.cpu_seconds),
            format!("{:.1}", line.memory_gb_seconds),
            bytes(line.bytes_read),
            bytes(line.bytes_written),
        ];
        own.chain(amounts)
            .chain(has_prices.then(|| money(line.cost)))
            .collect()
    };

    let rows: Vec<Vec<String>> = lines
        .iter()
        .copied()
        .chain((lines.len() > 1).then_some(&total))
        .map(row)
        .collect();

    let header = ["herd", "workspace", "env", "scenario", "dataset"]
        .into_iter()
        .take(names);
    let header: Vec<&str> = header
        .chain(["CPU s", "GB s", "read", "written"])
        .chain(has_prices.then_some(report.currency.as_str()))
        .collect();
    table(
        &header,
        &(0..header.len()).map(|at| at >= names).collect::<Vec<_>>(),
        &rows,
    )
}

/// The charge for one of the four priced resources.
struct FocusCharge {
    sku: &'static str,
    description: &'static str,
    /// The amount and its unit.
    consumed: (f64, &'static str),
    /// The same amount in the pricing unit.
    priced: (f64, &'static str),
    price: f64,
}

fn charges(line: &CostLine, prices: &Prices) -> [FocusCharge; 4] {
    let timed =
        |sku, description, seconds: f64, [small, large]: [&'static str; 2], price| FocusCharge {
            sku,
            description,
            consumed: (seconds, small),
            priced: (seconds / 3600.0, large),
            price,
        };
    let sized = |sku, description, size: u64, price| FocusCharge {
        sku,
        description,
        consumed: (size as f64, "B"),
        priced: (size as f64 / 1e9, "GB"),
        price,
    };

    [
        timed(
            "cpu",
            "CPU time",
            line.cpu_seconds,
            ["Core-Seconds", "Core-Hours"],
            prices.cpu,
        ),
        timed(
            "memory",
            "Reserved memory",
            line.memory_gb_seconds,
            ["GB-Seconds", "GB-Hours"],
            prices.memory,
        ),
        sized("read", "Data that was read", line.bytes_read, prices.read),
        sized(
            "written",
            "Data that was written",
            line.bytes_written,
            prices.written,
        ),
    ]
}

/// Formats a number with a decimal point, so that CSV readers do not infer an integer column.
fn decimal(number: f64) -> String {
    if number.fract() == 0.0 {
        format!("{number:.1}")
    } else {
        number.to_string()
    }
}

/// The columns of a row with their values. Empty ones are null.
fn focus_row(
    report: &CostReport,
    line: &CostLine,
    prices: &Prices,
    charge: &FocusCharge,
) -> Vec<(&'static str, String)> {
    let time = line.day.parse().map(Date::to_unix).unwrap_or_default();
    let day = IntervalUnit::Day.containing(time);
    let month = IntervalUnit::Month.containing(time);
    let start = |interval: Interval| format!("{}T00:00:00Z", Date::from_unix(interval.start()));
    let cost = decimal(charge.priced.0 * charge.price);
    let price = decimal(charge.price);

    let tags = [
        ("herd", &line.herd),
        ("domain", &line.domain),
        ("workspace", &line.workspace),
        ("environment", &line.environment),
    ];
    let tags = tags
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| (key, value.as_str()))
        .collect::<Value>();
    let (resource, kind) = match line.scenario.as_str() {
        "" => (String::new(), ""),
        scenario => (
            format!("{}/{}/{scenario}", line.workspace, line.environment),
            "Scenario",
        ),
    };

    let columns: [(&[&'static str], &str); 28] = [
        (
            &["BilledCost", "ContractedCost", "EffectiveCost", "ListCost"],
            &cost,
        ),
        (&["BillingAccountId", "BillingAccountName"], &report.cluster),
        (&["BillingCurrency"], &report.currency),
        (&["BillingPeriodStart"], &start(month)),
        (&["BillingPeriodEnd"], &start(month.next())),
        (&["ChargePeriodStart"], &start(day)),
        (&["ChargePeriodEnd"], &start(day.next())),
        // The validator for FOCUS 1.0 demands five names of earlier drafts: `ChargeType`,
        // `ResourceID`, and the three without `Name`.
        (&["ChargeCategory", "ChargeType"], "Usage"),
        (
            &[
                "InvoiceIssuerName",
                "ProviderName",
                "PublisherName",
                "ServiceName",
                "InvoiceIssuer",
                "Provider",
                "Publisher",
            ],
            "Runi",
        ),
        (&["ResourceID"], &resource),
        (&["ResourceName"], &line.scenario),
        (&["ResourceType"], kind),
        (&["ChargeDescription"], charge.description),
        (&["ChargeFrequency"], "Usage-Based"),
        (&["ConsumedQuantity"], &decimal(charge.consumed.0)),
        (&["ConsumedUnit"], charge.consumed.1),
        (&["ContractedUnitPrice", "ListUnitPrice"], &price),
        (&["PricingCategory"], "Standard"),
        (&["PricingQuantity"], &decimal(charge.priced.0)),
        (&["PricingUnit"], charge.priced.1),
        (&["ServiceCategory"], "Analytics"),
        (&["SkuId"], charge.sku),
        (
            &["SkuPriceId"],
            &format!(
                "{}-{}",
                charge.sku,
                if prices.from.is_empty() {
                    "free"
                } else {
                    &prices.from
                }
            ),
        ),
        (&["SubAccountId", "SubAccountName"], &line.herd),
        (&["Tags"], &tags.to_string()),
        (
            &[
                "ChargeClass",
                "RegionId",
                "RegionName",
                "CommitmentDiscountCategory",
                "CommitmentDiscountId",
            ],
            "",
        ),
        (
            &[
                "CommitmentDiscountName",
                "CommitmentDiscountStatus",
                "CommitmentDiscountType",
            ],
            "",
        ),
        (&["x_Dataset"], &line.dataset),
    ];

    columns
        .iter()
        .flat_map(|(names, value)| names.iter().map(move |name| (*name, (*value).to_owned())))
        .collect()
}

/// Renders the report as FOCUS CSV. The report must have daily lines.
pub(crate) fn to_focus(report: &CostReport) -> String {
    let quoted = |cell: String| {
        if cell.contains([',', '"', '\n', '\r']) {
            format!("\"{}\"", cell.replace('"', "\"\""))
        } else {
            cell
        }
    };

    let (nothing, free) = (CostLine::default(), Prices::default());
    let [any, ..] = charges(&nothing, &free);
    let mut text = focus_row(report, &nothing, &free, &any)
        .into_iter()
        .map(|(name, _)| name)
        .collect::<Vec<_>>()
        .join(",")
        + "\n";

    for line in &report.lines {
        let prices = report
            .prices
            .iter()
            .rfind(|prices| prices.from <= line.day)
            .unwrap_or(&free);
        for charge in charges(line, prices)
            .iter()
            .filter(|charge| charge.consumed.0 > 0.0)
        {
            text += &(focus_row(report, line, prices, charge)
                .into_iter()
                .map(|(_, cell)| quoted(cell))
                .collect::<Vec<_>>()
                .join(",")
                + "\n");
        }
    }
    text
}
