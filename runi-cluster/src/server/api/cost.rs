//! Cost reports and prices.

use super::accounts::require_admin;
use super::{RpcResult, caller};
use crate::auth::audit::record;
use crate::auth::caller::Caller;
use crate::auth::herds::declared_herds;
use crate::catalog::budgets::budgets;
use crate::catalog::cost::{
    DailyUsage, PRICES, PriceList, USED, UnitPrices, UsageAmounts, month_of, today,
};
use crate::server::cluster::Cluster;
use crate::store::keys::HerdId;
use crate::store::{Barn, Transaction};
use crate::util::blocking;
use runi_api::v1 as api;
use runi_api::v1::get_cost_request::Level;
use runi_lang::workspace::Permission;
use runi_model::name::slug;
use runi_model::scalar::Date;
use runi_telemetry::ScenarioLabels;
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

/// The number of usage records read per page.
const PAGE: usize = 1000;
/// The maximum number of report lines that fit into a response.
const MAX_LINES: usize = 100_000;
/// A sanity limit for prices.
const MAX_PRICE: f64 = 1e15;

/// Parses a date field, using `default` if it is empty.
fn day(field: &str, text: &str, default: String) -> Result<String, Status> {
    match text.parse::<Date>() {
        _ if text.is_empty() => Ok(default),
        Ok(date) => Ok(date.to_string()),
        Err(_) => Err(Status::invalid_argument(format!(
            "`{field}` must be a date such as `2026-01-05`"
        ))),
    }
}

/// The day, the herd, the workspace, the environment, the scenario and the dataset of a line.
type CostLineKey = [String; 6];

fn lines(
    barn: &Barn,
    request: &api::GetCostRequest,
    prices: &PriceList,
    mut is_wanted: impl FnMut(&ScenarioLabels) -> bool,
) -> Result<Vec<api::CostLine>, Status> {
    let mut sums: BTreeMap<CostLineKey, (String, UsageAmounts, f64)> = BTreeMap::new();
    let mut after = request.from.clone();
    let named = |is_named: bool, name: &str| {
        if is_named {
            name.to_owned()
        } else {
            String::new()
        }
    };
    let has_scenarios = request.by() != Level::Herd;
    let has_datasets = request.by() == Level::Dataset;

    'days: while let entries @ [.., last] = USED.rows_after(barn, &after, PAGE)?.as_slice() {
        last.id().clone_into(&mut after);
        for entry in entries {
            let day = entry.id().split('/').next().unwrap_or_default();
            if day > request.to.as_str() {
                break 'days;
            }

            let DailyUsage {
                scenario,
                domain,
                datasets,
            } = entry.decode()?;
            if !is_wanted(&scenario) {
                continue;
            }

            for (location, amounts) in datasets {
                let [workspace, environment, name, domain] = [
                    &scenario.workspace,
                    &scenario.environment,
                    &scenario.name,
                    &domain,
                ]
                .map(|name| named(has_scenarios, name));
                let names = [
                    named(request.daily, day),
                    scenario.herd.clone(),
                    workspace,
                    environment,
                    name,
                    named(has_datasets, &location),
                ];

                let (last_domain, sum, cost) = sums.entry(names).or_default();
                *last_domain = domain;
                sum.add(amounts);
                *cost += prices.cost(day, amounts);
            }
        }

        if sums.len() > MAX_LINES {
            return Err(Status::invalid_argument(format!(
                "the report has more than {MAX_LINES} lines; choose one herd, or fewer days"
            )));
        }
    }

    let line = |([day, herd, workspace, environment, scenario, dataset], (domain, sum, cost)): (
        CostLineKey,
        (String, UsageAmounts, f64),
    )| {
        let UsageAmounts {
            cpu_seconds,
            gb_seconds: memory_gb_seconds,
            read: bytes_read,
            written: bytes_written,
        } = sum;
        api::CostLine {
            day,
            herd,
            workspace,
            environment,
            scenario,
            domain,
            dataset,
            cpu_seconds,
            memory_gb_seconds,
            bytes_read,
            bytes_written,
            cost,
        }
    };
    Ok(sums.into_iter().map(line).collect())
}

fn report(
    cluster: &Cluster,
    caller: &Caller,
    request: api::GetCostRequest,
) -> Result<api::CostReport, Status> {
    let barn = &cluster.barn;
    let access = cluster.auth.access(caller)?;
    let (prices, _) = PriceList::read(barn)?;

    let is_readable = |herd: &HerdId| {
        (request.herd.is_empty() || request.herd == herd.name())
            && (request.environment.is_empty() || slug(&request.environment) == herd.environment())
            && access.allows(Permission::ReadCost, herd)
    };

    let mut declared = declared_herds(barn)?;
    declared.retain(|herd, _| is_readable(herd));
    let budgets = budgets(barn, &declared)?.into_values().collect();
    let is_wanted = |scenario: &ScenarioLabels| {
        is_readable(&HerdId::new(&scenario.herd, &scenario.environment))
    };
    let lines = lines(barn, &request, &prices, is_wanted)?;

    let cluster = cluster.auth.issuer()?;
    Ok(api::CostReport {
        from: request.from,
        to: request.to,
        lines,
        prices: prices.to_api(),
        currency: prices.currency,
        budgets,
        cluster,
    })
}

pub(super) async fn get_cost(
    cluster: &Cluster,
    request: Request<api::GetCostRequest>,
) -> RpcResult<api::CostReport> {
    let caller = caller(&request)?;
    let mut request = request.into_inner();
    request.to = day("to", &request.to, today())?;
    request.from = day(
        "from",
        &request.from,
        format!("{}-01", month_of(&request.to)),
    )?;
    if request.from > request.to {
        return Err(Status::invalid_argument(format!(
            "the period begins on {}, but ends on {}",
            request.from, request.to
        )));
    }

    cluster.barn.catch_up().await?;
    if !request.herd.is_empty() {
        cluster
            .auth
            .require_in_any_environment(&caller, Permission::ReadCost, &request.herd)
            .await?;
    }

    let cluster = cluster.clone();
    blocking(move || report(&cluster, &caller, request))
        .await
        .map(Response::new)
}

pub(super) async fn set_prices(
    cluster: &Cluster,
    request: Request<api::SetPricesRequest>,
) -> RpcResult<api::Prices> {
    let caller = require_admin(cluster, &request, "set prices").await?;
    let given = request
        .into_inner()
        .prices
        .ok_or_else(|| Status::invalid_argument("`prices` is missing"))?;
    let given = api::Prices {
        from: day("from", &given.from, today())?,
        ..given
    };
    let api::Prices {
        from,
        currency,
        cpu,
        memory,
        read,
        written,
    } = given.clone();

    if currency.len() != 3 || !currency.bytes().all(|letter| letter.is_ascii_uppercase()) {
        return Err(Status::invalid_argument(
            "`currency` must be three capital letters, such as `EUR`",
        ));
    }
    if ![cpu, memory, read, written]
        .iter()
        .all(|price| price.is_sign_positive() && *price < MAX_PRICE)
    {
        return Err(Status::invalid_argument(format!(
            "a price must be a number from 0 to {MAX_PRICE:e}"
        )));
    }

    cluster.barn.catch_up().await?;
    let (mut list, revision) = PriceList::read(&cluster.barn)?;
    list.since.retain(|first, _| *first < from);
    if let Some(first) = list
        .since
        .keys()
        .next()
        .filter(|_| list.currency != currency)
    {
        let message = format!(
            "earlier prices are in {}, and all prices must use one currency; use `--from \
             {first}` to replace them all",
            list.currency
        );
        return Err(Status::failed_precondition(message));
    }

    let action = format!(
        "set the prices from {from} on, in {currency}: cpu {cpu}, memory {memory}, read {read}, \
         written {written}"
    );
    list.since.insert(
        from,
        UnitPrices {
            cpu,
            memory,
            read,
            written,
        },
    );
    list.currency = currency;

    let transaction = Transaction::default()
        .require(PRICES, revision)
        .try_put(&PRICES, &list)?;
    match cluster
        .barn
        .commit(record(transaction, &caller.name, action)?)
        .await?
        .committed
    {
        true => Ok(Response::new(given)),
        false => Err(Status::aborted(
            "the prices were modified concurrently; try again",
        )),
    }
}
