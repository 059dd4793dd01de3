//! `/keyway/readiness`: the commands that would fail with several servers.

use actix_web::{HttpRequest, web};
use actors::stats::readiness::{Finding, Reason};
use admin_api::readiness::{ReadinessReport, UnreadyCommand};
use config::{CrossSlotTransactions, KeyNames};

use crate::proxy::admin::Admin;
use crate::proxy::queries::slot_table;
use crate::shared::reply;
use crate::shared::reply::Response;
use crate::shared::security::{may_see_keys, unauthorized};

/// Serves `/keyway/readiness`.
pub(crate) async fn page(request: HttpRequest, admin: web::Data<Admin>) -> Response {
    if !may_see_keys(&request, &admin) {
        return Ok(unauthorized());
    }
    let only_server = slot_table(&admin).await?.only_server().map(ToString::to_string);
    let databases = u32::try_from(admin.shared.settings.databases()).ok();
    let commands = commands(&admin).await;
    let mut report = ReadinessReport {
        only_server,
        commands,
        databases,
        supports_copy: true,
        placement: admin.shared.placement.rules(),
        connection_name: admin.shared.connection_name.get().to_owned(),
        unnamed_on: admin.shared.connection_name.unnamed_on(),
        ..ReadinessReport::default()
    };
    let splits =
        admin.shared.settings.config.cross_slot_transactions == CrossSlotTransactions::Split;
    report.add_records(&admin.shared.key_usage(), splits);
    Ok(reply::json(&report))
}

/// The commands of all workers.
pub(crate) async fn commands(admin: &Admin) -> Vec<UnreadyCommand> {
    let mut commands: Vec<_> = admin.workers.readiness().await.into_iter().map(unready).collect();
    // The examples contain names of keys.
    if admin.shared.settings.config.key_names != KeyNames::Show {
        commands.iter_mut().for_each(|command| command.example = Default::default());
    }
    commands
}

fn unready(finding: Finding) -> UnreadyCommand {
    let Finding { command, reason, calls, example } = finding;
    let is_script = reason == Reason::Script;
    UnreadyCommand { command, reason: reason.text().to_owned(), calls, example, is_script }
}
