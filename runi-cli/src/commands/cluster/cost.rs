//! `runi cluster cost`: reports the resource usage and cost of runs.

use crate::cli::GlobalArgs;
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cost::{money, to_focus, to_text};
use crate::shell::Shell;
use clap::{Args, Subcommand, ValueEnum};
use runi_api::json;
use runi_api::v1::get_cost_request::Level;
use runi_api::v1::{Budget, CostReport, GetCostRequest, Prices, SetPricesRequest};
use runi_model::scalar::Date;

#[derive(Debug, Args)]
#[command(after_help = "\
Dates are in UTC. Memory is charged by reservation, and failed attempts are included.

Examples:
  runi cluster cost
  runi cluster cost --herd finance --by dataset
  runi cluster cost --from 2026-01-01 --until 2026-01-31 --format focus")]
pub(crate) struct CostArgs {
    #[command(subcommand)]
    command: Option<CostCommand>,
    /// Filter by herd
    #[arg(long, value_name = "HERD")]
    herd: Option<String>,
    /// Level to group by
    #[arg(long, value_enum, default_value_t = CostGrouping::Scenario, value_name = "LEVEL")]
    by: CostGrouping,
    /// First day (default: the first of the month)
    #[arg(long, value_name = "DATE", value_parser = day)]
    from: Option<String>,
    /// Last day (default: today)
    #[arg(long, value_name = "DATE", value_parser = day)]
    until: Option<String>,
    /// Output format; `focus` is FOCUS 1.0 CSV with daily rows
    #[arg(long, value_enum, default_value_t = CostFormat::Human, value_name = "FORMAT")]
    format: CostFormat,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum CostGrouping {
    Herd,
    Scenario,
    Dataset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum CostFormat {
    Human,
    Json,
    Focus,
}

#[derive(Debug, Subcommand)]
enum CostCommand {
    /// Set unit prices (administrators only)
    #[command(after_help = "\
Examples:
  runi cluster cost set-prices --currency EUR --cpu 0.04 --memory 0.005")]
    SetPrices(PricesArgs),
}

#[derive(Debug, Args)]
struct PricesArgs {
    /// ISO 4217 currency code, such as EUR
    #[arg(long, value_name = "CODE")]
    currency: String,
    /// Price per CPU-hour
    #[arg(long, value_name = "PRICE", default_value = "0")]
    cpu: f64,
    /// Price per GB-hour of reserved memory
    #[arg(long, value_name = "PRICE", default_value = "0")]
    memory: f64,
    /// Price per GB read
    #[arg(long, value_name = "PRICE", default_value = "0")]
    read: f64,
    /// Price per GB written
    #[arg(long, value_name = "PRICE", default_value = "0")]
    written: f64,
    /// Effective date; replaces all later prices (default: today)
    #[arg(long, value_name = "DATE", value_parser = day)]
    from: Option<String>,
}

fn day(text: &str) -> Result<String, &'static str> {
    text.parse::<Date>()
        .map(|day| day.to_string())
        .map_err(|_| "expected a date such as `2026-01-05`")
}

const SET_PRICES: &str = "an administrator sets them with \
     `runi cluster cost set-prices --currency EUR --cpu 0.04 --memory 0.005`";

pub(super) fn exec(
    args: &CostArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let cluster = ClusterSession::connect()?;
    if let Some(CostCommand::SetPrices(PricesArgs {
        currency,
        cpu,
        memory,
        read,
        written,
        from,
    })) = &args.command
    {
        let from = from.clone().unwrap_or_default();
        let currency = currency.to_uppercase();
        let request = SetPricesRequest {
            prices: Some(Prices {
                from,
                currency,
                cpu: *cpu,
                memory: *memory,
                read: *read,
                written: *written,
            }),
        };
        print_prices(
            &cluster.call(async |client| client.set_prices(request.clone()).await)?,
            shell,
        );
        return Ok(Exit::Ok);
    }

    let by = match args.by {
        CostGrouping::Herd => Level::Herd,
        CostGrouping::Scenario => Level::Scenario,
        CostGrouping::Dataset => Level::Dataset,
    };
    let request = GetCostRequest {
        herd: args.herd.clone().unwrap_or_default(),
        environment: global.env.clone().unwrap_or_default(),
        from: args.from.clone().unwrap_or_default(),
        to: args.until.clone().unwrap_or_default(),
        by: by.into(),
        daily: args.format == CostFormat::Focus,
    };

    let report = cluster.call(async |client| client.get_cost(request.clone()).await)?;
    match args.format {
        CostFormat::Json => shell.print_json(&json::value(&report))?,
        CostFormat::Focus if report.currency.is_empty() => {
            return Err(CommandError::problems(
                "FOCUS needs a currency, and the cluster has no prices",
            )
            .hint(SET_PRICES));
        }
        CostFormat::Focus => shell.print_file(&to_focus(&report)),
        CostFormat::Human => print(&report, by, shell),
    }
    Ok(Exit::Ok)
}

fn print(report: &CostReport, by: Level, shell: &Shell) {
    if report.lines.is_empty() {
        shell.note("no run has ended in this period, or you may not see its cost");
    } else {
        shell.print(&to_text(report, by));
    }
    shell.note(&format!("the period is {} to {}", report.from, report.to));

    let first = report
        .prices
        .iter()
        .rposition(|prices| prices.from <= report.from)
        .unwrap_or_default();
    report
        .prices
        .iter()
        .skip(first)
        .filter(|prices| prices.from <= report.to)
        .for_each(|prices| print_prices(prices, shell));

    if report.prices.is_empty() {
        shell.warn(&format!(
            "the cluster has no prices, so budgets have no effect; {SET_PRICES}"
        ));
        return;
    }

    for Budget {
        herd,
        environment,
        month,
        spent,
        warn,
        stop,
    } in &report.budgets
    {
        let limits = [("runs stop", *stop), ("the cluster warns", *warn)]
            .into_iter()
            .filter(|(_, limit)| *limit > 0.0);
        let is_reached = limits.clone().any(|(_, limit)| *spent >= limit);
        let limits: Vec<String> = limits
            .map(|(effect, limit)| format!("{effect} at {limit}"))
            .collect();
        let text = format!(
            "`{herd}` has spent {} {} in {month} in `{environment}`; {}",
            money(*spent),
            report.currency,
            limits.join(", and ")
        );
        if is_reached {
            shell.warn(&text)
        } else {
            shell.note(&text)
        }
    }
}

fn print_prices(
    Prices {
        from,
        currency,
        cpu,
        memory,
        read,
        written,
    }: &Prices,
    shell: &Shell,
) {
    let prices = format!(
        "{cpu} per CPU-hour, {memory} per GB-hour, {read} per GB read, {written} per GB written"
    );
    shell.note(&format!(
        "the prices from {from} on, in {currency}: {prices}"
    ));
}
