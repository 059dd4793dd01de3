//! `keyway dashboard import`: reads an old product from ZooKeeper and sends it to a dashboard.

use anyhow::{Context as _, Result};
use config::DashboardConfig;
use coordinator::{Kind, Timeouts};
use dashboard::{OldProduct, Order, read_old_product};
use routing::{BackendAddr, KeySpace};

use super::product::Client;
use crate::cli::ImportArgs;
use crate::cli::settings::given_or_from_file;
use crate::process::output;
use crate::process::output::Failure;
use crate::process::security::use_as_client;

/// Runs the command.
pub(crate) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let default = || DashboardConfig::default().admin_addr.parse();
    let dashboard = args.dashboard.clone().map_or_else(default, Ok)?;
    use_as_client(&args.tls.settings(None, dashboard.is_tls()), false)?;
    let dashboard = dashboard.with_tls(false);
    let login = given_or_from_file(args.login.as_deref(), "KEYWAY_LOGIN_FILE")?;
    actix_rt::System::new().block_on(async {
        let product = read(args).await?;
        let OldProduct { groups, slots, .. } = product.clone();
        let client = Client::new(&dashboard, login.as_deref());
        client.order(&Order::Import { groups, slots }).await?;
        Ok(output::print(summary(&product, &args.product_name, &dashboard).as_bytes())?)
    })
}

async fn read(args: &ImportArgs) -> Result<OldProduct> {
    let credentials =
        given_or_from_file(args.zookeeper_auth.as_deref(), "KEYWAY_COORDINATOR_AUTH_FILE")?;
    let timeouts = Timeouts::default();
    let store =
        coordinator::connect(Kind::ZooKeeper, &args.zookeeper, credentials.as_deref(), timeouts)
            .await;
    let store = store.with_context(|| format!("connect to ZooKeeper at {}", args.zookeeper))?;
    let product = read_old_product(&*store, &args.product_name).await;
    // An error is ignored, because the session would also expire by itself.
    let _ = store.close().await;
    Ok(product?)
}

/// What was imported, and the next steps.
fn summary(product: &OldProduct, name: &str, dashboard: &BackendAddr) -> String {
    let mut text = format!(
        "imported the product {name}: {} groups, {} slots\n",
        product.groups.len(),
        product.slots.len()
    );
    for (group, addrs) in &product.groups {
        let slots = product.slots.iter().filter(|(_, owner)| owner == group);
        let slots = slots.filter_map(|(slot, _)| KeySpace::Codis.slot(*slot)).collect();
        let slots = admin_api::SlotSet::of(slots);
        let old = product.renumbered.iter().find(|(_, new)| new == group);
        let old = old.map_or_else(String::new, |(old, _)| format!(" (group {old} before)"));
        let slots = if slots.is_empty() { "no slots".to_owned() } else { format!("slots {slots}") };
        text.push_str(&format!("  group {group}{old}: {}, {slots}\n", addrs.join(", ")));
    }
    text + &format!(
        "\nThe old proxies still serve, with the same servers. Next:\n\
         1. start new proxies: KEYWAY_COMPAT=KIND keyway proxy --dashboard {dashboard}\n\
         \x20  KIND is codis1, codis2 or reborn: clients with SELECT would use other keys without it\n\
         2. let all clients use them\n\
         3. stop the old proxies\n\
         Until then, do not migrate slots, do not promote replicas, and keep the old dashboard stopped: writes would \
         be lost.\n"
    )
}
