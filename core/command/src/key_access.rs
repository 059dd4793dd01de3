//! Reading and writing, as ACL rules distinguish them.

/// The access to a key that a request needs, or that a rule gives. Some commands, such as EXISTS, need a rule with any access.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyAccess {
    /// The key's value is returned.
    pub reads: bool,
    /// The key is changed.
    pub writes: bool,
}

impl KeyAccess {
    /// Reading and writing.
    pub const ALL: Self = Self { reads: true, writes: true };

    /// Whether this access includes another access.
    #[must_use]
    #[inline]
    pub fn covers(self, needed: Self) -> bool {
        (self.reads || !needed.reads) && (self.writes || !needed.writes)
    }

    /// The access that the flags of a key spec need. With `variable_flags` it depends on the
    /// arguments, so both kinds are assumed.
    pub(crate) fn of_flags<'f>(flags: impl Iterator<Item = &'f str>) -> Self {
        flags.fold(Self::default(), |access, flag| match flag {
            "access" => Self { reads: true, ..access },
            "insert" | "update" | "delete" => Self { writes: true, ..access },
            "variable_flags" => Self::ALL,
            _ => access,
        })
    }
}
