//! Glob patterns of Redis: `*`, `?`, `[a-z]`, `[^a-z]`, and `\` to escape a byte.
//!
//! Bounds: the running time is at most proportional to the product of both lengths, also for
//! patterns with many stars, because only the last star is retried.

#[cfg(test)]
mod tests;

/// Whether `pattern` matches the whole `text`. Case matters, as for keys and channels in Redis.
#[must_use]
pub fn glob_matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // Where to continue if the pattern after the last star does not match: the star then matches
    // one more byte.
    let mut retry: Option<(&[u8], &[u8])> = None;
    loop {
        if let [b'*', rest @ ..] = pattern {
            retry = Some((rest, text));
            pattern = rest;
            continue;
        }
        match (match_byte(pattern, text.first().copied()), text) {
            (Some(rest), [_, text_rest @ ..]) => {
                pattern = rest;
                text = text_rest;
            }
            _ if pattern.is_empty() && text.is_empty() => return true,
            _ => match retry {
                Some((after_star, [_, shorter @ ..])) => {
                    pattern = after_star;
                    text = shorter;
                    retry = Some((after_star, shorter));
                }
                _ => return false,
            },
        }
    }
}

/// Matches one byte; returns the rest of the pattern.
fn match_byte(pattern: &[u8], byte: Option<u8>) -> Option<&[u8]> {
    let byte = byte?;
    match pattern {
        [b'?', rest @ ..] => Some(rest),
        [b'[', rest @ ..] => class(rest, byte),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
        [] => None,
    }
}

/// Matches the character class after a `[`. Without a `]` it extends to the end of the pattern.
fn class(class: &[u8], byte: u8) -> Option<&[u8]> {
    let (is_negated, mut rest) = match class {
        [b'^', rest @ ..] => (true, rest),
        rest => (false, rest),
    };
    let mut is_in = false;
    loop {
        rest = match rest {
            [] => break,
            [b']', after @ ..] => {
                rest = after;
                break;
            }
            [b'\\', literal, after @ ..] => {
                is_in |= *literal == byte;
                after
            }
            [from, b'-', to, after @ ..] => {
                is_in |= (*from.min(to)..=*from.max(to)).contains(&byte);
                after
            }
            [literal, after @ ..] => {
                is_in |= *literal == byte;
                after
            }
        };
    }
    (is_in != is_negated).then_some(rest)
}
