//! Checks both servers before slots are locked, and finds the method that moves their keys.

use admin_api::moves::MethodChoice;
use net::Credentials;
use net::client::{PROXY_FIELD, info_field};
use routing::BackendAddr;

use crate::checks::migrate_command;
use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::request::TransferRequest;
use crate::server::{ServerConn, ServerError};

/// How keys leave a source one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// With `MIGRATE`.
    Migrate,
    /// With `SLOTSMGRTTAGSLOT`.
    CodisSync,
    /// With `SLOTSMGRTTAGSLOT-ASYNC`.
    CodisAsync,
}

impl Method {
    /// How proxies move the keys of requests during the migration, as a number of the slot forms. The proxies
    /// and the transfer must use the same method.
    #[must_use]
    pub fn forward_method(self) -> u8 {
        u8::from(self == Self::CodisAsync)
    }

    fn command(self) -> &'static str {
        match self {
            Self::Migrate => "migrate",
            Self::CodisSync => "slotsmgrttagslot",
            Self::CodisAsync => "slotsmgrttagslot-async",
        }
    }
}

/// The methods for keys that move one by one. The commands of Codis servers compute slots without placement rules.
pub(crate) fn key_methods(transfer: &KeyTransfer) -> Result<MethodChoice, ServerError> {
    match transfer.request.options.method {
        choice if !transfer.context.placement.has_rules() => Ok(choice),
        MethodChoice::CodisSync | MethodChoice::CodisAsync => Err(ServerError::Unfit(
            "the methods of Codis servers know no placement rules: choose another one".to_owned(),
        )),
        MethodChoice::Auto | MethodChoice::Copy | MethodChoice::Migrate => {
            Ok(MethodChoice::Migrate)
        }
    }
}

/// Finds the method that a server supports.
pub(crate) async fn method(
    conn: &mut ServerConn,
    choice: MethodChoice,
) -> Result<Method, ServerError> {
    let candidates: &[Method] = match choice {
        MethodChoice::Auto | MethodChoice::Copy => {
            &[Method::CodisAsync, Method::CodisSync, Method::Migrate]
        }
        MethodChoice::Migrate => &[Method::Migrate],
        MethodChoice::CodisSync => &[Method::CodisSync],
        MethodChoice::CodisAsync => &[Method::CodisAsync],
    };
    let mut last = "";
    for candidate in candidates {
        last = candidate.command();
        let answer = conn.expect(&[b"COMMAND", b"INFO", last.as_bytes()]).await?;
        let is_known = answer.as_array().and_then(<[_]>::first).is_some_and(|one| !one.is_null());
        if is_known {
            return Ok(*candidate);
        }
    }
    let advice = match choice {
        MethodChoice::Auto | MethodChoice::Copy | MethodChoice::Migrate => {
            "It is renamed or disabled there, and keys cannot leave a stock server without \
             it: enable it"
        }
        MethodChoice::CodisSync | MethodChoice::CodisAsync => {
            "Only Codis servers have it: choose the method `migrate`"
        }
    };
    let command = last.to_uppercase();
    Err(ServerError::Unfit(format!(
        "{} does not have the command {command}. {advice}",
        conn.addr()
    )))
}

/// Finds the method that a server supports, and checks the options that it needs.
pub(crate) async fn checked_method(
    source: &mut ServerConn,
    choice: MethodChoice,
    target: &BackendAddr,
    credentials: &Credentials,
) -> Result<Method, TransferError> {
    let method = method(source, choice).await?;
    if method == Method::Migrate
        && let Some(text) = migrate_command::refusal(source, target, credentials).await?
    {
        return Err(TransferError::Unfit { text });
    }
    Ok(method)
}

/// Returns the INFO of a server, after a check that it is not a proxy. The keys of a proxy are those of other servers.
pub(crate) async fn server_info(conn: &mut ServerConn) -> Result<String, ServerError> {
    // INFO is sent without a section, because the proxies of Codis take an argument for the address
    // of a server.
    let info = conn.expect_text("INFO", &[b"INFO"]).await?;
    if info_field(&info, PROXY_FIELD).is_some() {
        let text = format!(
            "{} is a Keyway proxy, not a server: name a Redis or Valkey server",
            conn.addr()
        );
        return Err(ServerError::Unfit(text));
    }
    Ok(info)
}

/// Checks that both servers are different primaries.
pub(crate) async fn check_roles(
    source_conn: &mut ServerConn,
    target_conn: &mut ServerConn,
) -> Result<(), TransferError> {
    let unfit = |text: String| Err(TransferError::Unfit { text });
    let failed = |text: String| Err(TransferError::Failed { text });
    let source_info = server_info(source_conn).await?;
    let target_info = server_info(target_conn).await?;
    let source = source_conn.addr();
    let target = target_conn.addr();
    let field = |info, name| info_field(info, name).unwrap_or_default();
    let run_id = field(&target_info, "run_id");
    if !run_id.is_empty() && run_id == field(&source_info, "run_id") {
        return unfit(format!("{source} and {target} are the same server"));
    }
    for (addr, info, what) in [(target, &target_info, "target"), (source, &source_info, "source")] {
        // Roles change during a promotion, so this error counts as temporary.
        if field(info, "role") == "slave" {
            let host = field(info, "master_host");
            let port = field(info, "master_port");
            return failed(format!(
                "the {what} {addr} is a replica of {host}:{port}: name the primary"
            ));
        }
        if field(info, "cluster_enabled") == "1" {
            return unfit(format!(
                "the {what} {addr} is a node of a Redis Cluster, which has slots of its own"
            ));
        }
        if field(info, "loading") == "1" {
            return failed(format!("the {what} {addr} loads its data: try again later"));
        }
    }
    Ok(())
}

/// Checks that both servers are different primaries, and finds the method that moves keys one by one.
///
/// # Errors
/// A server does not answer, or is unfit.
pub async fn check_servers(transfer: &KeyTransfer) -> Result<Method, TransferError> {
    let TransferRequest { source, target, .. } = &transfer.request;
    let (mut source_conn, mut target_conn) = transfer.connect_both().await?;
    check_roles(&mut source_conn, &mut target_conn).await?;
    let choice = key_methods(transfer)?;
    let credentials = (transfer.context.credentials_of)(target);
    let found = checked_method(&mut source_conn, choice, target, &credentials).await?;
    transfer.check_durable(found)?;
    // Both servers need the commands of Codis.
    if found != Method::Migrate && method(&mut target_conn, choice).await? == Method::Migrate {
        let refusal =
            transfer.copy_refusal().map(|text| format!("{text}, and ")).unwrap_or_default();
        let text = format!(
            "{refusal}{source} is a Codis server and {target} is not: choose the method \
             `migrate` for this migration, and set `migration_method = \"migrate\"` on all \
             proxies"
        );
        return Err(TransferError::Unfit { text });
    }
    Ok(found)
}

/// Finds the method for a rollback. If the configured one is not possible, another one is used:
/// requests may have moved keys by a method that the proxies chose.
pub(crate) async fn method_back(
    conn: &mut ServerConn,
    transfer: &KeyTransfer,
) -> Result<Method, ServerError> {
    let target = &transfer.request.target;
    let credentials = &(transfer.context.credentials_of)(target);
    let chosen = method(conn, key_methods(transfer)?).await?;
    if chosen == Method::Migrate
        && !transfer.context.placement.has_rules()
        && migrate_command::refusal(conn, target, credentials).await?.is_some()
        && let Ok(other) = method(conn, MethodChoice::CodisSync).await
    {
        return Ok(other);
    }
    Ok(chosen)
}
