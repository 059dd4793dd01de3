//! The commands that a name or a category in a rule stands for.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use command::{CommandId, CommandTable};

/// The ids of the commands that each name or category in an ACL rule stands for. All command
/// tables have the same ids.
#[derive(Default)]
pub(crate) struct Catalog {
    /// The ids by a name such as `get`, `config`, `config|get` or `@read`. A container stands for its
    /// subcommands, too.
    ids: BTreeMap<Vec<u8>, Vec<CommandId>>,
    pub(crate) len: usize,
}

impl Catalog {
    pub(crate) fn get() -> &'static Self {
        static CATALOG: OnceLock<Catalog> = OnceLock::new();
        // If the table cannot be loaded, the catalog is empty, so rules that name its commands or
        // categories are refused.
        CATALOG
            .get_or_init(|| CommandTable::load().map(|table| Self::of(&table)).unwrap_or_default())
    }

    fn of(table: &CommandTable) -> Self {
        let mut ids: BTreeMap<Vec<u8>, Vec<CommandId>> = BTreeMap::new();
        for command in table.commands() {
            let container =
                command.name().split_once('|').and_then(|(name, _)| table.lookup(name.as_bytes()));
            for named in container.into_iter().chain([command]) {
                let categories = named.categories().into_iter().map(|name| format!("@{name}"));
                for name in categories.chain([named.name().to_owned()]) {
                    ids.entry(name.into()).or_default().push(command.id());
                }
            }
        }
        Self { ids, len: table.len() }
    }

    /// The commands and subcommands with their names, without containers.
    pub(crate) fn commands(&self) -> impl Iterator<Item = (&[u8], CommandId)> {
        self.ids.iter().filter_map(|(name, ids)| match ids[..] {
            // A container also has the ids of its subcommands, so one id means a plain command.
            [id] if !name.starts_with(b"@") => Some((&name[..], id)),
            _ => None,
        })
    }

    /// The commands for a name in lower case.
    pub(crate) fn ids(&self, name: &[u8]) -> Option<&[CommandId]> {
        self.ids.get(name).map(Vec::as_slice)
    }
}
