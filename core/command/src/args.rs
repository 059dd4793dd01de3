//! The arguments of a request, as slices of its frame.
//!
//! Nothing is copied: each argument is a span of the frame. The framer in `resp` guarantees that
//! the spans are within the frame. If one is not, the argument is treated as missing.

use resp::request::Span;

/// A framed request. Argument 0 is the name of the command.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    frame: &'a [u8],
    spans: &'a [Span],
}

impl<'a> Args<'a> {
    /// Creates the arguments from a frame and their spans.
    #[must_use]
    pub const fn new(frame: &'a [u8], spans: &'a [Span]) -> Self {
        Self { frame, spans }
    }

    /// The number of arguments, including the name of the command.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.spans.len()
    }

    /// Whether there is no argument at all. The framer never returns such a request.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the bytes of an argument.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        let span = self.spans.get(index)?;
        self.frame.get(span.start as usize..span.end as usize)
    }

    /// Returns the position of an argument in the frame.
    #[must_use]
    pub fn span(&self, index: usize) -> Option<Span> {
        self.spans.get(index).copied()
    }

    /// Iterates over the bytes of all arguments.
    pub fn iter(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let frame = self.frame;
        self.spans.iter().map_while(move |span| frame.get(span.start as usize..span.end as usize))
    }

    /// Returns the arguments starting at `index` as a separate request.
    #[must_use]
    pub fn skip(&self, index: usize) -> Self {
        Self { frame: self.frame, spans: self.spans.get(index..).unwrap_or_default() }
    }

    /// Whether an argument equals `word`, ignoring case. As in Redis, an option ends at its first NUL byte.
    #[must_use]
    pub fn is_word(&self, index: usize, word: &str) -> bool {
        self.get(index).is_some_and(|arg| {
            arg.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
                && arg.get(word.len()).is_none_or(|next| *next == 0)
        })
    }
}
