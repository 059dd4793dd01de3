//! Estimates how much of the keys, the memory or the load of a product each slot has.
//!
//! | share        | source                                                    |
//! |--------------|-----------------------------------------------------------|
//! | keys, memory | INFO of each primary, the same for all slots of the group |
//! | load         | the proxies count the requests of each slot               |
//!
//! A codis-proxy does not count requests per slot. With such a proxy, the load also comes from INFO.
//!
//! Bounds: one question per primary, and two per proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::codis3::GroupId;
use futures_util::future::{join_all, try_join_all};
use tokio::time::sleep;

use crate::clients::servers::ServerInfo;
use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::product::{
    Product, ProductChange, RebalancePlan, Refusal, Share, key_count, plan_by_weight,
    plan_rebalance, spread_weights,
};

/// How long requests are counted.
const MEASURED: Duration = Duration::from_secs(3);

/// With fewer requests in this time, the load of the slots is a matter of chance.
const REQUESTS_MIN: u64 = 300;

/// Plans a rebalance. Groups that are being drained get no slots.
pub(crate) async fn plan(
    control: &Control,
    share: Share,
    draining: &BTreeSet<u16>,
) -> Result<RebalancePlan> {
    let remaining = || {
        let ids = draining.iter().filter_map(|group| GroupId::new(*group));
        let mut product = control.read(Product::clone);
        product.apply(&ids.map(ProductChange::RemoveGroup).collect::<Vec<_>>());
        product
    };
    let weights = match share {
        Share::Slots => return Ok(plan_rebalance(&remaining())?),
        Share::Keys => of_groups(control, key_count).await?,
        Share::Memory => of_groups(control, memory).await?,
        Share::Load => match of_slots(control).await {
            Some(weights) if weights.iter().sum::<u64>() < REQUESTS_MIN => {
                let text = format!(
                    "there were fewer than {REQUESTS_MIN} requests in {} seconds, too few to \
                     compare the load of the slots: use another share",
                    MEASURED.as_secs()
                );
                return Err(Refusal::new(text).into());
            }
            Some(weights) => weights,
            None => of_groups(control, |info| number(info, "instantaneous_ops_per_sec")).await?,
        },
    };
    Ok(plan_by_weight(&remaining(), &weights)?)
}

/// The memory of the data. Older servers only have the total.
fn memory(info: &ServerInfo) -> u64 {
    let name = "used_memory_dataset";
    number(info, if info.contains_key(name) { name } else { "used_memory" })
}

fn number(info: &ServerInfo, name: &str) -> u64 {
    info.get(name).and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Asks the primaries of all groups.
async fn of_groups(control: &Control, weight: fn(&ServerInfo) -> u64) -> Result<Vec<u64>> {
    let product = control.read(Product::clone);
    let ask = async |(group, addr): (u16, &str)| match control.servers.info(addr).await {
        Ok(info) => Ok((group, weight(&info))),
        Err(error) => Err(DashboardError::Server(format!(
            "{addr}: {error}; without it, the slots can only be rebalanced by their number"
        ))),
    };
    let totals = BTreeMap::from_iter(try_join_all(product.primaries().map(ask)).await?);
    Ok(control.read(|product| spread_weights(product, &totals)))
}

/// Counts the requests of each slot; `None` if a proxy does not do so.
async fn of_slots(control: &Control) -> Option<Vec<u64>> {
    let count = async |proxy| {
        let before = control.proxies.slot_requests(&proxy).await?;
        sleep(MEASURED).await;
        Some((before, control.proxies.slot_requests(&proxy).await?))
    };
    let mut weights = vec![0; crate::control::all_slots().len()];
    for answer in join_all(control.all_proxies().into_iter().map(count)).await {
        let (before, after) = answer?;
        for ((weight, before), after) in
            weights.iter_mut().zip(before.slot_requests).zip(after.slot_requests)
        {
            *weight += after.saturating_sub(before);
        }
    }
    Some(weights)
}
