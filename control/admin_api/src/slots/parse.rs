//! Reads lists of slots from JSON. Errors name the element and its position.
//!
//! Slot files are written by people: an unknown key or a repeated slot is an error. The body of a
//! `fillslots` request comes from Codis' programs, which write JSON in Go's manner (`request.rs`): keys
//! may have any case, unknown keys are ignored, and the last element of a repeated slot wins.

use std::fmt;
use std::marker::PhantomData;

use routing::KeySpace;
use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer, Error as _, SeqAccess, Visitor};
use thiserror::Error;

use super::SlotForm;
use super::saved::{Head, SAVED_FORMAT};
use request::RequestSlot;

mod request;

/// A list of slots that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{name}:{line}:{column}: {}{text}", element_text(*.element))]
pub struct ParseError {
    /// The name of the file or body.
    pub name: String,
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1.
    pub column: usize,
    /// The element of the array, from 0, if one is invalid.
    pub element: Option<usize>,
    /// The reason.
    pub text: String,
}

impl ParseError {
    fn of(name: &str, element: Option<usize>, error: &serde_json::Error) -> Self {
        let line = error.line();
        let column = error.column();
        Self { name: name.to_owned(), line, column, element, text: without_position(error) }
    }
}

fn element_text(element: Option<usize>) -> String {
    element.map_or_else(String::new, |index| format!("element {index}: "))
}

/// Reads a slot file: an array, or a file of a `state_dir`. `name` appears in errors.
///
/// # Errors
/// The first error and its position.
pub fn parse_file(
    name: &str,
    text: &str,
    key_space: KeySpace,
) -> Result<Vec<SlotForm>, ParseError> {
    let head = Head::of(text).map_err(|error| ParseError::of(name, None, &error))?;
    if head.format > SAVED_FORMAT {
        let text = format!(
            "it has format {}, and this version of Keyway only reads formats up to {SAVED_FORMAT}: \
             use the newer version that wrote it",
            head.format
        );
        return Err(ParseError { name: name.to_owned(), line: 1, column: 1, element: None, text });
    }
    let slots = head.slots_in(text);
    let json = serde_json::Deserializer::from_str(slots.as_deref().unwrap_or(text));
    read::<_, FileSlot>(name, key_space, json)
}

/// Reads the slots of a request or response. `name` appears in errors.
///
/// # Errors
/// The first error and its position.
pub fn parse_request(
    name: &str,
    body: &[u8],
    key_space: KeySpace,
) -> Result<Vec<SlotForm>, ParseError> {
    read::<_, RequestSlot>(name, key_space, serde_json::Deserializer::from_slice(body))
}

fn read<'de, R, E>(
    name: &str,
    key_space: KeySpace,
    mut json: serde_json::Deserializer<R>,
) -> Result<Vec<SlotForm>, ParseError>
where
    R: serde_json::de::Read<'de>,
    E: Element,
{
    let mut element = None;
    let elements = Elements::<E> { current: &mut element, key_space, form: PhantomData };
    let slots = elements.deserialize(&mut json).and_then(|slots| json.end().map(|()| slots));
    slots.map_err(|error| ParseError::of(name, element, &error))
}

/// The text of an error without the position that serde_json appends.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&position).unwrap_or(&text).to_owned()
}

/// Why the values of a slot are invalid.
#[derive(Debug, Error)]
enum InvalidSlot {
    #[error("slot `{0}` has replicas but no `backend_addr`")]
    ReplicasWithoutPrimary(u16),
    #[error("slot `{0}` has a `migrate_from` but no `backend_addr`")]
    SourceWithoutPrimary(u16),
    #[error("`forward_method` is 0 (sync) or 1 (semi-async), not {0}")]
    ForwardMethod(u8),
    #[error("{reason}")]
    Address { reason: String },
}

/// The form of a slot in a file or in a request.
trait Element {
    /// Whether a slot may occur more than once; the last element wins.
    const MAY_REPEAT: bool;

    /// Reads the slot.
    fn read<'de, D: Deserializer<'de>>(json: D, key_space: KeySpace) -> Result<SlotForm, D::Error>;

    /// Checks the values.
    fn check(slot: &SlotForm) -> Result<(), InvalidSlot>;
}

/// A slot in a file.
struct FileSlot;

impl Element for FileSlot {
    const MAY_REPEAT: bool = false;

    fn read<'de, D: Deserializer<'de>>(json: D, _: KeySpace) -> Result<SlotForm, D::Error> {
        SlotForm::deserialize(json)
    }

    fn check(slot: &SlotForm) -> Result<(), InvalidSlot> {
        check_file_slot(slot)
    }
}

/// Reads the array and counts its elements for errors.
struct Elements<'a, E> {
    current: &'a mut Option<usize>,
    key_space: KeySpace,
    form: PhantomData<E>,
}

/// Reads one element.
struct ElementSeed<E>(KeySpace, PhantomData<E>);

impl<'de, E: Element> DeserializeSeed<'de> for ElementSeed<E> {
    type Value = SlotForm;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<SlotForm, D::Error> {
        E::read(json, self.0)
    }
}

impl<'de, E: Element> DeserializeSeed<'de> for Elements<'_, E> {
    type Value = Vec<SlotForm>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Vec<SlotForm>, D::Error> {
        json.deserialize_seq(self)
    }
}

impl<'de, E: Element> Visitor<'de> for Elements<'_, E> {
    type Value = Vec<SlotForm>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of slots")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Vec<SlotForm>, A::Error> {
        let key_space = self.key_space;
        let mut seen = vec![false; usize::from(key_space.slot_count())];
        let mut slots = Vec::new();
        loop {
            *self.current = Some(slots.len());
            let Some(slot) = array.next_element_seed(ElementSeed::<E>(key_space, PhantomData))?
            else {
                break;
            };
            E::check(&slot).map_err(A::Error::custom)?;
            match seen.get_mut(usize::from(slot.id)) {
                Some(seen) if E::MAY_REPEAT || !*seen => *seen = true,
                Some(_) => {
                    let text = format!("slot `{}` is repeated", slot.id);
                    return Err(A::Error::custom(text));
                }
                None => return Err(A::Error::custom(no_slot(slot.id.into(), key_space))),
            }
            slots.push(slot);
        }
        *self.current = None;
        Ok(slots)
    }
}

fn no_slot(id: i64, key_space: KeySpace) -> String {
    format!("slot `{id}` does not exist, slots are 0 to {}", key_space.last_slot())
}

fn check_file_slot(slot: &SlotForm) -> Result<(), InvalidSlot> {
    check_forward_method(slot)?;
    let replicas = slot.replica_groups.iter().flatten();
    if slot.backend_addr.is_empty() && replicas.clone().next().is_some() {
        return Err(InvalidSlot::ReplicasWithoutPrimary(slot.id));
    }
    if !slot.migrate_from.is_empty() && slot.backend_addr.is_empty() {
        return Err(InvalidSlot::SourceWithoutPrimary(slot.id));
    }
    let named = [&slot.backend_addr, &slot.migrate_from];
    let primaries = named.into_iter().filter(|addr| !addr.is_empty());
    // An address that begins with `/` is the path of a Unix socket, and has no host to check.
    for text in primaries.chain(replicas).filter(|text| !text.starts_with('/')) {
        config::check_server(text)
            .map_err(|error| InvalidSlot::Address { reason: error.to_string() })?;
    }
    Ok(())
}

fn check_forward_method(slot: &SlotForm) -> Result<(), InvalidSlot> {
    match slot.forward_method {
        0 | 1 => Ok(()),
        other => Err(InvalidSlot::ForwardMethod(other)),
    }
}

#[cfg(test)]
mod tests;
