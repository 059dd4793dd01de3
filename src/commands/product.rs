//! `keyway admin --dashboard`: sends requests to a dashboard and shows the product.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::client::{ApiError, parse, successful};
use admin_api::http::{HttpClient, Method, send};
use admin_api::product::{EventReport, ProductReport};
use anyhow::{Context as _, Result, anyhow, bail};
use dashboard::product::Share;
use dashboard::{Allowed, Order};
use routing::{BackendAddr, SlotId};

use super::slots::{confirming_scripts, warn};
use crate::admin::product;
use crate::cli::{
    GroupCommand, MigrationsCommand, ProductCommand, ProxiesCommand, SentinelsCommand,
};
use crate::output::{self, Failure};

/// The status of requests without a valid user.
const STATUS_UNAUTHORIZED: u16 = 401;

/// The timeout for name lookup and connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a response. An order waits for proxies.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command.
pub(crate) fn run(
    addr: &BackendAddr,
    login: Option<&str>,
    command: &ProductCommand,
    is_json: bool,
) -> Result<(), Failure> {
    actix_rt::System::new().block_on(async {
        let dashboard = Client::new(addr, login);
        let text = execute(&dashboard, command, is_json).await?;
        Ok(output::print(format!("{}\n", text.trim_end()).as_bytes())?)
    })
}

/// A dashboard.
pub(super) struct Client<'a> {
    http: HttpClient,
    addr: &'a BackendAddr,
    /// `user:password`.
    login: Option<&'a str>,
}

impl<'a> Client<'a> {
    pub(super) fn new(addr: &'a BackendAddr, login: Option<&'a str>) -> Self {
        Self { http: HttpClient::new(CONNECT_TIMEOUT), addr, login }
    }

    async fn product(&self) -> Result<ProductReport> {
        let body = self.request(Method::GET, "/api/keyway/product", &[], Vec::new()).await?;
        serde_json::from_str(&body).with_context(|| format!("read the response of {}", self.addr))
    }

    /// Sends an order and returns the response.
    pub(super) async fn order(&self, order: &Order) -> Result<String> {
        let body = serde_json::to_vec(order).context("write the request")?;
        self.request(Method::POST, "/api/keyway/orders", &[], body).await
    }

    /// The same for an order that may start migrations. `is_confirmed`: also if clients use scripts.
    async fn confirmed_order(&self, order: &Order, is_confirmed: bool) -> Result<String> {
        let send = async |scripts| {
            let mut order = order.clone();
            if let Order::Migrate { allow, .. }
            | Order::MigrateSome { allow, .. }
            | Order::Rebalance { allow, .. } = &mut order
            {
                allow.scripts = scripts;
            }
            self.order(&order).await
        };
        confirming_scripts(is_confirmed, send).await
    }

    async fn request(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<String> {
        let request = self.http.request(method, &format!("http://{}{path}", self.addr));
        let mut request = request.query(&query).context("write the request")?;
        if let Some(login) = self.login {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            request = request.basic_auth(user, password);
        }
        let response = send(request, body, RESPONSE_TIMEOUT).await.map_err(Into::into);
        let body = response.and_then(successful).map_err(|error| match error {
            ApiError::Status(STATUS_UNAUTHORIZED) => {
                anyhow!("{}: 401, sign in with KEYWAY_LOGIN=USER:PASSWORD", self.addr)
            }
            error => anyhow!("{}: {error}", self.addr),
        })?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }
}

async fn execute(
    dashboard: &Client<'_>,
    command: &ProductCommand,
    is_json: bool,
) -> Result<String> {
    let has_colours = io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    match command {
        ProductCommand::Status => {
            let report = dashboard.product().await?;
            let text = || product::status(&report, has_colours);
            Ok(if is_json { serde_json::to_string(&report)? } else { text() })
        }
        ProductCommand::Events { limit, user } => {
            let limit = limit.to_string();
            let mut query = vec![("limit", limit.as_str())];
            query.extend(user.as_deref().map(|user| ("user", user)));
            let body = dashboard.request(Method::GET, "/api/keyway/events", &query, vec![]).await?;
            if is_json {
                return Ok(body);
            }
            let events: Vec<EventReport> =
                parse(body.as_bytes()).map_err(|error| anyhow!("{}: {error}", dashboard.addr))?;
            Ok(product::events(&events, has_colours))
        }
        ProductCommand::Rebalance { by, yes, allow_eviction } => {
            rebalance(dashboard, *by, *yes, *allow_eviction, is_json).await
        }
        ProductCommand::Maintenance { .. } | ProductCommand::Drill { .. } => {
            let body = dashboard.order(&order(dashboard, command).await?).await?;
            let text = || parse::<String>(body.as_bytes());
            Ok(if is_json { body } else { text().map_err(|error| anyhow!("{error}"))? })
        }
        command => {
            let order = order(dashboard, command).await?;
            if let ProductCommand::Migrations {
                command: MigrationsCommand::Resume { allow_eviction: true },
            } = command
            {
                dashboard.order(&Order::AllowEviction).await?;
            }
            let is_confirmed = matches!(command, ProductCommand::Migrate { yes: true, .. });
            let body = dashboard.confirmed_order(&order, is_confirmed).await?;
            if has_second_step(command) {
                let resynced = dashboard.order(&Order::ResyncSentinels).await;
                resynced.context("the change is stored, but is not complete everywhere")?;
            }
            if is_json {
                return Ok(body);
            }
            // Some results need an explanation, such as lost writes.
            let result = parse::<String>(body.as_bytes()).ok().filter(|text| text != "OK");
            let text = described(command, &order);
            Ok(format!("{}: {text}: {}", dashboard.addr, result.as_deref().unwrap_or("done")))
        }
    }
}

/// Starts a rebalance, or shows its plan and why it would be refused.
async fn rebalance(
    dashboard: &Client<'_>,
    by: Share,
    is_confirmed: bool,
    eviction: bool,
    is_json: bool,
) -> Result<String> {
    let allow = Allowed { eviction, scripts: false };
    let order = Order::Rebalance { is_confirmed, by, allow };
    let body = dashboard.confirmed_order(&order, is_confirmed).await?;
    let plan: BTreeMap<u16, u16> =
        parse(body.as_bytes()).map_err(|error| anyhow!("{}: {error}", dashboard.addr))?;
    if !is_confirmed && !plan.is_empty() {
        let slots = plan.clone().into_iter().collect();
        if let Err(error) = dashboard.order(&Order::CheckMigrations { slots, allow }).await {
            let text = format!("{error:#}");
            // Earlier versions do not have this order.
            if !text.contains("unknown variant") {
                warn(&text);
            }
        }
    }
    Ok(if is_json { body } else { product::plan(&plan, by, is_confirmed) })
}

/// The text of an order, with the address of a proxy as the user has given it instead of its token.
fn described(command: &ProductCommand, order: &Order) -> String {
    let text = order.to_string();
    let (ProductCommand::Proxies { command }, Some(token)) = (command, order.proxy_token()) else {
        return text;
    };
    let (ProxiesCommand::Add { proxy }
    | ProxiesCommand::Resend { proxy }
    | ProxiesCommand::Drain { proxy }
    | ProxiesCommand::Remove { proxy, .. }) = command;
    text.replace(token, proxy.as_str())
}

/// Whether the Sentinels and the proxies have to accept the change, so that the user sees their errors.
fn has_second_step(command: &ProductCommand) -> bool {
    let ProductCommand::Sentinels { command } = command else { return false };
    !matches!(command, SentinelsCommand::Resync)
}

/// The order for a command.
async fn order(dashboard: &Client<'_>, command: &ProductCommand) -> Result<Order> {
    Ok(match command {
        // These have no order, or one with a response.
        ProductCommand::Status
        | ProductCommand::Events { .. }
        | ProductCommand::Rebalance { .. } => {
            Order::Rebalance { is_confirmed: false, by: Share::Slots, allow: Allowed::default() }
        }
        ProductCommand::Promote { server } => {
            let (group, addr) = (group_of(dashboard, server).await?, server.to_string());
            Order::Promote { group, addr }
        }
        ProductCommand::Maintenance { server } => Order::Maintain { addr: server.to_string() },
        ProductCommand::Drill { group } => Order::Drill { group: *group },
        ProductCommand::Assign { to, slots, force } => {
            if !force {
                check_offline(dashboard, slots).await?;
            }
            Order::Assign { slots: slots.iter().map(|slot| (slot.number(), *to)).collect() }
        }
        ProductCommand::Migrate { to, slots: Some(slots), allow_eviction, .. } => {
            let allow = Allowed { eviction: *allow_eviction, scripts: false };
            Order::Migrate { slots: slots.iter().map(|slot| (slot.number(), *to)).collect(), allow }
        }
        ProductCommand::Migrate { to, slots: None, from, count, allow_eviction, .. } => {
            Order::MigrateSome {
                source: from.unwrap_or_default(),
                target: *to,
                count: count.unwrap_or_default(),
                allow: Allowed { eviction: *allow_eviction, scripts: false },
            }
        }
        ProductCommand::Migrations { command } => migrations_order(command),
        ProductCommand::Group { command } => group_order(dashboard, command).await?,
        ProductCommand::Sentinels { command } => match command {
            SentinelsCommand::Add { sentinels } => {
                Order::AddSentinels { addrs: sentinels.iter().map(ToString::to_string).collect() }
            }
            SentinelsCommand::Resync => Order::ResyncSentinels,
            SentinelsCommand::Remove { sentinel, force } => {
                Order::RemoveSentinel { addr: sentinel.to_string(), is_forced: *force }
            }
        },
        ProductCommand::Proxies { command } => match command {
            ProxiesCommand::Add { proxy } => {
                Order::AddProxy { addr: proxy.to_string(), is_new: false }
            }
            ProxiesCommand::Resend { proxy } => {
                Order::ReinitProxy { token: token_of(dashboard, proxy).await? }
            }
            ProxiesCommand::Drain { proxy } => {
                Order::DrainProxy { token: token_of(dashboard, proxy).await? }
            }
            ProxiesCommand::Remove { proxy, force } => {
                let token = token_of(dashboard, proxy).await?;
                Order::RemoveProxy { token, is_forced: *force }
            }
        },
    })
}

fn migrations_order(command: &MigrationsCommand) -> Order {
    match command {
        MigrationsCommand::Pause => Order::PauseMigrations { is_paused: true },
        MigrationsCommand::Resume { .. } => Order::PauseMigrations { is_paused: false },
        MigrationsCommand::Cancel { slots } => {
            Order::CancelMigrations { slots: slots.iter().map(SlotId::number).collect() }
        }
        MigrationsCommand::DeleteStray { slots } => {
            Order::DeleteStrayKeys { slots: slots.iter().map(SlotId::number).collect() }
        }
        MigrationsCommand::Limit { keys_per_second, bytes_per_second } => {
            let (keys_per_second, bytes_per_second) = (*keys_per_second, *bytes_per_second);
            Order::LimitMigrations { keys_per_second, bytes_per_second }
        }
    }
}

async fn check_offline(dashboard: &Client<'_>, slots: &SlotSet) -> Result<()> {
    let offline = dashboard.product().await?.offline;
    if let Some(slot) = slots.iter().find(|slot| !offline.contains(*slot)) {
        bail!("slot {slot} is not offline: `migrate` moves its keys, --force leaves them behind");
    }
    Ok(())
}

async fn token_of(dashboard: &Client<'_>, proxy: &BackendAddr) -> Result<String> {
    let report = dashboard.product().await?;
    let known = report.proxies.into_iter().find(|one| one.admin_addr == proxy.as_str());
    let known = known.with_context(|| format!("no proxy has the admin address {proxy}"))?;
    Ok(known.token)
}

async fn group_order(dashboard: &Client<'_>, command: &GroupCommand) -> Result<Order> {
    Ok(match command {
        GroupCommand::Add { servers } => {
            Order::AddServers { addrs: servers.iter().map(ToString::to_string).collect() }
        }
        GroupCommand::Create { group, server, datacenter } => {
            // An empty group remains if its server was refused.
            let groups = dashboard.product().await?.groups;
            if !groups.iter().any(|one| one.id == *group && one.servers.is_empty()) {
                dashboard.order(&Order::CreateGroup { group: *group }).await?;
            }
            Order::AddServer {
                group: *group,
                addr: server.to_string(),
                datacenter: datacenter.clone(),
            }
        }
        GroupCommand::AddReplica { group, server, datacenter } => Order::AddReplica {
            group: *group,
            addr: server.to_string(),
            datacenter: datacenter.clone(),
        },
        GroupCommand::ReplicaReads { is_enabled, server, group } => {
            let group = match server {
                Some(server) => Some(group_of(dashboard, server).await?),
                None => *group,
            };
            let addr = server.as_ref().map(ToString::to_string);
            Order::SetReplicaReads { group, addr, is_enabled: *is_enabled }
        }
        GroupCommand::Synchronize { server } => Order::Synchronize { addr: server.to_string() },
        GroupCommand::RemoveServer { server } => {
            let group = group_of(dashboard, server).await?;
            Order::RemoveServer { group, addr: server.to_string() }
        }
        GroupCommand::Remove { group } => Order::RemoveGroup { group: *group },
    })
}

async fn group_of(dashboard: &Client<'_>, server: &BackendAddr) -> Result<u16> {
    let report = dashboard.product().await?;
    let has_server = |group: &&admin_api::product::GroupReport| {
        group.servers.iter().any(|one| one.addr == server.as_str())
    };
    let group = report.groups.iter().find(has_server).map(|group| group.id);
    group.with_context(|| format!("no group has the server {server}"))
}
