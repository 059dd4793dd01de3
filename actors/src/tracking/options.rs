//! The options of CLIENT TRACKING, with the checks and the errors of Redis.

use std::fmt;

use command::Args;

use crate::message::client_error::text;

/// Which keys are tracked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Selection {
    /// All keys that the client reads.
    #[default]
    All,
    /// OPTIN: the keys of requests after CLIENT CACHING YES.
    OptIn,
    /// OPTOUT: all keys except those of requests after CLIENT CACHING NO.
    OptOut,
}

/// Why the options of CLIENT TRACKING are refused. The text is the reply to the client.
#[derive(Debug)]
pub(crate) enum OptionsError {
    Syntax,
    SecondRedirect,
    RedirectNotInteger,
    NoSuchClient,
    PrefixWithoutBroadcast,
    SelectionWithBroadcast,
    BothSelections,
    BroadcastSwitched,
    SelectionSwitched,
    OverlapsExisting { prefix: String, existing: String },
    OverlapsProvided { prefix: String, other: String },
}

/// The texts are those of Redis, including their punctuation.
impl fmt::Display for OptionsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax => f.write_str(text::SYNTAX),
            Self::SecondRedirect => {
                f.write_str("ERR A client can only redirect to a single other client")
            }
            Self::RedirectNotInteger => f.write_str(text::NOT_INTEGER),
            Self::NoSuchClient => f.write_str(NO_SUCH_CLIENT),
            Self::PrefixWithoutBroadcast => {
                f.write_str("ERR PREFIX option requires BCAST mode to be enabled")
            }
            Self::SelectionWithBroadcast => {
                f.write_str("ERR OPTIN and OPTOUT are not compatible with BCAST")
            }
            Self::BothSelections => {
                f.write_str("ERR You can't specify both OPTIN mode and OPTOUT mode")
            }
            Self::BroadcastSwitched => f.write_str(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this \
                 client, and then re-enabling it with a different mode.",
            ),
            Self::SelectionSwitched => f.write_str(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this \
                 client, and then re-enabling it with a different mode.",
            ),
            Self::OverlapsExisting { prefix, existing } => write!(
                f,
                "ERR Prefix '{prefix}' overlaps with an existing prefix '{existing}'. Prefixes \
                 for a single client must not overlap."
            ),
            Self::OverlapsProvided { prefix, other } => write!(
                f,
                "ERR Prefix '{prefix}' overlaps with another provided prefix '{other}'. \
                 Prefixes for a single client must not overlap."
            ),
        }
    }
}

impl std::error::Error for OptionsError {}

/// The options that a client has given to CLIENT TRACKING ON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TrackingOptions {
    /// The id of the client that receives the messages; 0: this client itself.
    pub(crate) redirect: u64,
    /// BCAST: the client receives all changes of keys with these prefixes.
    pub(crate) is_broadcast: bool,
    pub(crate) prefixes: Vec<Box<[u8]>>,
    pub(crate) selection: Selection,
    /// NOLOOP: the client is not notified of its own changes.
    pub(crate) skips_own: bool,
}

impl TrackingOptions {
    /// Parses `CLIENT TRACKING ON option...`.
    pub(crate) fn parse(args: &Args<'_>) -> Result<Self, OptionsError> {
        let mut options = Self::default();
        let mut has_both = false;
        let mut words = args.iter().skip(3).peekable();
        while let Some(word) = words.next() {
            let has_value = words.peek().is_some();
            match &*word.to_ascii_lowercase() {
                b"redirect" if has_value => {
                    if options.redirect != 0 {
                        return Err(OptionsError::SecondRedirect);
                    }
                    let id = words.next().and_then(|id| std::str::from_utf8(id).ok()?.parse().ok());
                    let id: i64 = id.ok_or(OptionsError::RedirectNotInteger)?;
                    // Ids are positive: no client has a negative one.
                    options.redirect = u64::try_from(id).map_err(|_| OptionsError::NoSuchClient)?;
                }
                b"prefix" if has_value => options.prefixes.extend(words.next().map(Box::from)),
                b"bcast" => options.is_broadcast = true,
                b"noloop" => options.skips_own = true,
                b"optin" => {
                    has_both |= options.selection == Selection::OptOut;
                    options.selection = Selection::OptIn;
                }
                b"optout" => {
                    has_both |= options.selection == Selection::OptIn;
                    options.selection = Selection::OptOut;
                }
                _ => return Err(OptionsError::Syntax),
            }
        }
        if !options.is_broadcast && !options.prefixes.is_empty() {
            return Err(OptionsError::PrefixWithoutBroadcast);
        }
        if options.is_broadcast && options.selection != Selection::All {
            return Err(OptionsError::SelectionWithBroadcast);
        }
        if has_both {
            return Err(OptionsError::BothSelections);
        }
        Ok(options)
    }

    /// Checks new options, and adds the prefixes of the current ones.
    pub(crate) fn replacing(mut self, current: Option<&Self>) -> Result<Self, OptionsError> {
        let old: &[Box<[u8]>] = current.map_or(&[], |current| &current.prefixes);
        if let Some(current) = current {
            if current.is_broadcast != self.is_broadcast {
                return Err(OptionsError::BroadcastSwitched);
            }
            let is_switch = current.selection != Selection::All
                && self.selection != Selection::All
                && current.selection != self.selection;
            if is_switch {
                return Err(OptionsError::SelectionSwitched);
            }
        }
        for (index, prefix) in self.prefixes.iter().enumerate() {
            let overlaps = |other: &[u8]| prefix.starts_with(other) || other.starts_with(prefix);
            let shown = |prefix: &[u8]| String::from_utf8_lossy(prefix).into_owned();
            if let Some(existing) = old.iter().find(|other| overlaps(other)) {
                return Err(OptionsError::OverlapsExisting {
                    prefix: shown(prefix),
                    existing: shown(existing),
                });
            }
            let others = self.prefixes.get(index + 1..).unwrap_or_default();
            if let Some(other) = others.iter().find(|other| overlaps(other)) {
                return Err(OptionsError::OverlapsProvided {
                    prefix: shown(prefix),
                    other: shown(other),
                });
            }
        }
        self.prefixes.splice(0..0, old.iter().cloned());
        Ok(self)
    }

    /// The request that enables tracking on a connection. `redirect` is the id of the connection that
    /// receives the messages, as the server knows it.
    pub(crate) fn request(&self, redirect: Option<i64>) -> Vec<u8> {
        let redirect = redirect.map(|id| id.to_string());
        let mut words: Vec<&[u8]> = vec![b"CLIENT", b"TRACKING", b"ON"];
        if let Some(id) = &redirect {
            words.extend([&b"REDIRECT"[..], id.as_bytes()]);
        }
        if self.is_broadcast {
            words.push(b"BCAST");
        }
        for prefix in &self.prefixes {
            words.extend([&b"PREFIX"[..], prefix]);
        }
        match self.selection {
            Selection::All => {}
            Selection::OptIn => words.push(b"OPTIN"),
            Selection::OptOut => words.push(b"OPTOUT"),
        }
        if self.skips_own {
            words.push(b"NOLOOP");
        }
        let mut request = Vec::new();
        resp::encode::request(&mut request, &words);
        request
    }
}

/// The error for a REDIRECT to a client that does not exist.
pub(crate) const NO_SUCH_CLIENT: &str = "ERR The client ID you want redirect to does not exist";
