//! Parses and formats numbers, durations and sizes, for files, variables and arguments alike.
//!
//! | type     | examples                                  | a number without a unit    |
//! |----------|-------------------------------------------|----------------------------|
//! | integer  | `10000`, `10_000`, `10,000`               |                            |
//! | duration | `30s`, `1m30s`, `1.5h`, `2 days`          | seconds, or as the caller chooses |
//! | size     | `64mb`, `2GB`, `512Mi`, `1.5 GiB` (1024)  | bytes                      |
//!
//! Fractions are rounded down to nanoseconds or bytes. A text with two plausible meanings, such as `1,5s` or
//! `1M`, is refused with the reason. Parsing the result of [`duration_text`] or [`size_text`] returns the same
//! value. Error texts follow the name of a setting.
//!
//! Bounds: a duration is at most [`DURATION_MAX`], so that adding it to a clock cannot overflow.

use std::time::Duration;

use crate::words::unquoted;

/// The maximum duration: one year.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The names of a unit, of which the first one is displayed, and its value.
type Unit = (&'static [&'static str], u128);

const SECOND: u128 = 1_000_000_000;

const TIME_UNITS: &[Unit] = &[
    (&["h", "hr", "hrs", "hour", "hours"], 3600 * SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["ms", "msec", "millis", "millisecond", "milliseconds"], 1_000_000),
    (&["us", "µs", "μs", "usec", "microsecond", "microseconds"], 1_000),
    (&["ns", "nanosecond", "nanoseconds"], 1),
    // Formatting takes the first unit that divides a value, and `ns` divides all. So the following
    // units are only parsed, never displayed: the tools of Codis could not read them.
    (&["d", "day", "days"], 24 * 3600 * SECOND),
    (&["w", "week", "weeks"], 7 * 24 * 3600 * SECOND),
];

const SIZE_UNITS: &[Unit] = &[
    (&["pb", "p", "pi", "pib"], 1 << 50),
    (&["tb", "t", "ti", "tib"], 1 << 40),
    (&["gb", "g", "gi", "gib"], 1 << 30),
    (&["mb", "m", "mi", "mib"], 1 << 20),
    (&["kb", "k", "ki", "kib"], 1 << 10),
    (&["", "b", "byte", "bytes"], 1),
];

/// Maximum number of digits before and after the decimal point.
const DIGITS_MAX: usize = 20;

const COMMA: &str = "a comma can separate decimals or thousands, write `1.5` or `1500`";

/// Parses a duration. A number without a unit is in seconds.
///
/// # Errors
/// When the text is not a duration of at most one year.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    parse_duration_in(text, Duration::from_secs(1))
}

/// Parses a duration. A number without a unit is a multiple of `bare`.
///
/// # Errors
/// When the text is not a duration of at most one year.
pub fn parse_duration_in(text: &str, bare: Duration) -> Result<Duration, String> {
    Some(parse_long_duration(text, bare)?)
        .filter(|time| *time <= DURATION_MAX)
        .ok_or_else(|| format!("cannot be `{text}`: the maximum is one year, `8760h`"))
}

/// Like [`parse_duration_in`], but without the limit of one year.
///
/// # Errors
/// When the text is not a duration.
pub fn parse_long_duration(text: &str, bare: Duration) -> Result<Duration, String> {
    let nanos = nanoseconds(unquoted(text), bare.as_nanos())
        .map_err(|reason| format!("cannot be `{text}`: {reason}"))?;
    let too_long = |_| format!("cannot be `{text}`: it is too long");
    u64::try_from(nanos).map(Duration::from_nanos).map_err(too_long)
}

fn nanoseconds(text: &str, bare: u128) -> Result<u128, &'static str> {
    const FORM: &str = "use a number with a unit (ns, us, ms, s, m, h, d), like `30s`";
    if text.contains(',') {
        return Err(COMMA);
    }
    if text.contains(':') {
        return Err(
            "this can be hours and minutes, or minutes and seconds: write `1h30m` or `1m30s`",
        );
    }
    let mut total = 0_u128;
    let mut rest = text;
    loop {
        let (number, unit, next) = first_term(rest);
        let scale = match unit {
            // Only a number that is the whole text may lack a unit.
            "" if rest.len() == text.len() && next.is_empty() => bare,
            "" if next.is_empty() => return Err("the last number has no unit, like `1h30m`"),
            "M" => return Err("`M` can be minutes or months, write `m` or `d`"),
            unit => scale_of(unit, TIME_UNITS).ok_or(FORM)?,
        };
        total = scaled(number, scale).and_then(|term| total.checked_add(term)).ok_or(FORM)?;
        if next.is_empty() {
            return Ok(total);
        }
        rest = next;
    }
}

/// Parses a size.
///
/// # Errors
/// When the text is not a size.
pub fn parse_size(text: &str) -> Result<usize, String> {
    const FORM: &str = "use a number with a unit (b, kb, mb, gb, tb, pb), like `64mb`";
    let refused = |reason| format!("cannot be `{text}`: {reason}");
    if text.contains(',') {
        return Err(refused(COMMA));
    }
    let (number, unit, rest) = first_term(unquoted(text));
    let scale = if rest.is_empty() { scale_of(unit, SIZE_UNITS) } else { None };
    let bytes = scale.and_then(|scale| scaled(number, scale)).ok_or_else(|| refused(FORM))?;
    usize::try_from(bytes).map_err(|_| refused("it is too large"))
}

/// Parses a non-negative integer. Groups of three digits may be separated.
///
/// # Errors
/// When the text is not such an integer, or too large for the type.
pub fn parse_count<T: TryFrom<u128>>(text: &str) -> Result<T, String> {
    let plain = unquoted(text);
    let plain = plain.strip_prefix('+').unwrap_or(plain);
    let mut groups = plain.split([',', ' ', '\'']);
    let is_grouped = groups.next().is_some_and(|first| (1..=3).contains(&first.len()))
        && groups.all(|group| group.len() == 3);
    let joined = if is_grouped { plain.replace([',', ' ', '\''], "") } else { plain.to_owned() };
    if let Some((count, _)) = digits(&joined) {
        return T::try_from(count).map_err(|_| format!("cannot be `{text}`: it is too large"));
    }
    let (number, unit, rest) = first_term(plain);
    let has_factor = ["k", "m"].iter().any(|factor| unit.eq_ignore_ascii_case(factor));
    if has_factor && !number.is_empty() && rest.is_empty() {
        return Err(format!(
            "cannot be `{text}`: `{unit}` can be based on 1000 or 1024, write all digits"
        ));
    }
    Err(format!("must be a non-negative integer like 16, not `{text}`"))
}

/// Formats a duration with the largest unit that gives an integer.
#[must_use]
pub fn duration_text(time: Duration) -> String {
    largest_unit(time.as_nanos(), TIME_UNITS)
}

/// Formats a size with the largest unit that gives an integer. Bytes have no unit.
#[must_use]
pub fn size_text(bytes: usize) -> String {
    largest_unit(bytes as u128, SIZE_UNITS)
}

fn largest_unit(amount: u128, units: &[Unit]) -> String {
    match units.iter().find(|(_, scale)| amount.is_multiple_of(*scale)) {
        Some(([unit, ..], scale)) if amount > 0 => format!("{}{unit}", amount / scale),
        _ => amount.to_string(),
    }
}

/// Splits a text into its first number, the unit of this number, and the rest.
fn first_term(text: &str) -> (&str, &str, &str) {
    let is_number = |letter: char| letter.is_ascii_digit() || matches!(letter, '.' | '_');
    let (number, rest) = text.split_at(text.find(|c| !is_number(c)).unwrap_or(text.len()));
    let (unit, rest) = rest.split_at(rest.find(is_number).unwrap_or(rest.len()));
    (number, unit.trim(), rest)
}

fn scale_of(unit: &str, units: &[Unit]) -> Option<u128> {
    let has_name = |(names, _): &&Unit| names.iter().any(|name| name.eq_ignore_ascii_case(unit));
    units.iter().find(has_name).map(|(_, scale)| *scale)
}

/// Parses a number, multiplies it by its unit, and rounds down.
fn scaled(number: &str, scale: u128) -> Option<u128> {
    let (whole, fraction) = match number.split_once('.') {
        None => (number, "0"),
        Some(("", fraction)) => ("0", fraction),
        Some((whole, "")) => (whole, "0"),
        Some(parts) => parts,
    };
    let (whole, _) = digits(whole)?;
    let (fraction, length) = digits(fraction)?;
    let from_fraction = fraction.checked_mul(scale)? / 10_u128.checked_pow(length)?;
    whole.checked_mul(scale)?.checked_add(from_fraction)
}

/// The value and the number of digits. Underscores between them are ignored.
fn digits(text: &str) -> Option<(u128, u32)> {
    let digits = text.replace('_', "");
    let is_number = (1..=DIGITS_MAX).contains(&digits.len())
        && digits.bytes().all(|byte| byte.is_ascii_digit())
        && !text.split('_').any(str::is_empty);
    if is_number { Some((digits.parse().ok()?, u32::try_from(digits.len()).ok()?)) } else { None }
}

#[cfg(test)]
mod tests;
