//! Time formats of the admin protocol.

use std::time::SystemTime;

use time::OffsetDateTime;

/// The current time in the format of Go, as Codis' tools show it.
#[must_use]
pub fn go_now() -> String {
    go_text(OffsetDateTime::now_utc())
}

fn go_text(at: OffsetDateTime) -> String {
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second, nanosecond) = at.to_hms_nano();
    let month = u8::from(month);
    format!(
        "{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{nanosecond:09} +0000 UTC"
    )
}

/// A time in UTC: `2026-11-20T07:24:06.878Z`.
#[must_use]
pub fn rfc3339(at: SystemTime) -> String {
    let at = OffsetDateTime::from(at);
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second, millisecond) = at.to_hms_milli();
    let month = u8::from(month);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn times_have_the_expected_formats() {
        let at = OffsetDateTime::from_unix_timestamp_nanos(1_795_159_446_878_625_546).unwrap();
        assert_eq!(go_text(at), "2026-11-20 07:24:06.878625546 +0000 UTC");
        let at = SystemTime::UNIX_EPOCH + Duration::from_millis(1_795_159_446_878);
        assert_eq!(rfc3339(at), "2026-11-20T07:24:06.878Z");
    }
}
