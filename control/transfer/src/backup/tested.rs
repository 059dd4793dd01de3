//! The forms of replicated requests that tests repeat in a load. No other form is trusted.
//!
//! A line of `tested_forms.txt` has commands, their first arguments, and their options with the arguments of each:
//!
//! | sign     | stands for                                              |
//! |----------|---------------------------------------------------------|
//! | `=`      | one argument; `~` also after the operator of a trim     |
//! | `#`, `%` | a count, and so many arguments or pairs                 |
//! | `*`      | all further arguments, which are data                   |
//! | `NUMBER` | as an option: any number, or the id of an entry         |

use std::collections::BTreeSet;

use command::Args;

use super::files::ChangeFile;
use crate::copy::changes::{key_positions, number};
use crate::copy::command_table;
use crate::error::{NamedKeys, TransferError, key_text, named};

const FORMS: &str = include_str!("tested_forms.txt");
const SIGNS: [char; 5] = ['=', '~', '#', '%', '*'];

/// Whether a request has one of the forms in `tested_forms.txt`.
pub(super) fn is_tested(args: &Args<'_>) -> bool {
    let known = command_table().and_then(|table| table.replicated(args));
    let name =
        known.map_or(args.get(0).unwrap_or_default(), |(command, _)| command.name().as_bytes());
    let has_name =
        |names: &str| names.split('/').any(|listed| name.eq_ignore_ascii_case(listed.as_bytes()));
    let form =
        FORMS.lines().filter_map(|line| line.split_once(' ')).find(|(names, _)| has_name(names));
    form.and_then(|(_, form)| end_of(form, args)) == Some(args.len())
}

/// The index after the arguments that a form describes.
fn end_of(form: &str, args: &Args<'_>) -> Option<usize> {
    let (first, options) = form.split_once(' ').unwrap_or((form, ""));
    let mut at = skip(first, args, 1)?;
    while let Some(word) = args.get(at) {
        let is_number = word.first().is_some_and(u8::is_ascii_digit)
            || str::from_utf8(word).is_ok_and(|text| text.parse::<f64>().is_ok());
        let signs = options.split(' ').find_map(|option| {
            let (name, signs) = option.split_at(option.find(SIGNS).unwrap_or(option.len()));
            (if name == "NUMBER" { is_number } else { args.is_word(at, name) }).then_some(signs)
        });
        at = skip(signs?, args, at + 1)?;
    }
    Some(at)
}

/// The index after the arguments that `signs` stand for, from `start` on. `None` if a count is
/// invalid.
fn skip(signs: &str, args: &Args<'_>, start: usize) -> Option<usize> {
    signs.chars().try_fold(start, |at, sign| {
        let count = || usize::try_from(number(args, at)?).ok().filter(|count| *count <= args.len());
        Some(match sign {
            '~' if args.is_word(at, "=") || args.is_word(at, "~") => at + 2,
            '#' => at + 1 + count()?,
            '%' => at + 1 + 2 * count()?,
            '*' => args.len(),
            _ => at + 1,
        })
    })
}

/// Reads a file of changes to its end, and adds the keys of changes with untested forms to `found`. Calls
/// `check` for each change.
pub(super) fn add_untested(
    file: &mut ChangeFile,
    found: &mut NamedKeys,
    check: impl Fn(&Args<'_>) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut seen = BTreeSet::new();
    while let Some((database, _, args)) = file.next()? {
        check(&args)?;
        if args.is_word(0, "function") || is_tested(&args) {
            continue;
        }
        let command = key_text(args.get(0).unwrap_or_default()).to_uppercase();
        for name in key_positions(&args)
            .unwrap_or_else(|| vec![1])
            .into_iter()
            .filter_map(|at| args.get(at))
        {
            if seen.insert((database, name.to_vec())) {
                found.add(|| format!("{} has got `{command:.40}`", named(database, name)));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy::changes::arguments;

    #[test]
    fn an_unknown_command_or_option_is_not_trusted() {
        for (line, expected) in [
            ("SET a later PXAT 5", true),
            ("SET a 1 LATER", false),
            ("INCR a 1", false),
            ("XADD a MINID = 5-0 LIMIT 9 7-0 idmpauto v", true),
            ("XADD a MINID = 5-0 IDMPAUTO p 7-0 f v", false),
            ("ZADD a NX -inf m", true),
            ("ZUNIONSTORE a 2 b c WEIGHTS 1 2 AGGREGATE MIN", true),
            ("HSETEX a FIELDS 1 f v PXAT 5", true),
            ("HSETEX a FIELDS 99999999999999999 f v", false),
            ("XGROUP DESTROY a g", true),
            ("JSON.MSET a $ 1", false),
        ] {
            let (mut request, mut spans) = (Vec::new(), Vec::new());
            resp::encode::request(
                &mut request,
                &Vec::from_iter(line.split(' ').map(str::as_bytes)),
            );
            assert_eq!(is_tested(&arguments(&request, &mut spans).unwrap()), expected, "{line}");
        }
    }
}
