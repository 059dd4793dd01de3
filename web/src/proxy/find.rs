//! `/keyway/find`: the slot and the server of a key.

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, web};
use admin_api::servers::KeyLocation;
use routing::{SlotAssignment, SlotId};

use crate::proxy::admin::Admin;
use crate::proxy::view::View;
use crate::shared::reply;
use crate::shared::reply::Response;
use crate::shared::security::{may_see_keys, unauthorized};

/// The key and the database in the query of a request. An error is the text for its sender.
pub(crate) fn parameters(request: &HttpRequest) -> Result<(Vec<u8>, Option<u16>), &'static str> {
    let query = request.query_string();
    let key = key_in(query).ok_or(
        "the parameter `key` is missing, or `hex` with two hexadecimal digits for each byte\n",
    )?;
    let database = query.split('&').find_map(|pair| pair.strip_prefix("database="));
    let database =
        database.map(str::parse).transpose().map_err(|_| "`database` must be a number\n")?;
    Ok((key, database))
}

/// A key as the response has it.
pub(crate) fn shown(key: &[u8]) -> String {
    str::from_utf8(key).map_or_else(|_| crate::proxy::hot_keys::text(key), str::to_owned)
}

/// The key in a query. `web::Query` would replace bytes that are not UTF-8, and so change the slot.
fn key_in(query: &str) -> Option<Vec<u8>> {
    query.split('&').find_map(|pair| match pair.split_once('=')? {
        ("key", text) => Some(url_decoded(text.as_bytes())),
        ("hex", digits) => digits.as_bytes().chunks(2).map(byte_of).collect(),
        _ => None,
    })
}

/// Decodes the value of a URL parameter.
fn url_decoded(mut text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    while let Some((&first, rest)) = text.split_first() {
        let (byte, rest) = if first == b'%'
            && let Some((digits, after_digits)) = rest.split_at_checked(2)
            && let Some(escaped) = byte_of(digits)
        {
            (escaped, after_digits)
        } else if first == b'+' {
            (b' ', rest)
        } else {
            (first, rest)
        };
        bytes.push(byte);
        text = rest;
    }
    bytes
}

/// The byte of two hexadecimal digits.
fn byte_of(digits: &[u8]) -> Option<u8> {
    let [high, low] = *digits else { return None };
    u8::try_from(char::from(high).to_digit(16)? * 16 + char::from(low).to_digit(16)?).ok()
}

fn location(
    key: &[u8],
    slot: SlotId,
    assignment: &SlotAssignment,
    state: &'static str,
) -> KeyLocation {
    let replicas = assignment.replica_groups.iter().flatten();
    KeyLocation {
        key: shown(key),
        slot: slot.number(),
        rule: None,
        state: state.into(),
        group: Some(assignment.group).filter(|group| *group > 0),
        primary: assignment.primary.as_ref().map(ToString::to_string),
        migrating_from: assignment.source.as_ref().map(|source| source.addr.to_string()),
        replicas: replicas.map(ToString::to_string).collect(),
    }
}

/// `/keyway/find?key=KEY`, or `?hex=DIGITS` with the bytes of the key. `database=N` matters for placement rules.
pub(crate) async fn page(request: HttpRequest, admin: web::Data<Admin>) -> Response {
    if !may_see_keys(&request, &admin) {
        return Ok(unauthorized());
    }
    let (key, database) = match parameters(&request) {
        Ok(parameters) => parameters,
        Err(help) => return Ok(reply::text(StatusCode::BAD_REQUEST, help)),
    };
    let database = database.unwrap_or(admin.shared.settings.database_initial);
    let view = View::now(&admin).await?;
    let placement = view.table.placement();
    let slots = placement.of(database);
    let slot = slots.current_slot_of(&key);
    let rule = slots.rule_of(&key).map(ToString::to_string);
    let found = view.slots().find(|(id, ..)| *id == slot);
    Ok(found.map_or_else(reply::not_found, |(_, assignment, state)| {
        reply::json(&KeyLocation { rule, ..location(&key, slot, assignment, state) })
    }))
}
